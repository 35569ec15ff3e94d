//! The seam between the queue manager and the disk: units of work in, messages and counts out.
//!
//! A store knows no policy: not when to trigger, not how often to retry. It applies a [`Unit`]
//! atomically or not at all, keeps who has taken what, and tells a [`ChangeSink`] how each queue's
//! [`Counts`] changed. Two stores stand behind the trait today: [`memory`] (the model, and the
//! volatile store) and [`embedded`] (a log). The contract that both must meet is the test suite in
//! `tests/contract`.
//!
//! Refuses to do: answer the console's questions. Listing and paging of queues go through the
//! manager's snapshots.

#![forbid(unsafe_code)]

mod adaptive;
pub mod backup;
pub mod clock;
pub mod cluster;
mod commit;
pub mod count;
pub mod disk;
pub mod embedded;
mod error;
mod fail_point;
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
pub use error::{CommitError, StoreError};
use histogram::Distribution;

/// A durable (or volatile) home of messages, state, definitions and task records.
///
/// Calls may come from any thread. `take`, `release` and `claim_due` act at once in memory and
/// never wait for the disk beyond reading; `commit` answers when the unit is durable. Commits are
/// applied in the order of submission. After a change to a queue's counts has been made visible,
/// and before the call or commit that made it answers, the sink has been told.
///
/// No method has a default: an engine answers each, and a store in front of another implements
/// [`wrapper::Wrapper`].
pub trait Store: Send + Sync + 'static {
    /// Names whom to tell about changes. Called once, before anything else but `recovered`.
    fn attach(&self, sink: Arc<dyn ChangeSink>);

    /// What stood in the store when it was opened.
    fn recovered(&self) -> Recovered;

    /// The same, for whoever takes it over: the store may keep nothing of it but its own number and
    /// how the last end was. There may be very many queues.
    fn take_recovered(&self) -> Recovered;

    /// The id of the next message. Never the same twice, over restarts too.
    fn next_id(&self) -> MessageId;

    /// Takes up to `max` messages for `take.owner`, in order: by priority, then arrival (or arrival
    /// alone), at most one member of a group. They leave `ready` for `in_unit`, and their
    /// groups' other members become `group_held`. Expired messages and, where asked, suspects
    /// are passed over. Also a store that has stopped writing answers.
    ///
    /// # Errors
    /// [`StoreError::UnknownQueue`], or a failed read.
    fn take(&self, take: &Take) -> Result<Vec<Message>, StoreError>;

    /// As [`Store::take`], and behind what can be taken also messages that were put and are not yet
    /// durable, for a task whose units follow them: it commits what it does as units of `chain`,
    /// which are durable only after those messages, or together with them. When the put of one is
    /// refused the chain is cut. Only messages without a key, group, delay, end of life or
    /// correlation id are taken uncommitted, and none that stands behind one of the others.
    ///
    /// # Errors
    /// As [`Store::take`].
    fn take_uncommitted(&self, take: &Take, chain: &Chain) -> Result<Vec<Message>, StoreError>;

    /// Whether `owner` holds a message that is not yet durable. Once a unit of its chain is
    /// answered that was submitted afterwards and settles nothing, it is, or the chain is cut.
    fn has_uncommitted(&self, owner: OwnerId) -> bool;

    /// Whether an owner holds a suspect: a message that was in flight at an unclean end. Meanwhile
    /// a take ends before any other suspect.
    fn has_suspect_in_flight(&self) -> bool;

    /// The suspects in flight stop counting, so that one more may be taken beside them.
    fn mark_suspects_overdue(&self);

    /// Gives taken messages back as they were, where they were. Nothing is written. Those that
    /// `owner` does not hold are passed over, so a second release is harmless.
    fn release(&self, owner: OwnerId, messages: &[(QueueName, Sequence)]);

    /// Applies a unit, all or nothing, durably. The messages of a refused unit stay with their
    /// owner. Once a unit of a chain was refused, so is every later one of that chain. Never waits:
    /// what is submitted faster than it is written waits in memory, and a unit that says so is
    /// refused with [`CommitError::Busy`] when that is too much.
    fn commit(&self, unit: Unit) -> Commit;

    /// True when it pays to fetch messages ahead of their calls, and to submit the next unit of a
    /// chain before this one is answered: commits are answered in order.
    fn pipelines(&self) -> bool;

    /// Finds up to `max` messages whose time has come at `now`, and takes them for `owner`: delays,
    /// retries and deferrals that are over, leases that ended, messages that expired (whatever
    /// their state, unless taken by another). They count as `in_unit` from now on; the caller
    /// settles them by a commit.
    ///
    /// # Errors
    /// A failed read.
    fn claim_due(&self, owner: OwnerId, now: Timestamp, max: usize)
    -> Result<Vec<Due>, StoreError>;

    /// When the next message will be due or expire; a time already past when some are now. `None`
    /// when none wait.
    fn next_due(&self) -> Option<Timestamp>;

    /// Takes one leased message for `owner` by its token, whether or not its time is over.
    ///
    /// # Errors
    /// [`StoreError::UnknownLease`] when it was settled, taken back or never given.
    fn take_leased(
        &self,
        owner: OwnerId,
        token: LeaseToken,
    ) -> Result<(QueueName, Message), StoreError>;

    /// Takes one message for `owner` by its id whatever its state (ready, waiting, leased, parked),
    /// unless another unit holds it. `None` when it is not in that queue or is held.
    ///
    /// # Errors
    /// A failed read.
    fn take_any(
        &self,
        owner: OwnerId,
        queue: &QueueName,
        id: MessageId,
    ) -> Result<Option<Message>, StoreError>;

    /// Looks at committed messages by priority and arrival, whatever their groups: ready ones
    /// first, then the others by state.
    ///
    /// # Errors
    /// [`StoreError::UnknownQueue`], [`StoreError::BadCursor`], or a failed read.
    fn browse(&self, browse: &Browse) -> Result<Page, StoreError>;

    /// Looks at one committed message.
    ///
    /// # Errors
    /// A failed read.
    fn find(&self, queue: &QueueName, id: MessageId) -> Result<Option<Browsed>, StoreError>;

    /// Reads `length` bytes of a body from `offset`; less at its end, none past it.
    ///
    /// # Errors
    /// [`StoreError::Gone`] when the message was settled meanwhile, or a failed read.
    fn read_body(&self, body: &Body, offset: u64, length: u64) -> Result<Bytes, StoreError>;

    /// When the oldest ready message of at least `priority` was put. What `trigger-max-wait`
    /// measures.
    fn oldest(&self, queue: &QueueName, priority: u8) -> Option<Timestamp>;

    /// What an idempotency key stands for in a queue, if it is still remembered at `now`.
    ///
    /// # Errors
    /// A failed read.
    fn key(
        &self,
        queue: &QueueName,
        key: &str,
        now: Timestamp,
    ) -> Result<Option<KnownKey>, StoreError>;

    /// The first `max` messages by arrival at one moment, whatever their state, expired or not.
    /// Their bodies have at most `max_bytes` together; a larger one comes alone.
    ///
    /// # Errors
    /// A failed read.
    fn earliest(
        &self,
        queue: &QueueName,
        max: usize,
        max_bytes: u64,
    ) -> Result<Vec<Browsed>, StoreError>;

    /// Up to `max` idempotency keys of a queue after `after`, in order. Some may have ended.
    ///
    /// # Errors
    /// A failed read.
    fn keys(&self, queue: &QueueName, after: &str, max: usize) -> Result<Vec<UsedKey>, StoreError>;

    /// The present value of a state key.
    ///
    /// # Errors
    /// A failed read.
    fn state(&self, namespace: &str, key: &str) -> Result<Option<(Bytes, Revision)>, StoreError>;

    /// Up to `max` state keys of a namespace after `after`, in order.
    ///
    /// # Errors
    /// A failed read.
    fn state_keys(
        &self,
        namespace: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<String>, StoreError>;

    /// Up to `max` kept task records, newest first, with ids below `before`.
    ///
    /// # Errors
    /// A failed read.
    fn tasks(&self, before: Option<u64>, max: usize) -> Result<Vec<(u64, Bytes)>, StoreError>;

    /// Everything durable as it is now, for a backup; `None` from a store that keeps nothing.
    ///
    /// # Errors
    /// A failed read.
    fn snapshot(&self) -> Result<Option<Box<dyn Snapshot>>, StoreError>;

    /// Health, in numbers.
    fn status(&self) -> StoreStatus;

    /// The first damage that was met: an unreadable row, or a count that no index bears out.
    fn damage(&self) -> Option<String>;

    /// Ends the store: waits for submitted commits, writes cursors, closes files. Later commits are
    /// refused.
    fn close(&self);
}

