//! Reads a backup from a running host or from the data directory of a stopped host.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_daemon::home::{COPY, STORE, check_user, store_path};
use oncue_daemon::host_lock::HostLock;
use oncue_daemon::{saved_file_versions, store_ids};
use oncue_manager::scheduler::recovery::placeholder_record;
use oncue_manager::{Clock as _, SystemClock};
use oncue_store::backup::{Backup, TokenSummary};
use oncue_store::embedded::{EmbeddedStore, OlderCopy, OpenError, SalvagedCopy};
use oncue_store::random::Random;
use oncue_store::{Store as _, StoreError};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::time::format_timestamp;

use super::{store_options, tokens};
use crate::client::{Client, Request, decode};

/// The delays, in seconds, between attempts to download a chunk of the backup.
const RETRY_DELAYS: [u64; 3] = [1, 2, 4];

const MOVED_STORE: &str = "before you restore or repair, check whether the store directory was \
    moved, because that causes the same error without any damage. If so, stop the host, move the \
    store directory back to its original path and run \"oncue verify\"";

pub(super) enum Source<'a> {
    Host {
        client: &'a Client,
        id: String,
    },
    Directory {
        backup: Box<Backup>,
        _store: Box<Opened>,
        /// A temporary copy of the store, made if the store has an older format.
        ///
        /// Opening a store upgrades its format. The backup opens this copy so that the original
        /// stays readable by the older oncue version.
        _copy: Option<Box<OlderCopy>>,
    },
    /// The backup is read from a local replica. The replica belongs to a stopped host that used a
    /// shared store.
    Copy {
        backup: Box<Backup>,
        _copy: Box<SalvagedCopy>,
    },
}

/// A stopped host's store, opened for a backup.
pub(super) struct Opened(EmbeddedStore);

impl Drop for Opened {
    /// Closes the store cleanly, unless its host had crashed. In that case the store stays marked
    /// as unclean, so that the host's next startup still runs crash recovery.
    fn drop(&mut self) {
        if !self.0.take_recovered().unclean {
            self.0.close();
        }
    }
}

impl<'a> Source<'a> {
    pub(super) fn host(client: &'a Client) -> Result<Self, Failure> {
        let request = Request::post(&["backups"]).read_only();
        let begun = client.ask(request).map_err(|failure| {
            if failure.exit != Exit::Unreachable {
                return suggest_moved_store(failure);
            }
            failure.with_faults(vec![
                "to back up a stopped host, use --data-dir DIR".to_owned(),
            ])
        })?;
        let id = decode::<oncue_api_types::client::Backup>(&begun)?.id;
        Ok(Self::Host { client, id })
    }

