//! A unit of work: the changes that one commit applies to a store atomically.
//!
//! The manager builds units for tasks, for external applications and for itself. A store applies
//! them in submission order. [`crate::backout`] decides what happens to a message after a failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::message::{Attempts, DeadLetter, Header, MessageId, Sequence};
use crate::names::QueueName;
use crate::time::Timestamp;

/// Identifies an open transaction (unit of work) as the owner of the messages that it has received.
///
/// The store refuses to commit a change to a message that the transaction no longer owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OwnerId(pub u64);

/// The revision of a key in a handler's key-value state. It is the number of the commit that last
/// wrote the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Revision(pub u64);

/// The changes that one commit applies atomically. An empty unit is valid.
#[derive(Clone, Debug, Default)]
pub struct Unit {
    /// The id under which this unit of work received its messages. Required if the unit removes,
    /// requeues or otherwise settles any message.
    pub owner: Option<OwnerId>,
    /// The action to apply to each message that was received in this transaction, such as removing
    /// or requeuing it.
    pub settles: Vec<Settle>,
    /// The messages to upgrade from non-persistent to persistent. The upgrade applies only to
    /// messages that this commit also moves to another queue.
    pub made_persistent: Vec<Sequence>,
    /// New messages.
    pub puts: Vec<Put>,
    /// The keys of the handler's key-value state that this unit of work read, with their revisions.
    /// The commit fails if any of them has changed since.
    pub reads: Vec<StateRead>,
    /// The changes to the handler's key-value state. If a key is written more than once, the last
    /// write wins.
    pub writes: Vec<StateWrite>,
    /// Changes to definitions and flags, which the store treats as opaque records.
    pub records: Vec<RecordChange>,
    /// A task record to store.
    pub task: Option<TaskRow>,
    /// The retention limits for the stored history of tasks. If set, the commit also deletes old
    /// task records that exceed the limits.
    pub keep_tasks: Option<KeepTasks>,
    /// Whether a duplicate idempotency key fails the commit. If `false`, the duplicate put succeeds
    /// and returns the original message's id.
    ///
    /// Handlers set this, because their puts have already returned a new message id by the time of
    /// the commit.
    pub key_taken_is_conflict: bool,
    /// Whether the store rejects this unit of work when its write queue is full.
    ///
    /// Client requests set this, to get back pressure. Internal writes do not, because rejecting
    /// them would free no memory.
    pub refuse_when_busy: bool,
    /// The pipeline that this unit of work belongs to, if it was submitted without waiting for
    /// earlier units. The store refuses this unit if an earlier unit in the pipeline failed.
    pub chain: Option<Chain>,
    /// Additional data to import when this commit moves a queue in from another store, such as
    /// attempt counts and used idempotency keys.
    pub adopted: Option<Box<Adopted>>,
}

impl Unit {
    /// Returns whether this unit of work must be rejected because it depends on an earlier commit
    /// that failed.
    #[must_use]
    pub fn is_undone(&self) -> bool {
        self.chain.as_ref().is_some_and(Chain::is_cut)
    }
}

/// Links a series of units of work that are each submitted before the previous one is durable.
///
/// A store applies the units in order. Once it has refused one, it refuses all later ones. The
/// refusal is recorded in a flag that the units share, so the store needs no state for the chain.
///
/// Clones refer to the same chain, and [`Chain::default`] creates a new one.
#[derive(Clone, Debug, Default)]
pub struct Chain(Arc<AtomicBool>);

