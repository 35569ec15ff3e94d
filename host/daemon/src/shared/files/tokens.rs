//! Synchronizes the tokens file with the database. It uses a separate connection, so that a large
//! plugin upload cannot delay a revocation.
//!
//! The store's tokens take effect in memory even if the file cannot be written. Each host reports
//! the revision that is in effect, and a revocation is complete once all running hosts have it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::{io, thread};

use oncue_access::Access;
use oncue_access::tokens::shared::{Local, POLL, TokenSet};
use oncue_access::tokens::{Tokens, TokensError};
use oncue_manager::contract::plugin::UNSHARED;
use oncue_postgres::{Document, Files, Postgres};
use oncue_runtime::plugin::checksum;
use oncue_store::cluster::Member;
use oncue_terminal::exit::{Exit, Failure};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::versions::VersionTracker;
use crate::shared::fitness::TOKENS_FILE;
use crate::shared::joining::with_retries;

const NAME: &str = "tokens";

/// The name of the database record that marks a store as having had a token. Without it, an emptied
/// token list would look like that of a new store, which needs no authentication.
///
/// The record's body is a copy of the revocation list, with one entry per line. Without the copy, a
/// host with an outdated tokens file could upload a revoked token to an emptied list.
const MARKER: &str = "tokens-required";

/// A key in the status report that each host publishes. Its value is the revision of the access
/// token list that the host uses.
const IN_EFFECT: &str = "tokens-revision";

/// A handle to the background thread that synchronizes the local access tokens file with the
/// database. The thread exits when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct SharedTokens(Arc<Mutex<Exchange>>);

struct Exchange {
    path: PathBuf,
    files: Files,
    revision: String,
    set: TokenSet,
    /// Whether the database is known to have the [`MARKER`], with every revocation in `set`.
    is_marked: bool,
    /// The local tokens file as it was after the last merge with the shared database. It is used to
    /// detect local edits. `None` forces another merge.
    merged: Option<Local>,
    /// The parts of the running host to update after the access tokens are synchronized with the
    /// database. `None` until startup is complete.
    host: Option<(Arc<Member>, Access, Arc<VersionTracker>)>,
    /// The revision of the access token list that this host last published in its status report.
    reported: String,
}

/// The reason why the local tokens file is not in sync with the database.
enum OutOfSync {
    /// The tokens file cannot be read or written.
    File(TokensError),
    /// Edits to the local access tokens file could not be written to the database.
    Database(io::Error),
    /// This host revoked a token, and the named host has not yet confirmed the revocation.
    Unconfirmed(String),
}

impl From<OutOfSync> for io::Error {
    fn from(behind: OutOfSync) -> Self {
        match behind {
            OutOfSync::File(error) => Self::new(io::ErrorKind::Unsupported, error),
            OutOfSync::Database(error) => error,
            OutOfSync::Unconfirmed(host) => Self::other(format!(
                "host \"{host}\" may still accept a revoked token, because it has not confirmed \
                 the revocation. See \"oncue hosts\""
            )),
        }
    }
}

impl SharedTokens {
    /// Merges the local access tokens with those in the database.
    ///
    /// Call this before binding the listener, because the host refuses to listen on a non-loopback
    /// address without tokens.
    pub(crate) async fn fetch(database: &Postgres, data: &Path) -> Result<Self, Failure> {
        let tokens = Self(Arc::new(Mutex::new(Exchange {
            path: Tokens::path(data),
            files: Files::repairing(database, NAME),
            revision: String::new(),
            set: TokenSet::default(),
            is_marked: false,
            merged: None,
            host: None,
            reported: String::new(),
        })));
        let merged = with_retries(database, move |_| {
            let behind = tokens.0.lock().merge()?;
            behind.map_or(Ok(tokens), |behind| Err(behind.into()))
        });
        // A full disk is not a configuration error, so use an exit code that lets systemd retry.
        let failed = |failure: Failure| Failure::new(Exit::Failed, failure.message);
        merged.await.map_err(failed)
    }

    /// Loads and applies the shared store's current tokens. An error of kind `Unsupported` is
    /// permanent and must be fixed by an operator.
    pub(super) fn refresh(&self) -> io::Result<()> {
        self.0.lock().merge().map(drop)
    }

