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

/// Identifies the open unit of work that holds some taken messages. It acts as a fencing token: a
/// store refuses any unit that settles a message which its owner no longer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OwnerId(pub u64);

/// Revision of a state key: the commit number that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Revision(pub u64);

/// The changes that one commit applies atomically. An empty unit is valid.
#[derive(Clone, Debug, Default)]
pub struct Unit {
    /// The owner that holds the messages in `settles`. It may be `None` only if there are none.
    pub owner: Option<OwnerId>,
    /// The outcome for each message that the unit took.
    pub settles: Vec<Settle>,
    /// New messages.
    pub puts: Vec<Put>,
    /// The state keys that the unit read, with their revisions. The commit fails if any has
    /// changed.
    pub reads: Vec<StateRead>,
    /// State keys that the unit changes. The last write of a key wins.
    pub writes: Vec<StateWrite>,
    /// Changes to definitions and flags, which the store treats as opaque records.
    pub records: Vec<RecordChange>,
    /// A task record to store.
    pub task: Option<TaskRow>,
    /// The retention limits to apply to task records after this unit.
    pub keep_tasks: Option<KeepTasks>,
    /// Whether the unit fails if one of its idempotency keys is already used. This is set for
    /// handlers, which are given the new message's id before the commit. An application instead
    /// receives the id of the original put.
    pub key_taken_is_conflict: bool,
    /// Whether to refuse the unit if the store's write queue is full. This is set for applications,
    /// which can retry later. Refusing other callers would save no memory, because they keep the
    /// data.
    pub refuse_when_busy: bool,
    /// The chain of earlier, pipelined units. This unit is applied only if all of them were.
    pub chain: Option<Chain>,
    /// The delivery state and idempotency keys to import, if the unit belongs to a queue that is
    /// moving here from another store.
    pub adopted: Option<Box<Adopted>>,
}

impl Unit {
    /// Returns whether an earlier unit of the chain was refused, so that this one must be refused
    /// too.
    #[must_use]
    pub fn is_undone(&self) -> bool {
        self.chain.as_ref().is_some_and(Chain::is_cut)
    }
}

/// Links pipelined units of work, which are submitted before their predecessors are durable. A
/// store applies them in order, and after refusing one it refuses all later ones. Each unit carries
/// the chain, so the store needs no table of chains.
///
/// Clones refer to the same chain, and [`Chain::default`] creates a new one.
#[derive(Clone, Debug, Default)]
pub struct Chain(Arc<AtomicBool>);

impl Chain {
    /// Returns whether a unit of this chain has been refused.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Marks the chain as permanently broken, because a unit was refused or its result is unknown.
    pub fn cut(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// The settlement of one message that a unit of work took.
#[derive(Clone, Debug)]
pub struct Settle {
    /// The queue that the message was taken from.
    pub queue: QueueName,
    pub sequence: Sequence,
    /// The action to apply to the message.
    pub disposition: Disposition,
}

/// The action that a commit applies to a taken message. To return a message unchanged, use
/// `Store::release`, which writes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// Remove the message, because it has been processed.
    Remove,
    /// Return the message to its queue immediately, with updated attempt counts.
    Requeue(Attempts),
    /// Return the message to its queue after a wait.
    Later {
        /// When the message becomes available again.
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
        /// Whether the message was selected by id or correlation id. Such a lease does not count as
        /// an active consumer for the trigger.
        selective: bool,
        /// The updated attempt counts.
        attempts: Attempts,
    },
    /// Move the message to another queue, keeping its id.
    Move {
        /// The destination queue.
        to: QueueName,
        /// The dead-letter record to attach, or `None` for a redrive.
        record: Option<Box<DeadLetter>>,
        /// The updated attempt counts.
        attempts: Attempts,
    },
    /// Park the message, because no backout queue can accept it. It blocks its group.
    Park(Attempts),
}

/// Why a message waits for a point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wait {
    /// The message was put with a delay.
    Delay,
    /// The message is waiting for a retry after a failed attempt.
    Retry,
    /// Deferred by the handler.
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
    /// The dead-letter record, if the message is put directly as a dead letter, for example at the
    /// hop limit.
    pub dead_letter: Option<Box<DeadLetter>>,
    /// The idempotency key that makes a repeated put harmless.
    pub key: Option<IdempotencyKey>,
    /// The queue depth at which the unit is refused. `None` for the manager's own puts.
    pub max_depth: Option<u64>,
}

/// An idempotency key. A repeated put with the same key creates no second message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The key chosen by the sender. It is scoped to the queue.
    pub key: String,
    /// A digest of the queue, body and relevant header fields, to detect reuse for a different
    /// message. `None` skips that check, as for the keys of handlers' requests.
    pub body_digest: Option<[u8; 32]>,
    /// The time until which the store remembers the key.
    pub until: Timestamp,
}

/// An idempotency key, and the message that was put under it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedKey {
    pub key: IdempotencyKey,
    pub id: MessageId,
}

/// The data of a queue moving from another store that a plain put cannot carry: delivery state and
/// idempotency keys.
#[derive(Clone, Debug, Default)]
pub struct Adopted {
    /// The delivery state of each of the unit's puts, in the same order. It overrides the put's
    /// `due`.
    pub pasts: Vec<Past>,
    /// Idempotency keys to import. They replace equal keys, and are dropped if their queue is not
    /// defined.
    pub keys: Vec<(QueueName, UsedKey)>,
}

/// The delivery state that a moved message had in its previous store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Past {
    pub attempts: Attempts,
    pub waits: Option<(Wait, Timestamp)>,
    pub is_parked: bool,
}

/// A state key that the unit read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateRead {
    /// The name of the plugin that owns the state.
    pub namespace: String,
    pub key: String,
    /// The revision that was read, or `None` if the key was absent.
    pub revision: Option<Revision>,
}

/// A state key that the unit writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The name of the plugin that owns the state.
    pub namespace: String,
    pub key: String,
    /// The new value; `None` deletes.
    pub value: Option<Bytes>,
}

/// The kinds of definition record. The store treats all records as opaque, except that a queue
/// exists for as long as it has a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordKind {
    /// A queue's definition. Deleting the row deletes the queue; it must be empty.
    Queue,
    /// A queue's trigger state: whether it is on or who turned it off, and whether a depth trigger
    /// still needs a task.
    Control,
    /// A process definition.
    Process,
    /// A plugin's pinned digest and last good versions.
    Plugin,
    /// Host-wide flags (paused).
    Host,
}

/// One definition row to write or delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordChange {
    /// The kind of record.
    pub kind: RecordKind,
    /// The record's name, unique within its kind.
    pub name: String,
    /// The new row; `None` deletes.
    pub value: Option<Bytes>,
}

/// The retention limits for task records. One unit deletes at most [`KeepTasks::MAX_DROPPED`] of
/// the oldest records, and later units delete the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepTasks {
    /// The maximum total size in bytes. The newest record is always kept.
    pub bytes: u64,
    /// The lowest task id to keep. Records with lower ids are deleted.
    pub from: u64,
}

impl KeepTasks {
    /// The maximum number of task records that one unit deletes.
    pub const MAX_DROPPED: usize = 1_000;
}

/// A task record to store. [`KeepTasks`] limits how many are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskRow {
    /// The task id. Ids increase over time.
    pub id: u64,
    /// The record, encoded by the manager.
    pub value: Bytes,
}

/// The result of a successful commit, with one message id per put, in order. A duplicate put gets
/// the id of the original.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Number of the commit; also the revision of what it wrote.
    pub commit: u64,
    /// Ids of the puts, and whether each repeated an earlier one.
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
