//! The seam to the database of a shared store: PostgreSQL, or the simulator's.

use std::fmt::Debug;
use std::io;
use std::time::Duration;

use oncue_core::time::Timestamp;

use super::member::Identity;
use super::roster::{HostReport, Reason, Roster};
use crate::log::Position;

pub trait Database: Send + Sync + Debug {
    /// A line of its own, which is opened by its first statement.
    fn connect(&self) -> Box<dyn Connection>;
}

/// Each call is one atomic statement, and answers or fails within a bound.
///
/// An answered write is durable, and so is all that was committed before it. A read may show a
/// commit that a failover then takes back. After an error the statement may still take effect, at
/// any later time, on the server that it was sent to. Two calls reach different servers only if an
/// error lies between them.
///
/// The exception is an error that wraps [`Rejected`]: its statement has had no effect.
///
/// An error of the kind `StorageFull` is a full disk; `Unsupported` needs an operator.
pub trait Connection: Send {
    fn look(&mut self) -> io::Result<State>;

    /// If epoch and beat are still those seen: waits for an append under way, raises both by one,
    /// makes the claimant the holder and records the take-over. Answers what the last beat carried.
    fn claim(&mut self, claim: &Claim<'_>) -> io::Result<Option<Vec<u8>>>;

    /// Raises the beat; false when the lease's epoch is above the beat's, or when the database has
    /// gone back to before it.
    fn beat(&mut self, beat: &Beat) -> io::Result<bool>;

    /// Waits for an append under way and writes the lease, whoever holds it. If `nonce` does,
    /// raises the epoch by one and answers it.
    fn fence(&mut self, nonce: u64) -> io::Result<Option<u64>>;

    /// If the lease has this epoch: raises it by one, and clears the nonce and what was carried.
    fn release(&mut self, epoch: u64, successor: Option<&str>) -> io::Result<()>;

    /// Stores an entry; false when the lease's epoch is above the entry's. The lease cannot change
    /// between that check and the commit. A number that is taken is an error. Also false when the
    /// database has gone back, and lacks the entry before it.
    fn append(&mut self, entry: &Entry<&[u8]>) -> io::Result<bool>;

    /// Tests whether the log would take an entry of about this size, and leaves the log unchanged.
    fn probe(&mut self, bytes: usize) -> io::Result<()>;

    /// The first entries above `after` and up to `last`, in order, of about `bytes` together.
    fn read(&mut self, after: u64, last: u64, bytes: u64) -> io::Result<Vec<Entry<Vec<u8>>>>;

    /// Makes `id` the one base that is being written.
    fn begin_base(&mut self, id: u64) -> io::Result<()>;

    fn write_part(&mut self, id: u64, part: u32, rows: &[u8]) -> io::Result<()>;

    /// Makes it the base, if it is the one being written, has all its parts and is newer than the
    /// present one, and if the log has its position or the lease was never claimed.
    fn publish_base(&mut self, base: &BaseSnapshot) -> io::Result<bool>;

    fn read_part(&mut self, id: u64, part: u32) -> io::Result<Option<Vec<u8>>>;

    /// Deletes some of the first entries that start before `offset` and have a number below the
    /// base's, and some parts of neither the base nor the one being written. False when none.
    fn prune(&mut self, offset: u64) -> io::Result<bool>;

    /// Marks the store as having lost acknowledged commits, and revokes the lease. Does nothing if
    /// it is marked already, or if a loss was accepted after `last_accepted`: the caller's copy is
    /// then a leftover of that loss.
    fn record_loss(&mut self, what: &str, last_accepted: Timestamp) -> io::Result<()>;

    /// Removes that mark and records the time. Returns false unless `nonce` holds the lease.
    fn accept_loss(&mut self, nonce: u64) -> io::Result<bool>;

    /// Says that a host is there. It need not be durable.
    fn announce(&mut self, report: &HostReport) -> io::Result<()>;

    /// Takes a host off the roster.
    fn leave(&mut self, nonce: u64) -> io::Result<()>;

    fn roster(&mut self) -> io::Result<Roster>;

    /// Lets time pass before the next try.
    fn pause(&mut self, time: Duration);
}

/// The database has answered a statement with an error and rolled it back. It travels inside an
/// [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Rejected(pub String);

impl Rejected {
    #[must_use]
    pub fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

/// The store in one snapshot of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// Drawn when the store is made; never 0.
    pub origin: u32,
    pub lease: Lease,
    /// Of the last entry; without one, of the base.
    pub end: Position,
    /// Where the last entry ends; 0 without one.
    pub end_offset: u64,
    pub base: Option<BaseSnapshot>,
    /// A base was begun and not published.
    pub is_base_begun: bool,
    /// A host has reported that acknowledged commits are lost, and no operator has accepted that.
    pub loss: Option<String>,
    /// When a loss was last accepted, by the database's clock; 0 if none was.
    pub loss_accepted: Timestamp,
    /// By the database's clock. The lease does not go by it.
    pub now: Timestamp,
}

/// Who owns the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// 0 before the first claim.
    pub epoch: u64,
    pub beat: u64,
    /// Of the holder's process; 0 while nobody holds it.
    pub nonce: u64,
    /// The last to claim it.
    pub holder: Identity,
    /// How long the holder may be silent, by its own setting.
    pub length: Duration,
    /// The log is durable up to this entry at least.
    pub acknowledged: u64,
    /// Whom it was released to. A claim clears it.
    pub successor: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Claim<'a> {
    pub seen: &'a Lease,
    pub nonce: u64,
    pub claimant: &'a Identity,
    pub length: Duration,
    /// `None` repeats a claim whose answer was lost, and records no take-over.
    pub reason: Option<Reason>,
}

#[derive(Clone, Debug)]
pub struct Beat {
    pub epoch: u64,
    pub acknowledged: u64,
    /// For the next owner; `None` leaves what is there.
    pub carried: Option<Vec<u8>>,
}

/// A batch in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<B> {
    pub position: Position,
    /// The checksum of the entry before it.
    pub previous: u32,
    pub epoch: u64,
    /// Bytes of all batches before it.
    pub offset: u64,
    pub batch: B,
}

/// All rows as of a position, in parts that never change. It replaces the log up to there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BaseSnapshot {
    pub id: u64,
    pub position: Position,
    /// About where the log ended then.
    pub offset: u64,
    pub parts: u32,
    pub bytes: u64,
    /// How many of those were messages, about.
    pub message_bytes: u64,
    /// Of all parts, one after the other.
    pub checksum: u32,
}

/// Where `batch` ends if it follows `previous`.
pub(super) fn position_after(previous: Position, batch: &[u8]) -> Position {
    let number = previous.number + 1;
    let begun = crc32c::crc32c_append(previous.checksum, &number.to_le_bytes());
    Position {
        number,
        checksum: crc32c::crc32c_append(begun, batch),
    }
}
