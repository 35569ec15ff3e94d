//! The storage layer of the queue manager: it commits units of work, and returns messages and queue
//! counts.
//!
//! A store has no policy, such as when to trigger or how often to retry. It applies a [`Unit`]
//! atomically, tracks which owner has taken which message, and reports changes of each queue's
//! [`Counts`] to a [`ChangeSink`]. There are two implementations: [`memory`], which wraps the
//! reference model, and [`embedded`], which is durable. Both must pass the test suite in
//! `tests/contract`.
//!
//! A store does not list or page through queues. The manager's snapshots do that.
//!
//! # Terms
//!
//! - To *take* a message is to mark it as in flight for an *owner*, such as a task. Nothing is
//!   written.
//! - To *settle* a taken message is to remove, requeue, lease, park or move it in a commit.
//! - A *chain* is a sequence of units that depend on each other. Refusing one *cuts* the chain, so
//!   all later ones are refused too.
//! - A *suspect* is a message that was in flight when the host crashed.

#![forbid(unsafe_code)]

mod adaptive;
pub mod backup;
pub mod clock;
pub mod cluster;
mod commit;
pub mod count;
pub mod disk;
pub mod doubt_rows;
pub mod embedded;
mod error;
pub mod fail_point;
pub mod faulty;
pub mod histogram;
pub mod lock_file;
pub mod log;
pub mod memory;
pub mod panics;
pub mod random;
pub mod tables;
pub mod wrapper;

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::message::{Body, Message, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{
    Chain, LeaseToken, OwnerId, RecordKind, Revision, Unit, UsedKey, Wait,
};

use backup::Snapshot;
pub use commit::{Commit, CommitAnswer};
pub use crc32c::crc32c as checksum;
pub use error::{CommitError, StoreError, key_reused};
use histogram::Distribution;

/// Storage for messages, plugin state, definitions and task records.
///
/// Methods may be called from any thread. `take`, `release` and `claim_due` only change memory,
/// although they may read from disk. `commit` completes when the unit is durable, and commits are
/// applied in the order of submission. A change of a queue's counts is reported to the
/// [`ChangeSink`] after it becomes visible and before the call that caused it completes.
///
/// No method has a default implementation. A store that forwards to another store implements
/// [`wrapper::Wrapper`] instead.
pub trait Store: Send + Sync + 'static {
    /// Registers the receiver of change notifications. Call it once, before any other method except
    /// `recovered`.
    fn attach(&self, sink: Arc<dyn ChangeSink>);

    /// Returns the definitions and queue counts that the store contained when it was opened.
    fn recovered(&self) -> Recovered;

    /// Returns the same data as [`Store::recovered`], but moves the definitions and queue counts
    /// out of the store instead of copying them. This saves memory if there are many queues.
    fn take_recovered(&self) -> Recovered;

    /// Allocates a message id. No id is ever returned twice, even across restarts.
    fn next_id(&self) -> MessageId;

    /// Takes up to `take.max` messages and marks them as in flight for `take.owner`.
    ///
    /// Messages are taken by priority and then by arrival, or by arrival alone if `take.fifo` is
    /// set. At most one message is taken from each group, and expired messages are skipped.
    ///
    /// The queue then counts the taken messages as in flight (`in_unit`), and the other messages of
    /// their groups as blocked (`group_held`).
    ///
    /// Taking writes nothing, so it works even if the store refuses writes.
    ///
    /// # Errors
    /// Returns [`StoreError::UnknownQueue`] or a read error.
    fn take(&self, take: &Take) -> Result<Vec<Message>, StoreError>;

    /// Takes messages like [`Store::take`], but may also return messages that are not yet durable.
    /// The durable messages come first.
    ///
    /// The caller must attach `chain` to every unit of work that it commits afterwards. Those
    /// commits then wait for the messages to become durable, and fail if one of the messages cannot
    /// be stored.
    ///
    /// Messages with an idempotency key, group, delay or expiry must be durable before they can be
    /// taken. Later messages never overtake them.
    ///
    /// # Errors
    /// Returns [`StoreError::UnknownQueue`] or a read error.
    fn take_uncommitted(&self, take: &Take, chain: &Chain) -> Result<Vec<Message>, StoreError>;

    /// Returns whether the consumer `owner` holds a message that is not yet durable.
    ///
    /// Commits in the consumer's [`Chain`] complete only after such messages are durable. The
    /// consumer can therefore wait for them by committing an empty unit of work in that chain.
    fn has_uncommitted(&self, owner: OwnerId) -> bool;

    /// Returns whether a suspect is being processed. A suspect is a message that was in flight
    /// during a crash, and may have caused it.
    ///
    /// Suspects are redelivered one at a time. While this returns `true`, [`Store::take`] stops
    /// when it reaches another suspect.
    fn has_suspect_in_flight(&self) -> bool;

    /// Allows the next message to be redelivered after a crash, without waiting for the
    /// redeliveries in progress.
    ///
    /// Messages that were in flight during a crash ("suspects") are normally redelivered one at a
    /// time. Call this if one of them takes too long.
    fn mark_suspects_overdue(&self);

    /// Returns taken messages to their previous state and position, without writing anything.
    /// Messages that `owner` does not hold are ignored, so releasing twice is harmless.
    fn release(&self, owner: OwnerId, messages: &[(QueueName, Sequence)]);

    /// Submits a unit of work to be applied atomically and durably.
    ///
    /// This method never blocks, because units queue up in memory. If too many are waiting, a unit
    /// that sets `refuse_when_busy` fails with [`CommitError::Busy`].
    ///
    /// If a unit is refused, the messages that it would have consumed stay in flight with their
    /// consumer. All later units in the same [`Chain`] depend on it, so they are refused too.
    fn commit(&self, unit: Unit) -> Commit;

    /// Returns whether pipelining is worthwhile with this store. A task that pipelines prefetches
    /// messages, and submits each commit without waiting for the previous one. Commits still
    /// complete in order.
    fn pipelines(&self) -> bool;

    /// Takes up to `max` messages that are due at `now`, and assigns them to `owner`.
    ///
    /// A message is due when it expires, or when its delay, retry wait, deferral or lease ends.
    /// Messages that are already in flight are skipped. The caller must then commit the messages'
    /// new states.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn claim_due(&self, owner: OwnerId, now: Timestamp, max: usize)
    -> Result<Vec<Due>, StoreError>;

    /// Returns the earliest time at which a message becomes due or expires, which may be in the
    /// past. Returns `None` if no message has such a time.
    fn next_due(&self) -> Option<Timestamp>;

    /// Finds the message with a lease token and locks it for `owner`, for example to commit its
    /// acknowledgement. This works even if the lease has expired.
    ///
    /// # Errors
    /// Returns [`StoreError::UnknownLease`] if the lease was completed, revoked or never granted.
    fn take_leased(
        &self,
        owner: OwnerId,
        token: LeaseToken,
    ) -> Result<(QueueName, Message), StoreError>;

    /// Takes a message by its id and locks it for the consumer `owner`, even if the message is
    /// delayed, leased or otherwise undeliverable.
    ///
    /// Returns `None` if the message is not in the queue or is already locked.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn take_any(
        &self,
        owner: OwnerId,
        queue: &QueueName,
        id: MessageId,
    ) -> Result<Option<Message>, StoreError>;

    /// Returns a page of a queue's committed messages without taking them. Ready messages come
    /// first and the others follow by state, each ordered by priority and arrival.
    ///
    /// # Errors
    /// Returns [`StoreError::UnknownQueue`], [`StoreError::BadCursor`] or a read error.
    fn browse(&self, browse: &Browse) -> Result<Page, StoreError>;

    /// Returns a committed message by its id, without taking it.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn find(&self, queue: &QueueName, id: MessageId) -> Result<Option<Browsed>, StoreError>;

    /// Returns whether any queue has a committed message with this sequence number. All queues are
    /// checked at the same moment, so a message that is moving between two of them is found.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn has_message(&self, sequence: Sequence) -> Result<bool, StoreError>;

    /// Reads up to `length` bytes of a message body, starting at `offset`.
    ///
    /// If the message is in flight and its body turns out to be damaged, [`Store::take`] will not
    /// deliver it again.
    ///
    /// # Errors
    /// Returns [`StoreError::Gone`] if the message has been removed, or a read error.
    fn read_body(&self, body: &Body, offset: u64, length: u64) -> Result<Bytes, StoreError>;

    /// Returns the put time of the oldest ready message with at least the given priority.
    /// `trigger-max-wait` is measured from this time.
    fn oldest(&self, queue: &QueueName, priority: u8) -> Option<Timestamp>;

    /// Returns the put time of the oldest message in a queue's backlog.
    ///
    /// The backlog is every message except those that are in a unit of work or were deliberately
    /// postponed (put with a delay, or deferred by a handler).
    ///
    /// The search has to skip every older postponed message. It can therefore be slow, and the
    /// scheduler must not call it.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn oldest_in_backlog(&self, queue: &QueueName) -> Result<Option<Timestamp>, StoreError>;

    /// Looks up an idempotency key in a queue. Returns `None` if the key is unknown or has expired
    /// at `now`.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn key(
        &self,
        queue: &QueueName,
        key: &str,
        now: Timestamp,
    ) -> Result<Option<KnownKey>, StoreError>;

    /// Returns up to `max` of a queue's oldest messages, all read at the same moment. Messages in
    /// any state are included, even expired ones. The bodies total at most `max_bytes`, but the
    /// first message is returned whatever its size.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn earliest(
        &self,
        queue: &QueueName,
        max: usize,
        max_bytes: u64,
    ) -> Result<Vec<Browsed>, StoreError>;

    /// Returns up to `max` of a queue's idempotency keys that sort after `after`, in order. Some of
    /// them may have expired.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn keys(&self, queue: &QueueName, after: &str, max: usize) -> Result<Vec<UsedKey>, StoreError>;

    /// Returns the current value and revision of a plugin state key.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn state(&self, namespace: &str, key: &str) -> Result<Option<(Bytes, Revision)>, StoreError>;

    /// Returns up to `max` plugin state keys of a namespace that sort after `after`, in order.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn state_keys(
        &self,
        namespace: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<String>, StoreError>;

    /// Returns up to `max` stored task records with ids below `before`, newest first.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn tasks(&self, before: Option<u64>, max: usize) -> Result<Vec<(u64, Bytes)>, StoreError>;

    /// Returns a consistent snapshot of all durable data, for a backup. Returns `None` if the store
    /// is not durable.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn snapshot(&self) -> Result<Option<Box<dyn Snapshot>>, StoreError>;

    /// Returns the store's health and usage statistics.
    fn status(&self) -> StoreStatus;

    /// Describes the first corruption that the store has found, such as an unreadable row or a
    /// count that disagrees with an index. A local store keeps reporting damage after a restart,
    /// until it is repaired or verified to be intact.
    fn damage(&self) -> Option<String>;

    /// Returns how many of a queue's messages are known to be damaged. They still count towards the
    /// queue's depth.
    ///
    /// A damaged message is normally reported once by [`Store::take`], and then skipped. If a
    /// shared store can recover the message from its database, later messages wait for it instead.
    fn damaged_messages(&self, queue: &QueueName) -> u64;

    /// Returns whether a commit has been waiting for the disk for over a minute. A shared store
    /// returns `false`, because its owner loses the lease instead.
    fn is_stalled(&self) -> bool;

    /// Returns how long the current commit has been waiting for the disk, in whole seconds.
    fn commit_wait(&self) -> u64;

    /// Describes the latest failure if reads keep failing for a reason other than corruption, such
    /// as an I/O error. Unlike [`Store::damage`], the report ends once reads stop failing.
    fn failing_reads(&self) -> Option<String>;

    /// Closes the store after finishing all submitted commits. Later commits are refused.
    fn close(&self);
}

