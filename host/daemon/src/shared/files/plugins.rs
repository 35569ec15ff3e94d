//! Stores shared plugin files in PostgreSQL.

use std::io;
use std::sync::Arc;

use oncue_core::time::Timestamp;
use oncue_manager::contract::plugin::UNSHARED;
use oncue_postgres::{Document, Files, Postgres};
use oncue_runtime::plugin::{FileStore, NewListing};
use oncue_store::cluster::Member;

use super::versions::VersionTracker;
use crate::shared::fitness::{LOST_FILES, SYNC_FAILURE, lost_files};

const NAME: &str = "plugins";

/// The maximum number of missing files in a host's status report. The host reports the others once
/// it has received these.
const MAX_LOST: usize = 64;

pub(super) fn store(
    database: &Postgres,
    member: Arc<Member>,
    versions: Arc<VersionTracker>,
) -> Box<dyn FileStore> {
    Box::new(InDatabase {
        files: Files::repairing(database, NAME),
        member,
        versions,
        last_seen: Timestamp::default(),
    })
}

struct InDatabase {
    files: Files,
    member: Arc<Member>,
    versions: Arc<VersionTracker>,
    /// The time, on the database's clock, at which the list of plugin files was last read or
    /// written. It is used to tell which of two versions of the list is newer.
    last_seen: Timestamp,
}

impl FileStore for InDatabase {
    fn read(&mut self, known: &str) -> io::Result<Option<(String, Vec<u8>)>> {
        let read = self.files.read(NAME, known)?;
        self.last_seen = self.member.database_now().unwrap_or_default();
        Ok(read)
    }

    fn write(&mut self, new: &NewListing<'_>) -> io::Result<Option<String>> {
        let written = self.files.write(&Document {
            name: NAME,
            body: new.bytes,
            needs: &new.needs,
            replaces: new.replaces,
            uploaded: &new.uploaded,
            owner: new.as_owner.then(|| self.member.nonce()),
        })?;
        self.last_seen = self.member.database_now().unwrap_or_default();
        Ok(written)
    }

    fn upload(&mut self, digest: &str, bytes: &[u8]) -> io::Result<()> {
        self.files.upload(digest, bytes)
    }

    fn download(&mut self, digest: &str, max: u64) -> io::Result<Vec<u8>> {
        self.files.download(digest, max)
    }

    fn prune(&mut self) -> io::Result<()> {
        self.files.prune()
    }

    fn synchronized(&mut self, version: &str, is_complete: bool) -> io::Result<()> {
        self.versions
            .note_plugins(version, self.last_seen, is_complete);
        // The tokens were uploaded before the host started to share plugins.
        match is_complete {
            true => self.versions.finish_seeding(&mut self.files),
            false => Ok(()),
        }
    }

    fn report(&mut self, trouble: Option<String>) {
        self.member.note(&format!("{UNSHARED}{NAME}"), trouble);
    }

    fn report_failure(&mut self, error: Option<String>) {
        self.member.note(SYNC_FAILURE, error);
    }

    fn report_lost(&mut self, digests: &[&str]) {
        let list = digests[..digests.len().min(MAX_LOST)].join(" ");
        let note = (!list.is_empty()).then_some(list);
        self.member.note(LOST_FILES, note);
    }

    fn lost_elsewhere(&mut self) -> Vec<String> {
        let roster = self.member.roster().unwrap_or_default();
        let alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
        alive
            .map(|row| &row.report)
            .filter(|host| host.nonce != self.member.nonce())
            .flat_map(lost_files)
            .map(str::to_owned)
            .collect()
    }
}
