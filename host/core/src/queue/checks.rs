//! The checks that every store runs before it applies a unit of work. In order, they cover the
//! unit's chain, message ownership, state revisions, queues, idempotency keys and ids, and queue
//! depths. A store provides a [`Lookup`], and checks its own free space afterwards.

use std::collections::{BTreeMap, BTreeSet};

use crate::canary::canary;
use crate::message::{Header, MessageId, Sequence};
use crate::names::QueueName;
use crate::time::Timestamp;
use crate::unit_of_work::{
    DOUBTFUL_DIGEST, Disposition, IdempotencyKey, OwnerId, Put, PutAnswer, RecordKind, Revision,
    Settle, StateRead, Unit,
};

/// The message id and body digest of the first put that used an idempotency key.
pub type KnownKey = (MessageId, Option<[u8; 32]>);

/// The reason why a unit of work was refused. No part of a refused unit takes effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RefusedUnit {
    /// The unit of work tried to remove or update a message that its task or consumer no longer
    /// holds.
    Fenced,
    /// The unit of work conflicts with an earlier commit. Either a key-value entry that it read has
    /// since changed, or one of its idempotency keys is already used.
    Conflict(String),
    /// No such queue.
    UnknownQueue(QueueName),
    /// The unit deletes a queue that still has messages.
    QueueNotEmpty(QueueName),
    /// An idempotency key was already used for a different message.
    KeyReused {
        /// The queue in which the key was used.
        queue: QueueName,
        key: String,
    },
    /// An idempotency key was already used for a message that a repair may have lost.
    KeyInDoubt { queue: QueueName, key: String },
    /// A put would exceed the queue's maximum depth.
    QueueFull {
        queue: QueueName,
        /// The number of messages in the full queue, including those put earlier in the same unit
        /// of work.
        depth: u64,
        max: u64,
    },
    /// The message bodies would exceed the store's memory limit.
    Full,
    /// The unit of work was pipelined behind an earlier unit that was refused, so it must be
    /// refused too.
    Undone,
}

impl RefusedUnit {
    /// Returns the refusal for a put that conflicts with an earlier put under the same idempotency
    /// key. `first` is the digest that is stored with the key.
    #[cold]
    #[must_use]
    pub fn of_key(queue: &QueueName, key: &str, first: Option<[u8; 32]>) -> Self {
        let (queue, key) = (queue.clone(), key.to_owned());
        if first == Some(DOUBTFUL_DIGEST) {
            return Self::KeyInDoubt { queue, key };
        }
        Self::KeyReused { queue, key }
    }
}

/// The queries that a store must answer so that a unit of work can be validated. The answers must
/// include the effects of all earlier units of work.
pub trait Lookup {
    /// The error type, which covers both refusals and failed reads.
    type Error: From<RefusedUnit>;

    /// Returns whether `owner` (a task or consumer) still holds the message that it is trying to
    /// remove or update with `settle`.
    ///
    /// Validation calls this once for each `Settle` of a unit of work, in order. An implementation
    /// may rely on that order to cache the messages that it looks up.
    fn holds(&mut self, owner: OwnerId, settle: &Settle) -> bool;

    /// Returns the current revision of a state key that the unit read.
    fn revision(&self, read: &StateRead) -> Result<Option<Revision>, Self::Error>;

    /// Returns whether the queue is defined.
    fn has_queue(&self, queue: &QueueName) -> bool;

    /// Returns the number of messages in a queue, in any state, or 0 if it is not defined.
    fn depth(&self, queue: &QueueName) -> u64;

    /// Returns the first put that used an idempotency key, unless the key has expired by `now`.
    fn known_key(
        &self,
        queue: &QueueName,
        key: &str,
        now: Timestamp,
    ) -> Result<Option<KnownKey>, Self::Error>;

    /// Returns whether a stored message already has this sequence number.
    fn is_used(&self, queue: &QueueName, sequence: Sequence) -> Result<bool, Self::Error>;
}

/// The fields of a put that are needed to validate it. They are borrowed, so each store can keep
/// puts in its own format.
#[derive(Clone, Copy, Debug)]
pub struct PutView<'a> {
    pub(super) queue: &'a QueueName,
    pub(super) header: &'a Header,
    pub(super) key: Option<&'a IdempotencyKey>,
    pub(super) max_depth: Option<u64>,
}

impl<'a> From<&'a Put> for PutView<'a> {
    #[inline]
    fn from(put: &'a Put) -> Self {
        Self {
            queue: &put.queue,
            header: &put.header,
            key: put.key.as_ref(),
            max_depth: put.max_depth,
        }
    }
}

/// Validates a unit of work and its `puts` before it is committed.
///
/// For each put, appends to `answers` the message id that the producer will receive after the
/// commit, and whether the put is a duplicate. `answers` must be empty on entry.
///
/// # Errors
/// Returns the error of the first check that fails.
pub fn check_unit<'a, L: Lookup>(
    lookup: &mut L,
    unit: &'a Unit,
    puts: impl ExactSizeIterator<Item = PutView<'a>> + Clone,
    answers: &mut Vec<PutAnswer>,
) -> Result<(), L::Error> {
    if unit.is_undone() {
        return Err(RefusedUnit::Undone.into());
    }
    check_fence(lookup, unit)?;
    for read in &unit.reads {
        if lookup.revision(read)? != read.revision && !canary("state-conflict-ignored") {
            return Err(RefusedUnit::Conflict(read.key.clone()).into());
        }
    }
    check_queues(lookup, unit, puts.clone())?;
    answer_puts(lookup, unit, puts.clone(), answers)?;
    Ok(check_depths(lookup, puts, answers)?)
}

