//! Backups of the store.

use bytes::Bytes;
use oncue_core::time::Millis;
use oncue_store::backup::{Summary, TokenSummary};

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(Backups, backups, "backups");

impl Backups<'_> {
    /// Returns the open backups, each with the time since it was last read.
    pub async fn list(self) -> Result<Vec<(Summary, Millis)>> {
        let work = async { Ok(self.handle().backups().list()) };
        self.perform(ListBackups, OnHost, work).await
    }

    /// Begins a backup of all data that is durable now.
    pub async fn begin(self) -> Result<Summary> {
        let access = self.config().access.clone();
        let work = self.blocking(move |handle| {
            let (revoked, incomplete) = access.revoked();
            handle.backups().begin_with(Some(TokenSummary {
                required: access.is_enforced(),
                names: access.names(),
                revoked,
                incomplete,
            }))
        });
        self.perform(BeginBackup, OnHost, work).await
    }

    /// Returns the piece of a backup's file that starts at `offset`.
    pub async fn read(self, id: String, offset: u64) -> Result<Bytes> {
        let work = self.blocking(move |handle| handle.backups().read(&id, offset));
        self.perform(ReadBackup, OnHost, work).await
    }

    /// Closes the backup `id` and releases its snapshot.
    pub async fn end(self, id: &str) -> Result<()> {
        let owned = id.to_owned();
        let work = self.blocking(move |handle| handle.backups().end(&owned));
        self.perform(EndBackup, OnObject(id), work).await
    }
}
