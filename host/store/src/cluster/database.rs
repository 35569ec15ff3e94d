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

/// A connection to the database of a shared store. Each call runs one atomic statement, which
/// returns or fails within a timeout.
///
/// Implementations must keep to these rules:
///
/// - A successful write is durable, and so is everything committed before it.
/// - A read may show a commit that a database failover later undoes.
/// - A statement that returned an error may still take effect later, on the server that received
///   it. The exception is an error that wraps [`Rejected`].
/// - The connection switches to another server only after an error.
/// - An error of kind `StorageFull` means that the database's disk is full. An error of kind
///   `Unsupported` needs an operator's action.
pub trait Connection: Send {
    fn look(&mut self) -> io::Result<State>;

    /// Tries to acquire the lease that makes this host the store's owner.
    ///
    /// This is a compare-and-swap on the lease's epoch and heartbeat counter, which must still
    /// match `claim.seen`. It waits for any log write in progress, increments both numbers, and
    /// records the change of owner.
    ///
    /// On success, returns the state that the previous owner saved for its successor
    /// ([`Beat::carried`]). Returns `None` if the claim failed.
    fn claim(&mut self, claim: &Claim<'_>) -> io::Result<Option<Vec<u8>>>;

    /// Renews the ownership lease by incrementing its heartbeat counter.
    ///
    /// Returns `false` in either of these cases:
    ///
    /// - The lease's epoch (fencing token) has advanced past `beat.epoch`.
    /// - The database has lost the log entry `beat.acknowledged`.
    fn beat(&mut self, beat: &Beat) -> io::Result<bool>;

    /// Ensures that none of this process's earlier log writes can still take effect. `nonce`
    /// identifies this process.
    ///
    /// Increments the epoch (fencing token) of the store's ownership lease, and returns the new
    /// value. Returns `None` if this process does not hold the lease.
    ///
    /// The call waits for any log write in progress, because such a write locks the lease's
    /// database row.
    fn fence(&mut self, nonce: u64) -> io::Result<Option<u64>>;

    /// Releases the store's ownership lease, if its epoch (fencing token) still equals `epoch`.
    /// `successor` names the host that gets the first chance to take over.
    ///
    /// Releasing increments the epoch, clears the holder, and discards the state that the owner
    /// saved for a failover ([`Beat::carried`]).
    fn release(&mut self, epoch: u64, successor: Option<&str>) -> io::Result<()>;

    /// Appends an entry to the shared log. No other host can take over the store during the call.
    ///
    /// Returns `false` in either of these cases:
    ///
    /// - The fencing token `entry.epoch` is outdated.
    /// - The database has lost the preceding entry.
    ///
    /// A duplicate entry number is an error.
    fn append(&mut self, entry: &Entry<&[u8]>) -> io::Result<bool>;

    /// Tests whether the database would accept a log entry of about this size, without changing the
    /// log.
    fn probe(&mut self, bytes: usize) -> io::Result<()>;

    /// Reads about `bytes` of consecutive log entries, with numbers above `after` and up to `last`.
    fn read(&mut self, after: u64, last: u64, bytes: u64) -> io::Result<Vec<Entry<Vec<u8>>>>;

    /// Starts writing a new base snapshot (a full copy of the store in the database) with this id.
    /// Any other unfinished snapshot is abandoned.
    fn begin_base(&mut self, id: u64) -> io::Result<()>;

    fn write_part(&mut self, id: u64, part: u32, rows: &[u8]) -> io::Result<()>;

    /// Makes the uploaded snapshot `base` the store's current snapshot.
    ///
    /// Returns `false` in any of these cases:
    ///
    /// - Another upload was started after this one.
    /// - Some of the snapshot's parts are missing.
    /// - The snapshot is older than the current one, and the current one's header is intact. A
    ///   snapshot of the same entry may replace the current one, but only if the log has the entry.
    /// - The log lacks the entry at which the snapshot was taken. This is not checked for a new
    ///   store that no host has owned yet.
    fn publish_base(&mut self, base: &BaseSnapshot) -> io::Result<bool>;

    fn read_part(&mut self, id: u64, part: u32) -> io::Result<Option<Vec<u8>>>;

    /// Returns whether the database lacks a part of the current snapshot, or a log entry with a
    /// number above `after` and up to `last`. Entries that the snapshot replaces are ignored.
    ///
    /// Also returns `true` if neither the log nor the lease confirms the snapshot's position. This
    /// does not read the batches, so it does not detect damage to them.
    fn has_gap(&mut self, after: u64, last: u64) -> io::Result<bool>;

    /// Deletes a limited amount of obsolete data from the database. Returns `false` if there was
    /// nothing to delete.
    ///
    /// Replaced snapshots are obsolete, and so are log entries older than the current snapshot.
    /// Entries that start at or after the log's byte `offset` are always kept.
    fn prune(&mut self, offset: u64) -> io::Result<bool>;

    /// Records that the database has lost acknowledged commits, and revokes the owner's lease.
    /// `what` describes the loss. An existing report is not overwritten.
    ///
    /// Does nothing if an operator has accepted a loss since the time `last_accepted`, because that
    /// acceptance covers this loss too. Pass the last value of [`State::loss_accepted`] that this
    /// host saved.
    ///
    /// When recording a loss, the implementation must also cap [`Lease::acknowledged`] at the end
    /// of the log.
    fn record_loss(&mut self, what: &str, last_accepted: Timestamp) -> io::Result<()>;

    /// Records that an operator has accepted a loss of commits. Clears [`State::loss`] and sets
    /// [`State::loss_accepted`] to the current time, so that other hosts do not report the same
    /// loss again.
    ///
    /// Returns `false` unless the process identified by `nonce` holds the ownership lease.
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
    /// The end of the store's log. If the current snapshot is newer than every log entry, this is
    /// the snapshot's position.
    pub end: Position,
    /// The checksum of the second-to-last log entry, as recorded in the last one, or `None` if the
    /// log is empty. A replica that is one entry behind uses it to verify that it matches the
    /// database.
    pub end_previous: Option<u32>,
    /// The byte offset of the end of the log. It is approximate if the log is empty.
    pub end_offset: u64,
    /// The current snapshot. If its header is damaged, its position may be reported as 0.
    pub base: Option<BaseSnapshot>,
    /// Whether a host has started to write a base snapshot (a full copy of the store) and has not
    /// published it yet.
    pub is_base_begun: bool,
    /// A description of acknowledged commits that the database has lost, as reported by a host. It
    /// is cleared when an operator accepts the loss with `--accept-loss`.
    pub loss: Option<String>,
    /// The time at which an operator last agreed to continue although commits were lost, on the
    /// database's clock. It is 0 if that has never happened.
    pub loss_accepted: Timestamp,
    /// The current time on the database's clock. It is not used to expire the ownership lease,
    /// which hosts time on their own monotonic clocks.
    pub now: Timestamp,
}

impl State {
    /// Returns an error description if the database has lost its newest log entries.
    pub(crate) fn missing_tail(&self) -> Option<String> {
        // The lease records the number of the last acknowledged entry, so entries are missing if
        // the log ends before that number.
        let (acknowledged, end) = (self.lease.acknowledged, self.end.number);
        (end < acknowledged).then(|| describe_missing_tail(acknowledged, end))
    }
}

pub(super) fn describe_missing_tail(confirmed: u64, end: u64) -> String {
    format!(
        "the newest log entries are missing. The database had confirmed entry {confirmed}, but its \
         log now ends with entry {end}"
    )
}

/// The lease that determines which host owns a shared store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// A fencing token that increases whenever the lease changes hands. It is 0 before the first
    /// claim.
    pub epoch: u64,
    pub beat: u64,
    /// The random id of the host process that currently owns the store, or 0 if the store has no
    /// owner.
    pub nonce: u64,
    /// The host that claimed the lease most recently.
    pub holder: Identity,
    /// How long the lease stays valid without a heartbeat, as configured on its holder.
    pub length: Duration,
    /// The number of the newest log entry that is known to be durable. Keeping it outside the log
    /// makes it possible to detect lost entries.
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
    /// The reason for the change of owner, to be recorded in the store's ownership history.
    ///
    /// `None` records nothing. Use it to avoid a duplicate record when retrying a claim whose
    /// response was lost.
    pub reason: Option<Reason>,
}

#[derive(Clone, Debug)]
pub struct Beat {
    pub epoch: u64,
    pub acknowledged: u64,
    /// Opaque state to save for the store's next owner, such as which messages are in flight.
    /// `None` keeps the previously saved state.
    pub carried: Option<Vec<u8>>,
}

/// One batch of commits, as stored in the database's write-ahead log table.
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

/// The metadata of a full snapshot of the store.
///
/// The snapshot itself is kept in the database, split into immutable parts. It replaces all log
/// entries up to `position`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BaseSnapshot {
    pub id: u64,
    pub position: Position,
    /// The approximate byte offset of the end of the log when the snapshot was taken.
    pub offset: u64,
    pub parts: u32,
    pub bytes: u64,
    /// Approximately how many of the snapshot's `bytes` are message data.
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
