//! Stores shared plugin files in PostgreSQL.

use std::io;
use std::sync::Arc;

use oncue_manager::contract::plugin::UNSHARED;
use oncue_postgres::{Document, Files, Postgres};
use oncue_runtime::plugin::{FileStore, NewListing};
use oncue_store::cluster::Member;

const NAME: &str = "plugins";

pub(super) fn store(database: &Postgres, member: Arc<Member>) -> Box<dyn FileStore> {
    let files = Files::new(database);
    Box::new(InDatabase { files, member })
}

struct InDatabase {
    files: Files,
    member: Arc<Member>,
}

impl FileStore for InDatabase {
    fn read(&mut self, known: &str) -> io::Result<Option<(String, Vec<u8>)>> {
        self.files.read(NAME, known)
    }

    fn write(&mut self, new: &NewListing<'_>) -> io::Result<Option<String>> {
        self.files.write(&Document {
            name: NAME,
            body: new.bytes,
            needs: &new.needs,
            replaces: new.replaces,
            uploaded: &new.uploaded,
            owner: new.as_owner.then(|| self.member.nonce()),
        })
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

    fn report(&mut self, trouble: Option<String>) {
        self.member.note(&format!("{UNSHARED}{NAME}"), trouble);
    }
}
