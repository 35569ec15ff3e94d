//! The log: numbered batches of bytes. A batch is durable when it is in the log, and not before.
//!
//! A store reads the log from where its tables end, claims it, and appends. What has been folded
//! into the tables is cut off. The log does not know what a batch holds.

mod anchor;
mod file;
mod frame;
mod high_water;
mod reader;
mod segment;

use std::io;

use serde::{Deserialize, Serialize};

pub(crate) use self::anchor::Anchor;
pub use self::file::FileLog;
pub use self::frame::Frame;
pub(crate) use self::high_water::{FILE as HIGH_WATER_FILE, HighWater};
pub(crate) use self::segment::{is_segment, name as segment_name};

/// The end of a batch in the log. The default is the start of an empty log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The first batch is 1.
    pub number: u64,
    /// Covers the batch and all before it, so that two histories of one store are told apart.
    pub checksum: u32,
}

/// The kind of error with which a batch is absent by chance, and worth writing again.
pub const WRITE_AGAIN: io::ErrorKind = io::ErrorKind::ConnectionAborted;

/// What became of a batch.
#[derive(Debug)]
#[must_use]
pub enum Appended {
    Durable(Position),
    /// It is not in the log and never will be. Appending may go on.
    Absent(io::Error),
    /// Nothing more may be appended until [`Log::settle`] has decided.
    Unknown(io::Error),
}

/// What a reading of the log has found beside its batches.
#[derive(Debug, Default)]
pub struct Findings {
    /// Where the last readable batch ends.
    pub end: Position,
    /// Durable batches that cannot be read, in sentences.
    pub losses: Vec<String>,
    /// What is amiss without a loss, such as a torn batch for which nobody was answered.
    pub remarks: Vec<String>,
}

/// Is given the batches of a log, one by one.
pub type Visitor<'a> = dyn FnMut(Position, &[u8]) -> io::Result<()> + 'a;

/// Where batches become durable. One thread appends; others may cut and checkpoint meanwhile.
pub trait Log: Send + Sync {
    /// Gives the readable batches after `position` to `visit`, in order: a file all of them, a
    /// shared log some at each call. Changes nothing.
    fn read_after(&self, position: Position, visit: &mut Visitor<'_>) -> io::Result<Findings>;

    /// Makes the caller the writer. All that it has read is durable afterwards, and nothing else
    /// will turn up. Answers an epoch above `seen` and above that of every earlier claim.
    fn claim(&self, seen: u32) -> io::Result<u32>;

    fn append(&self, frame: &mut Frame) -> Appended;

    /// Decides on the batch whose fate is unknown, if it can. It does so by a write: what a read
    /// shows may not last.
    fn settle(&self) -> Appended;

    /// The batches up to `position` are not needed any more.
    fn cut(&self, position: Position) -> io::Result<()>;

    /// Records durably how far the log has come, so that a loss of its end would be noticed.
    fn checkpoint(&self) -> io::Result<()>;

    /// Rows of any batch so far are about to be written to the tables.
    fn before_flush(&self) -> io::Result<()> {
        Ok(())
    }

    /// Bytes on this host's disk.
    fn size(&self) -> u64;
}
