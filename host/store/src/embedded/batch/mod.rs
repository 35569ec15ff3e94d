//! A batch: the units of work that are committed together, as rows to write and changes to apply in
//! memory.
//!
//! Each unit is validated completely before any of it is planned, against the index and against the
//! earlier units of the same batch. Only the committer plans, so nothing that a plan depends on can
//! change before it is applied. The exception is who holds a message, so the messages that a
//! planned unit settles are marked as committing.

mod apply;
pub(super) mod check;
mod finish;
pub(super) mod groups;
mod messages;
mod persisting;
mod plan;
pub(crate) mod shares;
mod tasks;

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use oncue_core::message::{Attempts, DeadLetter, Header, MessageId};
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::quick_hash::{QuickMap, QuickSet};
use oncue_core::unit_of_work::{Disposition, IdempotencyKey, OwnerId, Put, Revision, Unit};

use self::groups::GroupWork;
use super::format::codec::{Address, DedupRow, IndexRow, Location, Row, RowKey, encode, seal};
use super::format::layout::{Key, QueueNo, Space};
use super::index::Index;
use super::index::cache::CachedMessage;
use super::index::message::{HeldMessage, MessageInfo, Placement};
use crate::{CommitError, StoreError};

/// A pending write or deletion of one row in a commit batch.
///
/// `Index` and `Timed` hold unserialized values, so that the in-memory index can be updated from
/// them without decoding.
#[derive(Clone, Debug)]
pub(crate) enum Planned {
    Delete,
    Encoded(Row),
    Index(IndexRow),
    Timed(Address),
    /// A row with an empty value, whose key holds all its information.
    KeyOnly,
}

impl Planned {
    /// Encodes the row, or returns `None` for a deletion. A row that is already encoded is shared
    /// rather than copied.
    pub(crate) fn seal(&self, space: Space, key: &[u8]) -> Option<Row> {
        match self {
            Self::Delete => None,
            Self::Encoded(row) => Some(row.clone()),
            Self::Index(row) => Some(encode(space, key, row)),
            Self::Timed(address) => Some(encode(space, key, address)),
            Self::KeyOnly => Some(seal(space, key, &[])),
        }
    }
}

/// A change that is applied to the in-memory index once its batch is durable.
#[derive(Debug)]
pub(crate) enum Effect {
    Settled {
        sequence: u64,
        /// The message's new queue and state, or `None` if it was removed.
        to: Option<(QueueNo, Placement)>,
        /// The change to a non-persistent message's dead-letter record when it moves to another
        /// queue. `None` keeps the record, `Some(None)` removes it, and `Some(Some(_))` replaces
        /// it.
        dead_letter: Option<Option<Box<DeadLetter>>>,
    },
    Put {
        info: MessageInfo,
        placement: Placement,
        /// An in-memory copy of the message, so that delivering it needs no disk read.
        cached: Option<CachedMessage>,
    },
    PutNonPersistent {
        info: MessageInfo,
        placement: Placement,
        header: Box<Header>,
        body: Bytes,
        dead_letter: Option<Box<DeadLetter>>,
    },
    NonPersistentKey {
        queue: QueueNo,
        key: IdempotencyKey,
        id: MessageId,
    },
    MakeQueue(QueueNo, QueueName),
    DeleteQueue(QueueName),
}

/// A put that is held back until the end of its commit batch, because a task has already received
/// the message.
///
/// If the task's acknowledgement arrives in the same batch, the message never has to be written to
/// disk.
#[derive(Debug)]
pub(crate) struct Deferred {
    pub(crate) put: Put,
    pub(crate) queue: QueueNo,
    pub(crate) owner: OwnerId,
}

impl Deferred {
    /// Returns an in-flight record for this message, which a task received before it was added to
    /// the index.
    ///
    /// The record lets the task's acknowledgement be validated like any other.
    pub(crate) fn held(&self) -> HeldMessage {
        let placement = Placement {
            location: Location::Free,
            attempts: Attempts::default(),
            placed: false,
            dead: false,
        };
        HeldMessage {
            owner: self.owner,
            committing: false,
            info: MessageInfo::new(self.queue, &self.put.header, 0),
            placement,
        }
    }
}

/// Store-wide counters, such as the commit number. Each commit batch starts from the previous
/// batch's values. They are also saved in metadata rows, so that they survive a restart.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) commit: u64,
    pub(crate) next_queue: QueueNo,
    pub(crate) task_low: u64,
    pub(crate) task_bytes: u64,
    /// The expiry time at which the next scan for expired idempotency keys starts. No stored key
    /// expires earlier.
    pub(crate) dedup_low: u64,
}

