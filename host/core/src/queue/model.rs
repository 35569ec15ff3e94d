//! The reference model of a store, as a pure data structure. Tests compare every store with it, and
//! the memory store is this model behind a lock. It applies [`crate::unit_of_work`] values and
//! reports [`super::Counts`]. It has no trigger or retry policy, and takes the time as an argument.
//!
//! # Rules that every store follows
//!
//! **Time.** Deadlines are inclusive: a message with `expires <= now` has expired, and a wait,
//! lease or idempotency key with `until <= now` has ended. A commit has no `now`, so a key is
//! checked at the `put_time` of its put. An expired or due message keeps its state in the counts
//! until it is claimed.
//!
//! **Order.** Messages are ordered by descending priority and then sequence, or by sequence alone.
//! Commit order does not matter: a put with an early id that commits late still sorts early. A move
//! keeps the sequence.
//!
//! **Groups.** A group's members are its committed messages in one queue, in sequence order. A
//! member is *free*, *in flight* (taken, claimed or leased) or *set back* (waiting or parked).
//! - While any member is in flight, all free members are `group_held`.
//! - A free member after one that is set back is `group_held`. Earlier members are not, so a
//!   delayed message does not delay its predecessors.
//! - All other free members are `ready` at their own priorities, but only the group's first member
//!   can be taken, at its own position in the queue. Within a group, arrival order therefore beats
//!   priority, and a later high-priority member does not move the group forward.
//! - If one owner holds all in-flight members, only that owner may take the first free member,
//!   unless it follows one that is set back. One take returns at most one member.
//! - If a take skips the first member (expired or suspect), the group waits until that member is
//!   claimed or taken.
//! - Claims, `take_leased` and `take_any` ignore groups. The messages they return are in flight as
//!   usual.
//!
//! **Suspects.** A suspect is a message that was in flight during a crash. While an owner holds
//! one, `take` returns no other suspect and nothing after another suspect, so a crash does not
//! change the order. With `skip_suspects` it skips them all. Other calls ignore this rule.
//!
//! **Due messages.** A message that no owner holds is due at the earlier of its expiry and the end
//! of its wait. A leased message is due only when the lease ends. A claim reports `Expiry` if the
//! message has expired, and otherwise what ended. A released message is due again.
//!
//! **Commits.** A unit is checked completely before any of it is applied, in this order: ownership,
//! state revisions, queues, keys, depths, free space.
//! - The queue of each put and move must already exist or be defined by the unit. A queue can be
//!   deleted only if it was empty before the unit, and its keys are deleted with it. Deleting a
//!   missing queue does nothing.
//! - `max_depth` is compared with the depth before the unit plus the unit's earlier puts. The
//!   unit's settlements and moves are not counted.
//! - A duplicate put stores nothing and needs no space. Within one unit, it gets the id of the
//!   unit's first put with that key. Digests are compared only if both are present. If the unit
//!   treats a used key as a conflict, the digest is ignored.
//! - A delay that has already ended at the put time (`due <= put_time`) is ignored.
//! - Every commit gets the next commit number, even an empty one.

mod adoption;
mod browsing;
mod contents;
mod due;
mod entry;
mod group;
mod laid_out;
mod order;
mod taking;
mod unit;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use bytes::Bytes;

use self::contents::Contents;
use self::entry::{Location, MessageEntry};
use super::Counts;
use crate::message::{Body, Message, MessageId, Sequence};
use crate::names::QueueName;
use crate::quick_hash::QuickMap;
use crate::time::Timestamp;
use crate::unit_of_work::{LeaseToken, OwnerId, RecordKind, Revision, Wait};

pub use self::browsing::{BrowseCursor, ModelPage};
pub use self::laid_out::LaidOut;
pub use super::checks::{KnownKey, RefusedUnit};

/// The hard limit on the total size of task records, in bytes. It applies even if no retention
/// limit is configured.
pub const TASK_ROWS_MAX_BYTES: u64 = 1024 * 1024 * 1024;