/// Receives notifications about changed queue counts and about the store stopping or resuming.
pub trait ChangeSink: Send + Sync + 'static {
    /// Reports that a queue's counts have changed by `delta`.
    ///
    /// The store may hold its lock during this call, so it must be quick and must not call the
    /// store. Concurrent changes may be reported in any order, which is harmless because deltas
    /// commute.
    fn changed(&self, queue: &QueueName, delta: &Counts);

    /// Reports that the store has stopped writing (`Some`) or has resumed (`None`).
    fn stopped(&self, why: Option<StopReason>);
}

/// A request to take messages from a queue.
#[derive(Clone, Debug)]
pub struct Take {
    /// The queue to take messages from.
    pub queue: QueueName,
    pub owner: OwnerId,
    pub select: Select,
    /// The maximum number of messages to take.
    pub max: usize,
    /// Whether to ignore priorities and deliver in arrival order (`delivery = "fifo"`).
    pub fifo: bool,
    /// Whether to skip messages that were in flight when the host crashed.
    pub skip_suspects: bool,
    /// The current time. Messages that have expired by then are skipped.
    pub now: Timestamp,
}

/// The criterion by which messages are selected from a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Select {
    /// The next messages in delivery order.
    Next,
    /// The next messages in delivery order, but only from message groups that have no message in
    /// flight. Messages without a group are also selected.
    ///
    /// Use this to distribute messages among several consumers. Unlike `Next`, it never returns a
    /// second message of a group that the caller is processing.
    NextOfIdleGroups,
    Id(MessageId),
    /// The next messages that have this correlation id.
    Correlation(String),
}

