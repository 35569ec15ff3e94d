//! The interface to the database of a shared store, implemented by PostgreSQL and by the simulator.

use std::fmt::Debug;
use std::io;
use std::time::Duration;

use oncue_core::time::Timestamp;

use super::member::Identity;
use super::roster::{HostReport, Reason, Roster};
use crate::log::Position;

pub trait Database: Send + Sync + Debug {
    /// Creates a dedicated connection, which is opened by its first statement.
    fn connect(&self) -> Box<dyn Connection>;
}

/// A connection to the database of a shared store. Each call is one atomic statement that returns
/// or fails within a timeout.
///
/// A successful write is durable, and so is everything committed before it. A read may show a
/// commit that a database failover later undoes. After an error, the statement may still take
/// effect at any later time on the server that received it, unless the error wraps [`Rejected`].
/// Two calls reach different servers only if an error occurred between them.
///
/// An error of kind `StorageFull` means a full disk, and `Unsupported` needs an operator's action.
pub trait Connection: Send {
    fn look(&mut self) -> io::Result<State>;

    /// Claims the lease if its epoch and heartbeat counter are still those in `claim.seen`. It
    /// waits for a running append, increments both numbers and records the change of owner. Returns
    /// the handover data of the previous owner, or `None` if the claim failed.
    fn claim(&mut self, claim: &Claim<'_>) -> io::Result<Option<Vec<u8>>>;

    /// Renews the lease by incrementing its heartbeat counter. Returns `false` if the lease has a
    /// newer epoch, or if the database has lost the acknowledged entry.
    fn beat(&mut self, beat: &Beat) -> io::Result<bool>;

    /// Waits for any running append to finish, by writing the lease row. If the process with id
    /// `nonce` holds the lease, this also increments the epoch and returns the new value.
    fn fence(&mut self, nonce: u64) -> io::Result<Option<u64>>;

    /// Releases the lease if it still has this epoch. It increments the epoch, and clears the
    /// holder and the data left for the next owner.
    fn release(&mut self, epoch: u64, successor: Option<&str>) -> io::Result<()>;

    /// Appends an entry to the log, while preventing the lease from changing. Returns `false` if
    /// the lease has a newer epoch or the database has lost the preceding entry. A duplicate entry
    /// number is an error.
    fn append(&mut self, entry: &Entry<&[u8]>) -> io::Result<bool>;

    /// Tests whether the database would accept a log entry of about this size, without changing the
    /// log.
    fn probe(&mut self, bytes: usize) -> io::Result<()>;

    /// Reads about `bytes` of consecutive log entries, with numbers above `after` and up to `last`.
    fn read(&mut self, after: u64, last: u64, bytes: u64) -> io::Result<Vec<Entry<Vec<u8>>>>;

    /// Starts a new base snapshot with this id, abandoning any other unfinished one.
    fn begin_base(&mut self, id: u64) -> io::Result<()>;

    fn write_part(&mut self, id: u64, part: u32, rows: &[u8]) -> io::Result<()>;

    /// Makes a finished base snapshot the current one, and returns whether it did. The snapshot
    /// must be the last one started, have all its parts and be newer than the current one. Its
    /// position must be in the log, unless the store never had an owner.
    fn publish_base(&mut self, base: &BaseSnapshot) -> io::Result<bool>;

    fn read_part(&mut self, id: u64, part: u32) -> io::Result<Option<Vec<u8>>>;

    /// Deletes some log entries that start before `offset` and precede the base snapshot, and some
    /// parts of obsolete snapshots. Returns `false` if there was nothing to delete.
    fn prune(&mut self, offset: u64) -> io::Result<bool>;

    /// Marks the store as having lost acknowledged commits, and revokes the lease.
    ///
    /// Does nothing if the store is already marked. It also does nothing if an operator accepted a
    /// loss after `last_accepted`, because the caller has then found that same loss.
    fn record_loss(&mut self, what: &str, last_accepted: Timestamp) -> io::Result<()>;

    /// Clears the record of lost commits, and stores the time at which the loss was accepted.
    /// Returns `false` unless the process `nonce` holds the lease.
    fn accept_loss(&mut self, nonce: u64) -> io::Result<bool>;

    /// Publishes a host's status in the list of hosts. The write does not have to be durable.
    fn announce(&mut self, report: &HostReport) -> io::Result<()>;

    /// Removes a host from the list of hosts.
    fn leave(&mut self, nonce: u64) -> io::Result<()>;

    fn roster(&mut self) -> io::Result<Roster>;

    /// Sleeps before the caller's next attempt. The simulator advances its clock instead.
    fn pause(&mut self, time: Duration);
}

/// An error with which the database rejected a statement and rolled it back, so the statement
/// certainly had no effect. It is wrapped in an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Rejected(pub String);

impl Rejected {
    #[must_use]
    pub fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

/// The state of a shared store, as read in one database snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// A random non-zero number that identifies the store, chosen when it is created.
    pub origin: u32,
    pub lease: Lease,
    /// The position of the last log entry, or of the base snapshot if the log is empty.
    pub end: Position,
    /// The byte offset of the end of the log, or 0 if the log is empty.
    pub end_offset: u64,
    pub base: Option<BaseSnapshot>,
    /// Whether a base snapshot was started and has not been published.
    pub is_base_begun: bool,
    /// A host's report that acknowledged commits are lost, if no operator has accepted the loss
    /// yet.
    pub loss: Option<String>,
    /// The database's time when a loss was last accepted, or 0 if none ever was.
    pub loss_accepted: Timestamp,
    /// The current time on the database's clock. Lease expiry does not depend on it.
    pub now: Timestamp,
}

/// The lease that determines which host owns a shared store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// A fencing token that increases whenever the lease changes hands. It is 0 before the first
    /// claim.
    pub epoch: u64,
    pub beat: u64,
    /// The random id of the process that holds the lease, or 0 if the lease is free.
    pub nonce: u64,
    /// The host that claimed the lease most recently.
    pub holder: Identity,
    /// How long the lease stays valid without a heartbeat, as configured on its holder.
    pub length: Duration,
    /// The number of a log entry up to which the log is known to be durable.
    pub acknowledged: u64,
    /// The name of the host to which the lease was handed over, until the lease is claimed.
    pub successor: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Claim<'a> {
    pub seen: &'a Lease,
    pub nonce: u64,
    pub claimant: &'a Identity,
    pub length: Duration,
    /// The reason to record for the change of owner. It is `None` when retrying a claim whose
    /// response was lost, so that the change is not recorded twice.
    pub reason: Option<Reason>,
}