/// The maximum number of expired idempotency keys that one cleanup pass removes. It keeps
/// [`Model::claim_due`], which runs the cleanup, from taking too long.
const KEYS_FORGOTTEN_PER_CLAIM: usize = 1024;

/// The complete contents of a store, in memory.
#[derive(Clone, Debug)]
pub struct Model {
    origin: u32,
    next: u64,
    commit: u64,
    max_bytes: u64,
    bytes: u64,
    queues: QuickMap<QueueName, Contents>,
    due: BTreeMap<(Timestamp, Sequence), QueueName>,
    leases: HashMap<LeaseToken, (QueueName, Sequence)>,
    key_ends: BTreeSet<(Timestamp, QueueName, String)>,
    states: BTreeMap<String, BTreeMap<String, (Bytes, Revision)>>,
    records: BTreeMap<(RecordKind, String), Bytes>,
    tasks: BTreeMap<u64, Bytes>,
    task_bytes: u64,
    suspects_in_flight: usize,
    /// The number of post-crash redeliveries that are still in flight but have timed out.
    ///
    /// After a crash, interrupted messages are redelivered one at a time. A redelivery that has
    /// timed out no longer blocks the next one.
    suspects_overdue: usize,
    /// The queues whose message counts may have changed since the last call to `drain_changes`.
    touched: Vec<QueueName>,
}

/// Selects which messages to take from a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection<'a> {
    /// The next messages in delivery order.
    Next,
    /// The next messages in delivery order, but skipping any message group that the requester is
    /// already processing.
    NextOfIdleGroups,
    Id(MessageId),
    /// The next messages with this correlation id.
    Correlation(&'a str),
}

/// The parameters of a request to take messages.
#[derive(Clone, Copy, Debug)]
pub struct Want<'a> {
    /// The queue to take from.
    pub queue: &'a QueueName,
    pub owner: OwnerId,
    pub selection: Selection<'a>,
    /// The maximum number of messages.
    pub max: usize,
    /// Whether to ignore priorities and use arrival order.
    pub fifo: bool,
    /// Whether to skip messages that were being processed when the host crashed.
    ///
    /// Those messages are redelivered one at a time. Skipping them lets the caller take other
    /// messages instead of waiting for its turn.
    pub skip_suspects: bool,
    /// The current time.
    pub now: Timestamp,
}

/// The state of a committed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Available for delivery.
    Ready,
    /// Held by an open unit of work.
    InUnit,
    /// Leased to a consumer until this time.
    Leased(Timestamp),
    /// Delayed, deferred or awaiting a retry until this time.
    Waiting(Wait, Timestamp),
    /// The message is blocked by another message of its group.
    GroupHeld,
    /// The message failed and no backout queue could accept it, so it stays on its queue without
    /// being delivered.
    Parked,
}

/// Which of a message's deadlines has passed: the end of its delay, the end of its lease, or its
/// expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Over {
    Wait(Wait),
    Lease,
    /// The message has expired.
    Expiry,
    /// The lease of a message has ended, and the message has expired.
    LeaseAndExpiry,
}

/// A message returned by [`Model::claim_due`], as `(queue, message, reason)`. The reason says
/// whether the message's delay, lease or time to live has ended.
pub type Claimed = (QueueName, Message, Over);

impl Model {
    /// Creates an empty store. `origin` is part of every message id, and `max_bytes` limits the
    /// total size of all bodies.
    #[must_use]
    pub fn new(origin: u32, max_bytes: u64) -> Self {
        Self {
            origin,
            next: 1,
            commit: 0,
            max_bytes,
            bytes: 0,
            queues: QuickMap::default(),
            due: BTreeMap::new(),
            leases: HashMap::new(),
            key_ends: BTreeSet::new(),
            states: BTreeMap::new(),
            records: BTreeMap::new(),
            tasks: BTreeMap::new(),
            task_bytes: 0,
            suspects_in_flight: 0,
            suspects_overdue: 0,
            touched: Vec::new(),
        }
    }

    /// Allocates the next message id.
    pub fn next_id(&mut self) -> MessageId {
        let sequence = Sequence(self.next);
        self.next += 1;
        MessageId {
            origin: self.origin,
            sequence,
        }
    }