/// A message whose timer has fired, as returned by [`Store::claim_due`].
#[derive(Clone, Debug)]
pub struct Due {
    /// The queue that holds the message.
    pub queue: QueueName,
    pub message: Message,
    /// The kind of timer that has fired.
    pub what: DueWhat,
    /// Whether the message was leased. If it has also expired, `what` reports only the expiry.
    pub was_leased: bool,
}

/// The kind of timer that has fired for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DueWhat {
    /// The message's delay, retry wait or deferral has ended, so it can be delivered.
    Wait(Wait),
    Lease,
    /// The message has expired.
    Expiry,
}

/// A request to list a queue's messages without taking them.
#[derive(Clone, Debug)]
pub struct Browse {
    pub queue: QueueName,
    /// The cursor returned with the previous page, or `None` for the first page.
    pub cursor: Option<String>,
    /// The maximum number of messages in the page.
    pub max: usize,
    /// The current time. Messages that have expired by then are skipped.
    pub now: Timestamp,
    /// Whether to list only ready messages, which are the ones that a handler may see.
    pub ready_only: bool,
}

/// One page of a queue's messages, as returned by [`Store::browse`].
#[derive(Clone, Debug, Default)]
pub struct Page {
    pub messages: Vec<Browsed>,
    /// The number of messages that belong in this page, but are damaged and cannot be read.
    pub damaged: u64,
    /// The cursor for the next page, or `None` if this is the last page.
    pub next: Option<String>,
}