    /// Locks and returns the database client through which the access tokens are synchronized.
    pub(super) fn connection(&self) -> MappedMutexGuard<'_, Files> {
        MutexGuard::map(self.0.lock(), |exchange| &mut exchange.files)
    }

    /// Starts the background thread that keeps the tokens synchronized.
    pub(super) fn follow(
        &self,
        member: Arc<Member>,
        access: Access,
        versions: Arc<VersionTracker>,
    ) -> io::Result<()> {
        self.0.lock().host = Some((member.clone(), access, versions));
        let exchange = Arc::downgrade(&self.0);
        let follow = move || {
            let mut said = None;
            while let Some(done) = exchange.upgrade().map(|it| it.lock().merge()) {
                let is_waiting = matches!(done, Ok(Some(OutOfSync::Unconfirmed(_))));
                let error = done.map_or_else(Some, |behind| behind.map(io::Error::from));
                let trouble = error
                    .map(|why| format!("token changes may not have reached every host yet: {why}"));
                match trouble.as_ref().filter(|_| trouble != said) {
                    // A short wait is normal after a revocation, so it is not a warning.
                    Some(why) if is_waiting => tracing::info!("{why}"),
                    Some(why) => tracing::warn!("{why}"),
                    None => {}
                }
                member.note(&format!("{UNSHARED}{NAME}"), trouble.clone());
                said = trouble;
                thread::sleep(POLL);
            }
        };
        thread::Builder::new()
            .name("oncue-tokens".to_owned())
            .spawn(follow)
            .map(drop)
    }
}

impl Exchange {
    /// Merges the local access tokens file with the token list in the database, and puts the result
    /// into effect.
    ///
    /// Returns `Ok(None)` if both are now in sync, and otherwise the reason why they are not.
    fn merge(&mut self) -> io::Result<Option<OutOfSync>> {
        let began = Instant::now();
        let behind = loop {
            self.read()?;
            match self.merged.take() {
                Some(local) if local.is_current() => {
                    self.merged = Some(local);
                    break None;
                }
                // The file has changed. Wait briefly in case it is still being written.
                Some(_) => thread::sleep(POLL / 10),
                None => {}
            }
            if let Err(behind) = self.merge_file() {
                break Some(behind);
            }
        };
        if let Some((member, access, versions)) = &self.host {
            access.apply_shared(behind.is_some().then_some(&self.set));
            // Less than a lease, because the other hosts count from this host's last heartbeat.
            access.note_synchronized(began + member.lease() / 2);
            versions.note_tokens(&self.revision, &self.set, behind.is_none());
            let file_fault = match &behind {
                Some(OutOfSync::File(error)) => Some(error.to_string()),
                _ => None,
            };
            member.note(TOKENS_FILE, file_fault);
            if self.reported != self.revision {
                self.reported.clone_from(&self.revision);
                member.note(IN_EFFECT, Some(self.revision.clone()));
                // Another host may be waiting for this. If it fails, the next heartbeat reports it.
                let _ = member.refresh();
            }
        }
        Ok(behind)
    }

    /// Uploads the local tokens file's changes to the database, if it has any. Otherwise, updates
    /// the file from the database.
    fn merge_file(&mut self) -> Result<(), OutOfSync> {
        let local = Local::read(&self.path).map_err(OutOfSync::File)?;
        let set = local.merge(&self.set);
        if set != self.set {
            return self.write(&set).map_err(OutOfSync::Database);
        }
        if local.has_new_revocation()
            && let Some(host) = self.unconfirmed_host().map_err(OutOfSync::Database)?
        {
            return Err(OutOfSync::Unconfirmed(host));
        }
        local.adopt(&set).map_err(OutOfSync::File)?;
        self.merged = Some(local);
        Ok(())
    }