    /// Returns whether a lease with this token exists. A lease continues to exist while an
    /// uncommitted unit of work, such as an acknowledgement, holds its message.
    #[must_use]
    pub fn has_lease(&self, token: LeaseToken) -> bool {
        self.leases.contains_key(&token)
    }

    /// Returns a message and its state.
    #[must_use]
    pub fn find(&self, queue: &QueueName, id: MessageId) -> Option<(&Message, State)> {
        let contents = self.queues.get(queue)?;
        let entry = contents.find(id)?;
        Some((&entry.message, contents.state(entry)))
    }

    /// Returns the body of a stored message. It searches every queue.
    #[must_use]
    pub fn body(&self, sequence: Sequence) -> Option<&Bytes> {
        let entry = self
            .queues
            .values()
            .find_map(|contents| contents.get(sequence))?;
        match &entry.message.body {
            Body::Whole(bytes) => Some(bytes),
            Body::Stored { .. } => unreachable!("the in-memory store always holds complete bodies"),
        }
    }

    /// Returns the put time of the oldest ready message whose priority is at least `priority`.
    ///
    /// Messages of equal priority are compared by sequence number, so the result is approximate if
    /// their put times are out of order.
    #[must_use]
    pub fn oldest(&self, queue: &QueueName, priority: u8) -> Option<Timestamp> {
        self.queues.get(queue)?.oldest(priority)
    }

    /// Returns the first put that used an idempotency key, unless the key has expired by `now`.
    #[must_use]
    pub fn key(&self, queue: &QueueName, key: &str, now: Timestamp) -> Option<KnownKey> {
        self.queues
            .get(queue)?
            .keys
            .get(key)
            .filter(|known| now < known.until)
            .map(|k| k.stands_for)
    }

    /// Returns the current value and revision of a state key.
    #[must_use]
    pub fn state(&self, namespace: &str, key: &str) -> Option<&(Bytes, Revision)> {
        self.states.get(namespace)?.get(key)
    }