pub(crate) struct Batch {
    /// The pending changes to rows that may be written more than once in this batch. Only the last
    /// change to each row is kept.
    pub(crate) rows: BTreeMap<(Space, Key), Planned>,
    /// The pending changes to individual messages' rows, in write order. Only one unit of work can
    /// change a given message, so these need no deduplication.
    pub(crate) exclusive: Vec<(Space, RowKey, Planned)>,
    /// The puts whose messages a task has already received, keyed by sequence number.
    ///
    /// They are written last. If the task's acknowledgement arrives in this batch, the message is
    /// not written at all.
    pub(crate) deferred: QuickMap<u64, Deferred>,
    /// The sequence numbers of messages that this batch both puts and removes. No rows are written
    /// for them.
    pub(crate) removed: Vec<u64>,
    pub(crate) effects: Vec<Effect>,
    pub(crate) groups: BTreeMap<Key, GroupWork>,
    /// The change in each queue's stored counts.
    pub(crate) queues: BTreeMap<QueueNo, Counts>,
    /// The queues that the batch creates (with their numbers) or deletes (`None`).
    pub(crate) names: BTreeMap<QueueName, Option<QueueNo>>,
    /// The net change in each queue's depth, including non-persistent messages.
    pub(crate) depths: QuickMap<QueueNo, i64>,
    pub(crate) states: HashMap<Key, Option<Revision>>,
    pub(crate) keys: HashMap<Key, DedupRow>,
    pub(crate) ids: QuickSet<u64>,
    pub(crate) non_persistent_bytes: u64,
    pub(crate) progress: Progress,
}

impl Batch {
    pub(crate) fn new(progress: Progress) -> Self {
        Self {
            rows: BTreeMap::new(),
            exclusive: Vec::new(),
            deferred: QuickMap::default(),
            removed: Vec::new(),
            effects: Vec::new(),
            groups: BTreeMap::new(),
            queues: BTreeMap::new(),
            names: BTreeMap::new(),
            depths: QuickMap::default(),
            states: HashMap::new(),
            keys: HashMap::new(),
            ids: QuickSet::default(),
            non_persistent_bytes: 0,
            progress,
        }
    }

    /// Returns whether the batch has rows that must be written to the log before it is applied.
    pub(crate) fn is_durable(&self) -> bool {
        !self.rows.is_empty() || !self.exclusive.is_empty()
    }

    /// Holds back a put until the end of the batch, because the task `owner` has already received
    /// the message.
    ///
    /// If the task's acknowledgement arrives in this batch, the message never has to be written.
    fn defer(&mut self, put: Put, queue: QueueNo, owner: OwnerId) {
        let sequence = put.header.id.sequence.0;
        *self.depths.entry(queue).or_default() += 1;
        self.ids.insert(sequence);
        let deferred = Deferred { put, queue, owner };
        self.deferred.insert(sequence, deferred);
    }

    /// Reserves queue space for the puts in `unit`, which is being postponed to the next batch.
    /// Otherwise puts that were submitted later could fill the queues first.
    pub(crate) fn reserve_depth(&mut self, index: &Index, unit: &Unit) {
        for put in &unit.puts {
            if let Some(number) = self.number(index, &put.queue) {
                *self.depths.entry(number).or_default() += 1;
            }
        }
    }

    /// Adds the puts that [`Self::defer`] postponed to the batch, except those whose messages were
    /// consumed within the batch.
    pub(crate) fn plan_deferred(&mut self) {
        let mut deferred = std::mem::take(&mut self.deferred);
        for (_, Deferred { put, queue, .. }) in deferred.drain() {
            *self.depths.entry(queue).or_default() -= 1;
            self.plan_put(put, queue, None, None);
        }
        self.deferred = deferred;
    }

    /// Returns whether `unit` must wait for the next batch.
    pub(crate) fn must_come_before(&self, unit: &Unit) -> bool {
        // A message cannot be retried or moved while `defer` is still holding back its put.
        !self.deferred.is_empty()
            && unit.settles.iter().any(|settle| {
                settle.disposition != Disposition::Remove
                    && self.deferred.contains_key(&settle.sequence.0)
            })
    }

    pub(crate) fn number(&self, index: &Index, name: &QueueName) -> Option<QueueNo> {
        self.names
            .get(name)
            .copied()
            .unwrap_or_else(|| index.number(name))
    }

    pub(crate) fn set(&mut self, space: Space, key: Key, row: Planned) {
        self.rows.insert((space, key), row);
    }

    /// Adds a row to the batch without checking for an earlier change to the same key. The caller
    /// must know that no other unit of work in the batch can write that row.
    pub(crate) fn set_exclusive(&mut self, space: Space, key: impl Into<RowKey>, row: Planned) {
        self.exclusive.push((space, key.into(), row));
    }

    pub(crate) fn put_row<T: serde::Serialize>(&mut self, space: Space, key: Key, value: &T) {
        let row = encode(space, &key, value);
        self.set(space, key, Planned::Encoded(row));
    }

    pub(crate) fn delete(&mut self, space: Space, key: Key) {
        self.set(space, key, Planned::Delete);
    }
}

/// Converts a read error into the error with which a unit of work is refused.
pub(crate) fn stopped(error: StoreError) -> CommitError {
    CommitError::Stopped(error.to_string())
}