fn check_fence(lookup: &mut impl Lookup, unit: &Unit) -> Result<(), RefusedUnit> {
    let mut holds = |settle| unit.owner.is_some_and(|owner| lookup.holds(owner, settle));
    let is_held_once = match &unit.settles[..] {
        [] => true,
        [settle] => holds(settle),
        settles => {
            let mut seen = BTreeSet::new();
            settles
                .iter()
                .all(|settle| holds(settle) && seen.insert(settle.sequence))
        }
    };
    is_held_once.then_some(()).ok_or(RefusedUnit::Fenced)
}

/// Returns the queues that a unit of work defines or deletes, each mapped to whether it exists
/// afterwards. Fails if the unit deletes a queue that is not empty.
fn changed_queues<'a>(
    lookup: &impl Lookup,
    unit: &'a Unit,
) -> Result<BTreeMap<&'a str, bool>, RefusedUnit> {
    let mut changed: BTreeMap<&str, bool> = BTreeMap::new();
    for change in &unit.records {
        if change.kind == RecordKind::Queue {
            changed.insert(&change.name, change.value.is_some());
        }
    }
    for (name, exists) in &changed {
        if !exists
            && let Ok(queue) = name.parse::<QueueName>()
            && lookup.depth(&queue) > 0
        {
            return Err(RefusedUnit::QueueNotEmpty(queue));
        }
    }
    Ok(changed)
}

fn check_queues<'a>(
    lookup: &impl Lookup,
    unit: &'a Unit,
    puts: impl Iterator<Item = PutView<'a>>,
) -> Result<(), RefusedUnit> {
    let changed = match unit.records.is_empty() {
        true => None,
        false => Some(changed_queues(lookup, unit)?),
    };
    let moves = unit
        .settles
        .iter()
        .filter_map(|settle| match &settle.disposition {
            Disposition::Move { to, .. } => Some(to),
            _ => None,
        });
    for queue in puts.map(|put| put.queue).chain(moves) {
        let change = changed.as_ref().and_then(|it| it.get(queue.as_str()));
        if !change.copied().unwrap_or_else(|| lookup.has_queue(queue)) {
            return Err(RefusedUnit::UnknownQueue(queue.clone()));
        }
    }
    Ok(())
}

/// Appends to `answers` the message id that the producer will receive for each put. A put that
/// repeats an idempotency key gets the id of the original message.
fn answer_puts<'a, L: Lookup>(
    lookup: &L,
    unit: &Unit,
    puts: impl ExactSizeIterator<Item = PutView<'a>>,
    answers: &mut Vec<PutAnswer>,
) -> Result<(), L::Error> {
    let mut of_unit: BTreeMap<(&QueueName, &str), KnownKey> = BTreeMap::new();
    let mut ids = BTreeSet::new();
    let is_one = puts.len() == 1;
    for put in puts {
        let id = put.header.id;
        if let Some(key) = put.key {
            let place = (put.queue, key.key.as_str());
            let committed = lookup.known_key(put.queue, &key.key, put.header.put_time)?;
            if committed.is_some() && unit.key_taken_is_conflict {
                return Err(RefusedUnit::Conflict(key.key.clone()).into());
            }
            if let Some((first, digest)) = committed.or_else(|| of_unit.get(&place).copied()) {
                if key.conflicts_with(digest, put.header.persistent) {
                    return Err(RefusedUnit::of_key(put.queue, &key.key, digest).into());
                }
                answers.push(PutAnswer {
                    id: first,
                    repeated: true,
                });
                continue;
            }
            of_unit.insert(place, (id, key.body_digest));
        }
        // Reusing an id is a bug in the caller, but it must not corrupt the queue.
        if lookup.is_used(put.queue, id.sequence)? || !(is_one || ids.insert(id)) {
            return Err(RefusedUnit::Conflict(id.to_string()).into());
        }
        answers.push(PutAnswer {
            id,
            repeated: false,
        });
    }
    Ok(())
}

fn check_depths<'a>(
    lookup: &impl Lookup,
    mut puts: impl Iterator<Item = PutView<'a>>,
    answers: &[PutAnswer],
) -> Result<(), RefusedUnit> {
    let check = |put: PutView<'_>, depth: u64| match put.max_depth {
        Some(max) if depth >= max => Err(RefusedUnit::QueueFull {
            queue: put.queue.clone(),
            depth,
            max,
        }),
        _ => Ok(()),
    };
    // Almost every unit has a single put, which needs no map of queue depths.
    if let [answer] = answers {
        let bounded = puts
            .next()
            .filter(|put| !answer.repeated && put.max_depth.is_some());
        return bounded.map_or(Ok(()), |put| check(put, lookup.depth(put.queue)));
    }
    let mut depths: BTreeMap<&QueueName, u64> = BTreeMap::new();
    for (put, answer) in puts.zip(answers) {
        if !answer.repeated {
            let depth = depths
                .entry(put.queue)
                .or_insert_with(|| lookup.depth(put.queue));
            check(put, *depth)?;
            *depth += 1;
        }
    }
    Ok(())
}
