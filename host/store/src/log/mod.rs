//! The write-ahead log: a sequence of numbered batches. A batch becomes durable when it is
//! appended.
//!
//! A store reads the log from the position at which its tables end, claims it, and appends to it.
//! Batches that have been flushed to the tables are truncated. The log does not interpret the
//! contents of a batch.

mod anchor;
mod file;
mod frame;
mod high_water;
mod reader;
mod sealed;
mod segment;

use std::io;

use serde::{Deserialize, Serialize};

pub(crate) use self::anchor::Anchor;
pub use self::file::FileLog;
pub use self::frame::Frame;
pub(crate) use self::high_water::{FILE as HIGH_WATER_FILE, HighWater};
pub(crate) use self::reader::ALL_FILES_MISSING;
pub(crate) use self::segment::{is_segment, name as segment_name};

/// The position just after a batch in the log. The default value is the start of an empty log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The number of the batch, counting from 1.
    pub number: u64,
    /// A checksum of this batch and all earlier ones, which distinguishes diverged histories of a
    /// store.
    pub checksum: u32,
}

/// The error kind with which a log tells its caller to retry an append, because the failure was
/// transient.
pub const WRITE_AGAIN: io::ErrorKind = io::ErrorKind::ConnectionAborted;

/// The outcome of appending a batch to the log.
#[derive(Debug)]
#[must_use]
pub enum Appended {
    Durable(Position),
    /// The append failed, and the batch will never appear in the log. The log can still be used.
    Absent(io::Error),
    /// The batch may or may not be in the log. Nothing more may be appended until [`Log::settle`]
    /// has resolved that.
    Unknown(io::Error),
}

/// The result of reading a log: where it ends, and any problems found.
#[derive(Debug, Default)]
pub struct Findings {
    /// The position after the last readable batch.
    pub end: Position,
    /// Descriptions of durable batches that cannot be read.
    pub losses: Vec<String>,
    /// Descriptions of problems that lost no data, such as a partly written batch that was never
    /// acknowledged.
    pub remarks: Vec<String>,
}

/// A callback that receives each batch of a log with its position.
pub type Visitor<'a> = dyn FnMut(Position, &[u8]) -> io::Result<()> + 'a;

/// A write-ahead log. One thread appends to it, while others may truncate and checkpoint it.
pub trait Log: Send + Sync {
    /// Passes the readable batches after `position` to `visit`, in order. The log is not modified.
    /// A log in local files passes all batches in one call, whereas a log in a database may need
    /// several calls.
    fn read_after(&self, position: Position, visit: &mut Visitor<'_>) -> io::Result<Findings>;

    /// Acquires exclusive write access to the log, and makes all batches read so far durable.
    ///
    /// Returns the new epoch, a counter that increases each time a writer claims the log. It is
    /// higher than `seen` and than every earlier epoch.
    fn claim(&self, seen: u32) -> io::Result<u32>;

    fn append(&self, frame: &mut Frame) -> Appended;

    /// Tries to determine whether the last batch is durable, after `append` has returned
    /// `Appended::Unknown`.
    ///
    /// Reading the batch back proves nothing, because it can be readable without being durable. An
    /// implementation must write to the log to force a definite outcome, for example by truncating
    /// the batch.
    fn settle(&self) -> Appended;

    /// Tests whether the log accepts writes again, after an append has failed for lack of space.
    /// No batch is appended. The default implementation does nothing.
    fn probe(&self) -> io::Result<()> {
        Ok(())
    }

    /// Truncates the log by discarding batches up to `position`, which are no longer needed.
    fn cut(&self, position: Position) -> io::Result<()>;

    /// Durably records the log's current end, so that a later loss of its newest batches is
    /// detected.
    fn checkpoint(&self) -> io::Result<()>;

    /// Prepares the log for a memtable flush, for example by saving a checkpoint.
    ///
    /// Implementations must assume that the flush includes every batch appended so far. The default
    /// implementation does nothing.
    fn before_flush(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns whether the file to which batches are appended was truncated, deleted, moved or
    /// replaced, so that the next start would not find them.
    fn is_displaced(&self) -> bool {
        false
    }

    /// Returns whether an older file of the log was deleted, truncated or replaced, although its
    /// batches have not been flushed.
    fn has_lost_files(&self) -> bool {
        false
    }

    /// Returns the log's size on this host's disk, in bytes.
    fn size(&self) -> u64;
}