/// Who is told how queues changed.
pub trait ChangeSink: Send + Sync + 'static {
    /// `queue`'s counts changed by `delta`. May be called with the store's lock held: must be quick
    /// and must not call the store. Of changes at the same time the later may be told first:
    /// differences commute.
    fn changed(&self, queue: &QueueName, delta: &Counts);

    /// The store can no longer write (`Some(why)`), or can again (`None`).
    fn stopped(&self, why: Option<StopReason>);
}

/// What to take.
#[derive(Clone, Debug)]
pub struct Take {
    /// From which queue.
    pub queue: QueueName,
    pub owner: OwnerId,
    pub select: Select,
    /// At most so many.
    pub max: usize,
    /// Arrival order alone, whatever the priorities (`delivery = "fifo"`).
    pub fifo: bool,
    /// Pass over suspects: messages that were in flight at an unclean end of the host.
    pub skip_suspects: bool,
    /// What has expired by now is passed over.
    pub now: Timestamp,
}

/// Which messages a take wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Select {
    /// The next ones.
    Next,
    Id(MessageId),
    /// The next ones with this correlation id.
    Correlation(String),
}

/// A message whose time has come, taken for the caller of `claim_due`.
#[derive(Clone, Debug)]
pub struct Due {
    /// Where it is.
    pub queue: QueueName,
    pub message: Message,
    /// What is over.
    pub what: DueWhat,
}