    /// Returns the name of a running host that has not yet picked up the latest change to the
    /// access tokens, if there is one. This host is not considered.
    fn unconfirmed_host(&self) -> io::Result<Option<String>> {
        let Some((member, ..)) = &self.host else {
            return Ok(None);
        };
        let roster = member.refresh()?;
        let alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
        let mut others = alive
            .map(|row| &row.report)
            .filter(|host| host.nonce != member.nonce());
        let found = others.find(|host| match host.notes.get(IN_EFFECT) {
            Some(revision) => *revision != self.revision,
            // An older version reports only its failures.
            None => host.notes.contains_key(&format!("{UNSHARED}{NAME}")),
        });
        Ok(found.map(|host| host.identity.name.clone()))
    }

    fn read(&mut self) -> io::Result<()> {
        if let Some((revision, body)) = self.files.read(NAME, &self.revision)? {
            let mut set = parse(&body)?;
            let marker = self.files.raw_fact(MARKER)?;
            self.is_marked = marker.is_some_and(|body| apply_marker(&mut set, &body));
            (self.set, self.revision, self.merged) = (set, revision, None);
        }
        if self.set.is_required() && !self.is_marked {
            // If this overwrites a newer copy, the next read finds a new revision and restores it.
            let revoked = Vec::from_iter(self.set.revoked().iter().map(String::as_str)).join("\n");
            // A full database must not keep the tokens from taking effect. The next poll retries.
            self.is_marked = self.files.record_fact(MARKER, &revoked, true).is_ok();
        }
        Ok(())
    }

    /// Writes `set` to the database, provided that the database is still at `self.revision`.
    ///
    /// If another host has written a newer revision, this does nothing and returns `Ok`.
    fn write(&mut self, set: &TokenSet) -> io::Result<()> {
        let written = self.files.write(&Document {
            name: NAME,
            body: &checksum::encode(set)?,
            replaces: &self.revision,
            ..Document::default()
        });
        written.map(drop)
    }
}

/// Makes `set` require authentication, and adds the revocations in `body`, the body of the
/// [`MARKER`]. Returns whether `body` has all of the set's revocations.
fn apply_marker(set: &mut TokenSet, body: &[u8]) -> bool {
    // A damaged line is skipped. The caller then writes the copy again.
    let is_intact = |line: &&str| line.bytes().all(|it| it.is_ascii_hexdigit());
    let text = String::from_utf8_lossy(body);
    let copied: BTreeSet<String> = text.lines().filter(is_intact).map(str::to_owned).collect();
    let is_complete = set.revoked().is_subset(&copied);
    set.require();
    set.add_revoked(copied);
    is_complete
}

/// Edits the tokens in a database that no host is using.
pub(super) fn edit(files: &mut Files, change: impl FnOnce(&mut TokenSet)) -> io::Result<()> {
    let (revision, body) = files.read(NAME, "")?.unwrap_or_default();
    let mut set = parse(&body)?;
    change(&mut set);
    let written = files.write(&Document {
        name: NAME,
        body: &checksum::encode(&set)?,
        replaces: &revision,
        ..Document::default()
    })?;
    let in_use = "a running host is changing the tokens in the database; stop all hosts of that \
        database, then try again";
    written.ok_or_else(|| io::Error::other(in_use))?;
    if set.is_required() {
        files.record_fact(MARKER, "", false)?;
    }
    Ok(())
}

fn parse(body: &[u8]) -> io::Result<TokenSet> {
    match body.is_empty() {
        true => Ok(TokenSet::default()),
        false => checksum::decode(body).map_err(damaged),
    }
}

fn damaged(error: serde_json::Error) -> io::Error {
    let text = format!(
        "the tokens in the database are damaged ({error}). In the store's schema, run \"UPDATE \
         documents SET revision = DEFAULT, body = '' WHERE name = 'tokens'\". The running hosts \
         then upload their tokens again. If no host is running, first start the one that ran most \
         recently, because another host could bring back a revoked token"
    );
    io::Error::new(io::ErrorKind::Unsupported, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_changes_the_tokens_unnoticed() {
        let set = parse(br#"{"tokens":[],"revoked":["0123456789abcdef"]}"#).expect("valid");
        let body = checksum::encode(&set).expect("valid");
        assert_eq!(parse(&body).expect("valid"), set);
        for bit in 0..body.len() * 8 {
            let mut changed = body.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(!parse(&changed).is_ok_and(|it| it != set), "bit {bit}");
        }
    }
}