impl Chain {
    /// Returns whether a unit of work in this pipeline has failed, so that all later units must be
    /// refused.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Marks this pipeline of units of work as failed, so that the store refuses all later units.
    /// Call this when a unit is refused or its result is unknown.
    pub fn cut(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// An instruction to remove, requeue or otherwise settle one received message when a transaction
/// commits.
#[derive(Clone, Debug)]
pub struct Settle {
    /// The queue that the message was taken from.
    pub queue: QueueName,
    pub sequence: Sequence,
    /// The action to apply to the message.
    pub disposition: Disposition,
}

/// The action that a commit applies to a received message.
///
/// To put a message back on its queue unchanged, use `Store::release` instead, which writes
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// Remove the message, because it has been processed.
    Remove,
    /// Return the message to its queue immediately, with updated attempt counts.
    Requeue(Attempts),
    /// Return the message to its queue after a wait.
    Later {
        /// The time at which the postponed message can be delivered again.
        until: Timestamp,
        /// The reason for the wait.
        wait: Wait,
        /// The updated attempt counts.
        attempts: Attempts,
    },
    /// Lease the message to an external consumer. The lease survives a restart.
    Lease {
        /// When the lease ends.
        until: Timestamp,
        /// The token with which the consumer acknowledges or returns the message.
        token: LeaseToken,
        /// Whether the consumer fetched this message by id or correlation id.
        ///
        /// Such a consumer does not drain the queue, so the queue still starts tasks for its other
        /// messages.
        selective: bool,
        /// The updated attempt counts.
        attempts: Attempts,
    },
    /// Move the message to another queue, keeping its id.
    Move {
        /// The destination queue.
        to: QueueName,
        /// The dead-letter record to attach to the moved message. `None` removes any existing
        /// record, as when a dead letter is sent back for reprocessing.
        record: Option<Box<DeadLetter>>,
        /// The updated attempt counts.
        attempts: Attempts,
    },
    /// Keep the message on its queue without delivering it, because no backout queue can accept it.
    /// Later messages of its group are blocked meanwhile.
    Park(Attempts),
}

/// Why a message is not available until a later time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wait {
    /// The message was put with a delay.
    Delay,
    /// The message is waiting for a retry after a failed attempt.
    Retry,
    /// The handler deferred the message.
    Defer,
}

/// The token with which a consumer settles a leased message. It is random and unique per lease, so
/// it cannot be guessed or reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LeaseToken(pub u128);

/// A new message.
#[derive(Clone, Debug)]
pub struct Put {
    pub queue: QueueName,
    /// The message's header. Its id comes from `Store::next_id`.
    pub header: Header,
    pub body: Bytes,
    /// The earliest time at which the message may be delivered.
    pub due: Option<Timestamp>,
    /// The dead-letter record, if the new message is a dead letter from the start. For example, the
    /// chain of handlers that produced the message may have reached the hop limit.
    pub dead_letter: Option<Box<DeadLetter>>,
    /// The idempotency key that makes a repeated put harmless.
    pub key: Option<IdempotencyKey>,
    /// The depth limit to enforce. If the queue already holds this many messages, the whole unit of
    /// work is refused. It is `None` for the queue manager's own puts, which are not limited.
    pub max_depth: Option<u64>,
}

/// The delay and idempotency key of a put that was diverted to the dead-letter queue instead of its
/// destination. A redrive applies them later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingPut {
    /// The earliest time at which the message may be delivered.
    pub due: Option<Timestamp>,
    /// The idempotency key that the sender supplied. It is not registered on the destination queue
    /// until the message is redriven.
    pub key: Option<IdempotencyKey>,
}

impl PendingPut {
    /// Moves the delay and the idempotency key out of `put` and returns them. Returns `None` if
    /// `put` has neither.
    #[must_use]
    pub fn take_from(put: &mut Put) -> Option<Box<Self>> {
        let (due, key) = (put.due.take(), put.key.take());
        (due.is_some() || key.is_some()).then(|| Box::new(Self { due, key }))
    }
}

/// An idempotency key. A repeated put with the same key creates no second message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The key chosen by the sender. It is scoped to the queue.
    pub key: String,
    /// A digest of the put's queue, body and relevant header fields, used to detect that the key is
    /// being reused for a different message.
    ///
    /// `None` disables the check. Requests sent by handlers have no digest.
    pub body_digest: Option<[u8; 32]>,
    /// The time until which the store remembers the key.
    pub until: Timestamp,
}

/// The suffix that marks a message digest as belonging to a non-persistent put.
///
/// The digest is stored with the put's idempotency key. The suffix lets the store reject a later
/// persistent put that reuses the key.
const NON_PERSISTENT_MARK: &[u8; 8] = b"volatile";

/// The offset of the [`NON_PERSISTENT_MARK`] suffix within a 32-byte message digest.
const MARK_START: usize = 32 - NON_PERSISTENT_MARK.len();

/// The digest that a repair stores with an idempotency key whose message may have been lost.
///
/// No message has this digest, so a put that reuses the key is refused instead of deduplicated.
pub const DOUBTFUL_DIGEST: [u8; 32] = *b"a repair may have lost this put.";

impl IdempotencyKey {
    /// Marks this key as belonging to a non-persistent message. A later persistent put with the
    /// same key is then rejected instead of deduplicated.
    pub fn mark_non_persistent(&mut self) {
        if let Some(digest) = &mut self.body_digest {
            digest[MARK_START..].copy_from_slice(NON_PERSISTENT_MARK);
        }
    }