#[derive(Clone, Debug)]
pub struct Beat {
    pub epoch: u64,
    pub acknowledged: u64,
    /// Data to leave for the next owner. `None` keeps the previous data.
    pub carried: Option<Vec<u8>>,
}

/// An entry of the shared log, which holds one batch of commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<B> {
    pub position: Position,
    /// The checksum of the preceding entry.
    pub previous: u32,
    pub epoch: u64,
    /// The total size of all earlier batches, in bytes.
    pub offset: u64,
    pub batch: B,
}

/// Describes a base snapshot: all rows of the store as of one log position, stored in immutable
/// parts. It replaces the log up to that position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BaseSnapshot {
    pub id: u64,
    pub position: Position,
    /// The approximate byte offset of the end of the log when the snapshot was taken.
    pub offset: u64,
    pub parts: u32,
    pub bytes: u64,
    /// The approximate number of the snapshot's bytes that belong to messages.
    pub message_bytes: u64,
    /// The checksum of all parts, concatenated.
    pub checksum: u32,
}

/// Returns the log position that results from appending `batch` after `previous`.
pub(super) fn position_after(previous: Position, batch: &[u8]) -> Position {
    let number = previous.number + 1;
    let begun = crc32c::crc32c_append(previous.checksum, &number.to_le_bytes());
    Position {
        number,
        checksum: crc32c::crc32c_append(begun, batch),
    }
}