    /// Resumes backup `id` at `offset`. Returns `None` if the host can no longer continue it.
    pub(super) fn resume(
        client: &'a Client,
        id: String,
        offset: u64,
    ) -> Result<Option<Self>, Failure> {
        let mut source = Self::Host { client, id };
        match source.read_at(offset) {
            Ok(_) => Ok(Some(source)),
            Err(failure)
                if matches!(
                    failure.code,
                    Some(Code::UnknownBackup | Code::InvalidCursor)
                ) =>
            {
                source.end();
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    pub(super) fn directory(data: &Path) -> Result<Self, Failure> {
        check_user(data)?;
        if data.join(COPY).exists() && !data.join(STORE).exists() {
            return Self::copy(data);
        }
        let tokens = tokens::of_directory(data);
        let checked = store_ids::with_loss_checks(data, store_options());
        let is_in_use = HostLock::is_held(data);
        let (path, data) = (store_path(data)?, data.display());
        let why_not = match path.read_dir().map(|mut entries| entries.next()) {
            Ok(entry) => entry.is_none().then(|| "it is empty".to_owned()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(why) = why_not {
            let message = format!(
                "no store found in \"{data}\": {why}; give the host's data directory with \
                     --data-dir"
            );
            return Err(Failure::coded(Code::NotFound, message));
        }
        let in_use = || {
            let message = format!(
                "a host is running on \"{data}\"; omit --data-dir to back it up while it runs"
            );
            Failure::coded(Code::StoreInUse, message)
        };
        if is_in_use {
            return Err(in_use());
        }
        let refused = |error| match error {
            OpenError::InUse { .. } => in_use(),
            other => failed(other),
        };
        let copy = OlderCopy::of(&path, &store_options()).map_err(refused)?;
        let place = copy.as_ref().map_or(path.as_path(), OlderCopy::path);
        let options = match copy.is_none() {
            true => checked,
            false => store_options(),
        };
        let opened = EmbeddedStore::open(place, options).map_err(|error| {
            // Name the original path, because the temporary copy is deleted before the user sees
            // this.
            let mut failure = refused(error);
            failure.message = failure
                .message
                .replace(&*place.to_string_lossy(), &path.to_string_lossy());
            failure
        });
        let store = Box::new(Opened(opened?));
        let backup = Box::new(begin_backup(&store.0, tokens)?);
        Ok(Self::Directory {
            backup,
            _store: store,
            _copy: copy.map(Box::new),
        })
    }

    fn copy(data: &Path) -> Result<Self, Failure> {
        let in_use = || {
            let message = format!(
                "a host is running on \"{directory}\"; omit --data-dir to back it up while it \
                 runs. If that is impossible because the shared store's database is lost, stop the \
                 host first, then repeat this command to back up its local copy",
                directory = data.display()
            );
            Failure::coded(Code::StoreInUse, message)
        };
        if HostLock::is_held(data) {
            return Err(in_use());
        }
        let copy = SalvagedCopy::open(&data.join(COPY), &store_options());
        let mut copy = copy.map_err(|error| match error {
            OpenError::InUse { .. } => in_use(),
            other => failed(other),
        })?;
        copy.replace_lost_definitions(placeholder_record)
            .map_err(failed)?;
        let known = match copy.loss_accepted() {
            Some(time) => format!(
                "that a data loss was accepted with --accept-loss at {}",
                format_timestamp(time.0)
            ),
            None => "no use of --accept-loss".to_owned(),
        };
        let history = format!(
            "this backup comes from one host's local copy of the shared store, and other hosts may \
             have newer data. This copy records {known}. It is out of date if another host was \
             started with --accept-loss more recently. If the database is lost, choose the backup \
             to restore as follows:\n  \
             1. Run this command on every host, and on each host's \"previous\" directory, which \
             holds an earlier copy.\n  \
             2. Rule out backups with 0 queues. If any host has served since commits were lost, \
             also rule out each copy with a warning that its replication ended at that loss.\n  \
             3. Prefer the latest --accept-loss time. Only those copies can have the commits made \
             since then.\n  \
             4. Among those, choose the copy with the highest log entry number. More messages do \
             not mean newer data.\n  \
             5. A killed host's copy may be far behind. Use your last regular backup instead if \
             the copy lacks changes that were made before that backup.\n  \
             6. Keep every backup, because an older one may hold the only copy of some messages"
        );
        for warning in copy.warnings().iter().chain([&history]) {
            // Print even with --quiet, so that this backup is not mistaken for a complete one.
            let _ = writeln!(io::stderr(), "warning: {warning}");
        }
        let backup = begin_backup(copy.store(), tokens::of_directory(data))?;
        let backup = backup.with_shared_files(saved_file_versions(data));
        Ok(Self::Copy {
            backup: Box::new(backup.salvaged()),
            _copy: Box::new(copy),
        })
    }

    /// Returns the chunk of the backup at `offset`, or an empty vector at the end.
    pub(super) fn read_at(&mut self, offset: u64) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Host { client, id } => fetch(client, id, offset).map_err(suggest_moved_store),
            Self::Directory { backup, .. } | Self::Copy { backup, .. } => Ok(backup
                .read_at(offset)
                .map_err(unreadable)?
                .unwrap_or_default()
                .into()),
        }
    }

    pub(super) fn end(self) {
        if let Self::Host { client, id } = self {
            // If this request is lost, the host expires the backup by itself.
            let _ = client.send(Request::delete(&["backups", &id]));
        }
    }
}

fn begin_backup(store: &EmbeddedStore, tokens: TokenSummary) -> Result<Backup, Failure> {
    let snapshot = store.snapshot().map_err(failed)?;
    let snapshot = snapshot.expect("a store on disk has snapshots");
    let backup = Backup::new(snapshot, SystemClock.now(), &Random::default());
    Ok(backup.with_tokens(Some(tokens)))
}

fn fetch(client: &Client, id: &str, offset: u64) -> Result<Vec<u8>, Failure> {
    let mut pauses = RETRY_DELAYS.into_iter();
    loop {
        let request = Request::get(&["backups", id]).query("offset", Some(offset));
        let failure = match client.send(request) {
            Ok(answer) => return Ok(answer.body),
            Err(failure) => failure,
        };
        let may_pass = failure.exit == Exit::Unreachable
            || matches!(
                failure.code,
                Some(Code::RateLimited | Code::TooManyRequests)
            );
        let pause = pauses.next().filter(|_| may_pass).ok_or(failure)?;
        std::thread::sleep(Duration::from_secs(pause));
    }
}

/// Adds a hint to a `store-corrupt` error that tells the user to check whether the store directory
/// was moved.
///
/// If the directory is moved while the host is running, the host reports this error even though no
/// data is damaged.
fn suggest_moved_store(mut failure: Failure) -> Failure {
    if failure.code == Some(Code::StoreCorrupt) {
        failure.faults.push(MOVED_STORE.to_owned());
    }
    failure
}

/// Converts an error from reading a local store into a command failure. Corruption gets the code
/// `store-corrupt`, as it would from a running host.
fn unreadable(error: StoreError) -> Failure {
    Failure {
        code: matches!(error, StoreError::Corrupt(_)).then_some(Code::StoreCorrupt),
        ..failed(error)
    }
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Failed, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_report_of_damage_suggests_that_the_store_was_moved() {
        let reported = |code| suggest_moved_store(Failure::coded(code, "cause".to_owned()));
        let damaged = reported(Code::StoreCorrupt);
        assert_eq!(damaged.code, Some(Code::StoreCorrupt));
        assert!(damaged.message.starts_with("cause"));
        assert_eq!(damaged.faults, [MOVED_STORE]);
        assert!(reported(Code::RateLimited).faults.is_empty());
    }
}