    /// Returns whether this put conflicts with an earlier put that used the same idempotency key.
    ///
    /// The puts conflict if their contents differ. A persistent put also conflicts with an earlier
    /// one that was non-persistent.
    ///
    /// `first` is the digest stored by the earlier put. Returns `false` if either put has no
    /// digest.
    #[must_use]
    pub fn conflicts_with(&self, first: Option<[u8; 32]>, is_persistent: bool) -> bool {
        let Some((first, own)) = first.zip(self.body_digest) else {
            return false;
        };
        match [first, own].map(|it| it.ends_with(NON_PERSISTENT_MARK)) {
            [false, false] => first != own,
            [true, false] if is_persistent => true,
            _ => first[..MARK_START] != own[..MARK_START],
        }
    }
}

/// An idempotency key, and the message that was put under it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedKey {
    pub key: IdempotencyKey,
    pub id: MessageId,
    /// Whether the key survives a restart. The key of a non-persistent message must not, or it
    /// would discard the resend of that message.
    pub is_durable: bool,
}

/// The attempt counts, delays and idempotency keys to import when a queue is migrated to this
/// store.
///
/// The queue's messages are imported separately, as ordinary puts.
#[derive(Clone, Debug, Default)]
pub struct Adopted {
    /// The delivery state of each imported message, such as its attempt counts and delay. There is
    /// one entry per put in the commit, in the same order.
    ///
    /// The delay given here overrides the put's `due` time.
    pub pasts: Vec<Past>,
    /// The idempotency keys to import. Each replaces any existing entry for the same key. Keys of
    /// undefined queues are ignored.
    pub keys: Vec<(QueueName, UsedKey)>,
}

/// The delivery state that a moved message had in its previous store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Past {
    pub attempts: Attempts,
    pub waits: Option<(Wait, Timestamp)>,
    pub is_parked: bool,
}

/// A key of a handler's key-value state that a unit of work has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateRead {
    /// The name of the plugin that owns the state.
    pub namespace: String,
    pub key: String,
    /// The revision that was read, or `None` if the key was absent.
    pub revision: Option<Revision>,
}

/// A change that a unit of work makes to one key of a handler's key-value state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The name of the plugin that owns the state.
    pub namespace: String,
    pub key: String,
    /// The new value; `None` deletes.
    pub value: Option<Bytes>,
}

/// The kinds of configuration record that the store holds.
///
/// The store never interprets a record's contents. However, writing or deleting a `Queue` record
/// also creates or deletes the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordKind {
    /// A queue's definition. Deleting this record deletes the queue, which must be empty.
    Queue,
    /// The persistent state of a queue's trigger, such as whether it is turned on and whether a
    /// task is waiting to start.
    Control,
    /// A process definition.
    Process,
    /// A plugin's rollback state: the version that it is pinned to, and its most recent working
    /// versions.
    Plugin,
    /// Host-wide flags, such as whether the host is paused.
    Host,
}

/// The name prefix for database definitions, which are stored among the host-wide
/// ([`RecordKind::Host`]) records.
pub const DATABASE_ROW: &str = "database/";

/// A change that writes or deletes one definition record in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordChange {
    /// The kind of record.
    pub kind: RecordKind,
    /// The record's name, unique within its kind.
    pub name: String,
    /// The record's new contents, or `None` to delete the record.
    pub value: Option<Bytes>,
}

/// The retention limits for task records. One commit deletes at most [`KeepTasks::MAX_DROPPED`] of
/// the oldest records, and later commits delete the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepTasks {
    /// The maximum total size in bytes. The newest record is always kept.
    pub bytes: u64,
    /// The lowest task id to keep. Records with lower ids are deleted.
    pub from: u64,
}

impl KeepTasks {
    /// The maximum number of task records that one commit deletes.
    pub const MAX_DROPPED: usize = 1_000;
}

/// A task record to store. [`KeepTasks`] limits how many are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskRow {
    /// The task id. Ids increase over time.
    pub id: u64,
    /// The task's history entry, serialized by the queue manager.
    pub value: Bytes,
}

/// The result of a successful commit, with one message id per put, in order. A duplicate put gets
/// the id of the original.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The commit's sequence number. It is also the new revision of every state key that the commit
    /// wrote.
    pub commit: u64,
    /// The result of each put: its message id, and whether it was a duplicate.
    pub puts: Vec<PutAnswer>,
}

/// The result of one put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PutAnswer {
    /// The message's id.
    pub id: MessageId,
    /// Whether this put was a duplicate of an earlier put with the same idempotency key.
    pub repeated: bool,
}