    /// Returns up to `max` keys of a namespace that sort after `after`, in order.
    pub fn state_keys<'a>(
        &'a self,
        namespace: &str,
        after: Option<&str>,
        max: usize,
    ) -> impl Iterator<Item = &'a str> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.states.get(namespace).into_iter();
        rows.flat_map(move |rows| rows.range::<str, _>((start, Bound::Unbounded)))
            .take(max)
            .map(|(key, _)| key.as_str())
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// Returns up to `max` task records with ids below `before`, newest first.
    pub fn tasks(&self, before: Option<u64>, max: usize) -> impl Iterator<Item = (u64, &Bytes)> {
        let end = before.map_or(Bound::Unbounded, Bound::Excluded);
        self.tasks
            .range((Bound::Unbounded, end))
            .rev()
            .take(max)
            .map(|(id, row)| (*id, row))
    }

    /// Iterates over the stored configuration records, such as queue and process definitions.
    /// Yields each record's kind, name and serialized value.
    pub fn records(&self) -> impl Iterator<Item = (RecordKind, &str, &Bytes)> {
        self.records
            .iter()
            .map(|((kind, name), row)| (*kind, name.as_str(), row))
    }

    /// Iterates over all queue names, in no particular order.
    pub fn queues(&self) -> impl Iterator<Item = &QueueName> {
        self.queues.keys()
    }

    /// Returns a queue's message counts, or `None` if the queue does not exist.
    #[must_use]
    pub fn counts(&self, queue: &QueueName) -> Option<Counts> {
        self.queues.get(queue).map(|contents| contents.counts)
    }

    /// Recomputes a queue's counts from its messages, to verify them. It takes time quadratic in
    /// the size of a group.
    #[must_use]
    pub fn recount(&self, queue: &QueueName) -> Option<Counts> {
        self.queues.get(queue).map(Contents::recount)
    }

    /// Returns the total size of all bodies, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of commits so far.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.commit
    }

    /// Returns how each queue's message counts have changed since the last call. Queues whose
    /// counts have not changed are omitted.
    pub fn drain_changes(&mut self) -> Vec<(QueueName, Counts)> {
        let mut changes = Vec::new();
        self.drain_changes_into(&mut changes);
        changes
    }

    /// Like [`Self::drain_changes`], but appends to `changes` to reuse its allocation.
    pub fn drain_changes_into(&mut self, changes: &mut Vec<(QueueName, Counts)>) {
        for queue in self.touched.drain(..) {
            // A queue is deleted only when empty, so its last change was already reported.
            if let Some(contents) = self.queues.get_mut(&queue) {
                contents.is_touched = false;
                let change = contents.take_untold();
                if !change.is_zero() {
                    changes.push((queue, change));
                }
            }
        }
    }

    /// Simulates a restart of a durable store. In-flight messages are released and non-persistent
    /// messages are dropped. Pending changes to message counts are discarded, so
    /// [`Self::drain_changes`] does not return them.
    pub fn restart(&mut self) {
        let queues: Vec<QueueName> = self.queues.keys().cloned().collect();
        for queue in queues {
            let all = self.contents(&queue).all();
            let all: Vec<_> = all
                .map(|entry| (entry.sequence(), entry.message.header.persistent))
                .collect();
            for (sequence, is_persistent) in all {
                if is_persistent {
                    self.hold(&queue, sequence, None);
                } else {
                    self.lift(&queue, sequence);
                }
            }
        }
        self.drain_changes();
    }

    fn contents(&mut self, queue: &QueueName) -> &mut Contents {
        self.queues
            .get_mut(queue)
            .expect("callers have looked the queue up")
    }

    /// Marks a message as taken by the task or consumer `holder`, or releases it if `holder` is
    /// `None`.
    ///
    /// Returns the contents of the queue, so that the caller need not look them up again.
    fn hold(
        &mut self,
        queue: &QueueName,
        sequence: Sequence,
        holder: Option<OwnerId>,
    ) -> &Contents {
        let (before, after) = self.touch(queue).hold(sequence, holder);
        if before.due != after.due {
            if let Some(time) = before.due {
                self.due.remove(&(time, sequence));
            }
            if let Some(time) = after.due {
                self.due.insert((time, sequence), queue.clone());
            }
        }
        self.suspects_in_flight += usize::from(after.is_suspect_in_flight);
        self.suspects_in_flight -= usize::from(before.is_suspect_in_flight);
        self.contents(queue)
    }

    /// Removes a message from its queue and from all indexes.
    fn lift(&mut self, queue: &QueueName, sequence: Sequence) -> Box<MessageEntry> {
        let entry = self.touch(queue).remove(sequence);
        if let Some(time) = entry.due() {
            self.due.remove(&(time, sequence));
        }
        if let Location::Leased { token, .. } = entry.location
            && self
                .leases
                .get(&token)
                .is_some_and(|(_, leased)| *leased == sequence)
        {
            self.leases.remove(&token);
        }
        self.bytes -= entry.message.body.len();
        self.suspects_in_flight -= usize::from(entry.is_suspect_in_flight());
        entry
    }

    /// Inserts a message into a queue and into all indexes.
    fn set_down(&mut self, queue: &QueueName, entry: Box<MessageEntry>) {
        let sequence = entry.sequence();
        if let Some(time) = entry.due() {
            self.due.insert((time, sequence), queue.clone());
        }
        if let Location::Leased { token, .. } = entry.location {
            self.leases.insert(token, (queue.clone(), sequence));
        }
        self.bytes += entry.message.body.len();
        self.suspects_in_flight += usize::from(entry.is_suspect_in_flight());
        self.touch(queue).insert(entry);
    }

    /// Returns a queue for modification, and marks its counts as changed.
    fn touch(&mut self, queue: &QueueName) -> &mut Contents {
        let contents = self
            .queues
            .get_mut(queue)
            .expect("callers have looked the queue up");
        if !std::mem::replace(&mut contents.is_touched, true) {
            self.touched.push(queue.clone());
        }
        contents
    }
}