/// What came due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DueWhat {
    /// Its wait; it may be taken now.
    Wait(Wait),
    Lease,
    /// Its life.
    Expiry,
}

/// What to browse.
#[derive(Clone, Debug)]
pub struct Browse {
    pub queue: QueueName,
    /// Where the last page ended.
    pub cursor: Option<String>,
    /// At most so many.
    pub max: usize,
    /// What has expired by now is passed over.
    pub now: Timestamp,
    /// Only ready messages (what a handler may see), not those that wait.
    pub ready_only: bool,
}

/// One page of a browse.
#[derive(Clone, Debug, Default)]
pub struct Page {
    pub messages: Vec<Browsed>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<String>,
}

/// A message looked at, not taken.
#[derive(Clone, Debug)]
pub struct Browsed {
    pub message: Message,
    /// Why it can or cannot be taken now.
    pub state: MessageState,
}

/// The state of a committed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// May be taken.
    Ready,
    /// In a task's open unit.
    InUnit,
    /// Leased until then.
    Leased(Timestamp),
    /// Waiting until then.
    Waiting(Wait, Timestamp),
    /// Waiting for another member of its group.
    GroupHeld,
    /// Set aside.
    Parked,
}

/// What an idempotency key stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownKey {
    /// The first put's id.
    pub id: MessageId,
    /// The first put's digest.
    pub body_digest: Option<[u8; 32]>,
}

/// What stood in the store when it was opened.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The store's own number, in every message id it makes.
    pub origin: u32,
    /// Every definition row.
    pub records: Vec<(RecordKind, String, Bytes)>,
    /// Every queue's counts. Messages that were taken at the end are ready again.
    pub counts: Vec<(QueueName, Counts)>,
    /// True when the last end was not by [`Store::close`].
    pub unclean: bool,
}

/// Health, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStatus {
    /// Why it does not write, when it does not.
    pub stopped: Option<StopReason>,
    /// Bytes on disk.
    pub disk_used: u64,
    /// Bytes free on that disk; `None` when there is no disk.
    pub disk_free: Option<u64>,
    /// Commits so far.
    pub commits: u64,
    /// Syncs so far; less than commits under load, by group commit.
    pub syncs: u64,
    /// Bytes of non-persistent bodies in memory.
    pub volatile_bytes: u64,
    /// How long syncs took.
    pub sync_times: Distribution,
}

/// Why a store does not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The disk is full, or nearly: puts are refused, and it opens again by itself when there is
    /// room.
    Full,
    /// A sync failed: what is on disk is unknown until a restart has read it back.
    SyncFailed,
    /// The store's directory was deleted, moved or replaced, so a restart would not find a commit.
    Missing,
    /// The owner of a shared store has not renewed its lease in time. Commits wait, and nothing new
    /// should begin; it ends by itself.
    Unconfirmed,
    /// This host does not own the shared store any more.
    Moved,
    /// The store was closed.
    Closed,
}
