//! Backups in a format that is independent of the storage engine.
//! `host/docs/design/backup-format.md` describes it.
//!
//! A store provides a [`Snapshot`], a [`Backup`] encodes that as bytes, and a [`Reader`] decodes
//! the bytes into verified records.

mod frame;
mod load;
mod reader;
mod record;
mod shared_files;
mod writer;

pub use frame::FileError;
pub use load::RestoreError;
pub(crate) use load::{Target, load};
pub use reader::Reader;
pub use record::{Contents, Key, MessageRecord, Record, Status, Summary, TokenSummary};
pub use shared_files::{FileVersion, FileVersions};
pub use writer::Backup;

/// The name of the metadata record that marks a store as newly restored from a backup. Its value is
/// the id of the original store, in decimal. The queue manager deletes the record when it first
/// starts.
pub const RESTORED_ROW: &str = "restored-from";

/// The name of the metadata record that tells the queue manager that commits may be missing.
///
/// The store writes the record when it is opened with `--accept-loss`. The queue manager handles
/// and deletes it at startup.
pub const LOSS_ACCEPTED_ROW: &str = "loss-accepted";

/// The name of the metadata record which shows that other metadata records may be missing or
/// outdated, because of a repair, an accepted loss of commits, or the restore of a salvaged copy.
///
/// The queue manager keeps the record until an operator resumes the host.
pub const UNCHECKED_REPAIR_ROW: &str = "unchecked-repair";

/// The name of the metadata record which shows that a handler has been granted access to an
/// external database (`grants.database`) at some time.
///
/// Restoring a backup with this record needs care, because handlers may already have committed the
/// results of its messages to that database. The record applies even if the backup contains no
/// database definition.
pub const GRANTED_DATABASE_ROW: &str = "granted-database";

use crate::StoreError;

/// A cursor into a [`Snapshot`]. Only the store interprets its fields. The default value is the
/// beginning.
#[derive(Clone, Debug, Default)]
pub struct Position {
    pub section: usize,
    pub key: Vec<u8>,
    /// The number of bytes of the current row's value that have already been written to the backup.
    /// A large message body is written in several parts.
    pub offset: u64,
}

/// A callback that receives a backup record and its data, and returns whether it has room for
/// another.
pub type Emit<'a> = &'a mut dyn FnMut(&Record, &[u8]) -> bool;

/// A consistent view of all durable data in a store. While it exists, the store cannot reuse the
/// memory and disk space that it refers to.
pub trait Snapshot: Send {
    /// Returns the number of queues, messages and body bytes in the snapshot.
    fn contents(&self) -> Contents;

    /// Passes the snapshot's records to `emit`, starting at `from`, until `emit` returns `false`.
    /// Returns the position at which to resume, or `None` after the last record.
    ///
    /// Definitions come first. Reading from the same position always yields the same records.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn read(&self, from: Position, emit: Emit<'_>) -> Result<Option<Position>, StoreError>;
}