/// A message that was read without being taken, and its current state.
#[derive(Clone, Debug)]
pub struct Browsed {
    pub message: Message,
    /// The message's current state, which determines whether it can be delivered.
    pub state: MessageState,
}

/// The state of a committed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// The message can be delivered now.
    Ready,
    /// The message is in flight, in a task's uncommitted unit of work.
    InUnit,
    /// The message is leased to an external consumer until the given time.
    Leased(Timestamp),
    /// The message is delayed, deferred or awaiting a retry until the given time.
    Waiting(Wait, Timestamp),
    /// The message is blocked by another message of its group.
    GroupHeld,
    /// The message is parked: it stays in its queue but is not delivered.
    Parked,
}

/// The put that first used an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownKey {
    /// The id of the message that was first put with the key.
    pub id: MessageId,
    /// The digest of the message that was first put with the key, used to detect reuse for a
    /// different message.
    pub body_digest: Option<[u8; 32]>,
}

/// The definitions and queue counts that a store contained when it was opened.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The number that identifies this store. It is part of every message id that the store
    /// allocates.
    pub origin: u32,
    /// The kind, name and serialized value of every stored definition.
    pub records: Vec<(RecordKind, String, Bytes)>,
    /// The counts of every queue. Messages that were in flight at shutdown count as ready again.
    pub counts: Vec<(QueueName, Counts)>,
    /// Whether the previous run ended without [`Store::close`], for example in a crash.
    pub unclean: bool,
    /// The first sequence number that this run allocates. All recovered messages have lower ones.
    pub first_sequence: Sequence,
}

/// The health and usage statistics of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStatus {
    /// The reason why the store has stopped writing, or `None` if it is running normally.
    pub stopped: Option<StopReason>,
    /// The disk space that the store uses, in bytes.
    pub disk_used: u64,
    /// The free space on the store's disk in bytes, or `None` if the store has no disk.
    pub disk_free: Option<u64>,
    /// The number of commits since the store was opened.
    pub commits: u64,
    /// The number of syncs since the store was opened. Under load, many commits share one sync.
    pub syncs: u64,
    /// The total size of the non-persistent message bodies in memory, in bytes.
    pub volatile_bytes: u64,
    /// A histogram of sync durations.
    pub sync_times: Distribution,
}

/// The reason why a store has stopped writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The disk is full or nearly full. Puts are refused, and resume automatically once there is
    /// space.
    Full,
    /// A flush failed on corrupt data. Puts are refused until a flush succeeds.
    Damaged,
    /// A sync failed, so the contents of the disk are unknown until a restart reads them back.
    SyncFailed,
    /// A commit has been waiting for the disk for over a minute. The store still queues commits and
    /// never reports this reason itself. Callers derive it from [`Store::is_stalled`].
    Stalled,
    /// The store's directory was deleted, moved or replaced, so new commits would not survive a
    /// restart.
    Missing,
    /// This host failed to renew its ownership lease on a shared store in time, so it may no longer
    /// be the owner. Commits wait, and no new work should start, until a renewal succeeds or the
    /// host loses ownership.
    Unconfirmed,
    /// This host no longer owns the shared store.
    Moved,
    /// The store was closed.
    Closed,
}

impl StopReason {
    /// Returns whether the store refuses puts, but still lets messages be removed.
    #[must_use]
    pub const fn blocks_only_puts(self) -> bool {
        matches!(self, Self::Full | Self::Damaged)
    }
}
