//! Messages that were put and are not yet durable, for tasks that may begin on them: what such a
//! task does is durable only after them, or together with them. The rules are in
//! `host/docs/design/durability.md`.
//!
//! A queue is followed from the first time a running task asks for such messages. Then every put
//! to it is noted here from its submission until its unit is applied or refused. Those that no
//! rule of their own concerns may be taken, in the order of their ids; one that may not be taken
//! holds up those behind it, so that nothing overtakes it. Bounded by the inbox and by one batch;
//! a body is shared with the unit that waits.
//!
//! Lock order: the index or the inbox first, then this.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use oncue_core::message::{Attempts, Body, Header, Message};
use oncue_core::names::QueueName;
use oncue_core::quick_hash::{QuickMap, QuickSet};
use oncue_core::unit_of_work::{Chain, OwnerId, Put, Unit};

use super::inbox::QueuedUnit;
use crate::embedded::format::body_row::parts_of;
use crate::embedded::state::StoreState;

/// A put that is noted here: to which queue, under which sequence.
pub(crate) type TrackedPut = (QueueName, u64);

/// Stands before the messages of a queue whose earlier puts were not noted. No message has it: the
/// first opening of a store begins higher.
const NO_MESSAGE: u64 = 0;

/// A message as it was put.
#[derive(Debug)]
struct UncommittedMessage {
    header: Header,
    body: Bytes,
    max_depth: Option<u64>,
}

impl UncommittedMessage {
    fn message(&self) -> Message {
        Message {
            header: self.header.clone(),
            attempts: Attempts::default(),
            body: Body::Whole(self.body.clone()),
            dead_letter: None,
        }
    }
}

/// A queue that is followed.
#[derive(Debug, Default)]
struct TrackedQueue {
    /// Puts that nobody has taken. `None` may not be.
    waiting: BTreeMap<u64, Option<UncommittedMessage>>,
    /// How many are taken.
    taken: u64,
}

/// A message held by a task.
#[derive(Debug)]
struct UncommittedTake {
    owner: OwnerId,
    /// Cut when the message does not come to be.
    chain: Chain,
    queue: QueueName,
    pending: UncommittedMessage,
    /// The batch that puts it also removes it.
    removed: bool,
}

/// What is noted.
#[derive(Debug, Default)]
pub(crate) struct Uncommitted {
    queues: QuickMap<QueueName, TrackedQueue>,
    taken: QuickMap<u64, UncommittedTake>,
    owners: QuickMap<OwnerId, usize>,
}

/// Whether a put of this unit may be taken before it is durable: an application's one message,
/// with no key, group, delay or end, whose body is in one piece. Who gets by correlation id sees
/// only what is durable, as everybody does.
pub(crate) fn may_be_taken(unit: &Unit, put: &Put) -> bool {
    let Header {
        group,
        persistent,
        expires,
        ..
    } = &put.header;
    unit.puts.len() == 1
        && unit.owner.is_none()
        && unit.chain.is_none()
        && unit.records.is_empty()
        && unit.writes.is_empty()
        && *persistent
        && group.is_none()
        && expires.is_none()
        && put.key.is_none()
        && put.due.is_none()
        && put.dead_letter.is_none()
        && parts_of(put.body.len() as u64) == 0
}

impl Uncommitted {
    /// Whether puts to the queue are noted.
    pub(crate) fn is_tracked(&self, queue: &QueueName) -> bool {
        self.queues.contains_key(queue)
    }

    /// From now on puts to the queue are noted. With `others` there are such that were not: none is
    /// taken until the unit is applied or refused that notes what is given back.
    fn start_tracking(&mut self, queue: &QueueName, others: bool) -> Option<TrackedPut> {
        let tracked_queue = self.queues.entry(queue.clone()).or_default();
        others.then(|| {
            tracked_queue.waiting.insert(NO_MESSAGE, None);
            (queue.clone(), NO_MESSAGE)
        })
    }

    /// The queue is gone, and with it its messages.
    pub(crate) fn forget(&mut self, queue: &QueueName) {
        self.queues.remove(queue);
    }

    /// Notes the puts of a unit that is about to wait. The caller gives them back by
    /// [`Uncommitted::applied`] or [`Uncommitted::refused`].
    pub(crate) fn track(&mut self, unit: &Unit) -> Vec<TrackedPut> {
        let mut tracked = Vec::new();
        for put in &unit.puts {
            let Some(queue) = self.queues.get_mut(&put.queue) else {
                continue;
            };
            let pending = may_be_taken(unit, put).then(|| {
                let mut header = put.header.clone();
                header.size = put.body.len() as u64;
                let (body, max_depth) = (put.body.clone(), put.max_depth);
                UncommittedMessage {
                    header,
                    body,
                    max_depth,
                }
            });
            let sequence = put.header.id.sequence.0;
            queue.waiting.insert(sequence, pending);
            tracked.push((put.queue.clone(), sequence));
        }
        tracked
    }

    /// Takes up to `max` messages of a queue that holds `depth` durable ones. `chain` is cut when
    /// one of them does not come to be.
    pub(crate) fn take(
        &mut self,
        queue: &QueueName,
        depth: u64,
        (owner, chain): (OwnerId, &Chain),
        max: usize,
    ) -> Vec<Message> {
        let Some(tracked_queue) = self.queues.get_mut(queue) else {
            return Vec::new();
        };
        let mut messages = Vec::new();
        while messages.len() < max
            && let Some(first) = tracked_queue.waiting.first_entry()
        {
            // One that the queue has no room for is going to be refused.
            let most = match first.get() {
                Some(pending) => pending.max_depth.unwrap_or(u64::MAX),
                None => break,
            };
            let sequence = *first.key();
            let all = tracked_queue.waiting.len() as u64 + tracked_queue.taken;
            if depth.saturating_add(all) > most {
                break;
            }
            let Some(Some(pending)) = tracked_queue.waiting.remove(&sequence) else {
                break;
            };
            messages.push(pending.message());
            tracked_queue.taken += 1;
            *self.owners.entry(owner).or_default() += 1;
            let taken = UncommittedTake {
                owner,
                chain: chain.clone(),
                queue: queue.clone(),
                pending,
                removed: false,
            };
            self.taken.insert(sequence, taken);
        }
        messages
    }

    /// Whether `owner` has taken a message that is not yet durable.
    pub(crate) fn has_taken(&self, owner: OwnerId) -> bool {
        self.owners.contains_key(&owner)
    }

    /// Who has taken a message that is not yet durable.
    pub(crate) fn holder(&self, sequence: u64) -> Option<OwnerId> {
        self.taken.get(&sequence).map(|taken| taken.owner)
    }

    /// The batch that puts the message also removes it: it is not given back any more.
    pub(crate) fn mark_removed(&mut self, sequence: u64) {
        if let Some(taken) = self.taken.get_mut(&sequence) {
            taken.removed = true;
        }
    }

    /// Its owner gives a message back.
    pub(crate) fn release(&mut self, owner: OwnerId, sequence: u64) {
        let is_its = |taken: &UncommittedTake| taken.owner == owner && !taken.removed;
        if !self.taken.get(&sequence).is_some_and(is_its) {
            return;
        }
        if let Some(UncommittedTake { queue, pending, .. }) = self.remove_taken(sequence)
            && let Some(tracked_queue) = self.queues.get_mut(&queue)
        {
            tracked_queue.waiting.insert(sequence, Some(pending));
        }
    }

    /// These puts are durable, in a batch that is about to be applied. Gives those that somebody
    /// has taken, with their owners, less those that the batch has removed again.
    pub(crate) fn applied(&mut self, tracked: &[TrackedPut]) -> QuickMap<u64, OwnerId> {
        let mut held = QuickMap::default();
        for (queue, sequence) in tracked {
            if self.stops_waiting(queue, *sequence) {
                continue;
            }
            if let Some(taken) = self.remove_taken(*sequence)
                && !taken.removed
            {
                held.insert(*sequence, taken.owner);
            }
        }
        held
    }

    /// These puts were refused: who has taken one is undone.
    pub(crate) fn refused(&mut self, tracked: &[TrackedPut]) {
        for (queue, sequence) in tracked {
            if !self.stops_waiting(queue, *sequence)
                && let Some(taken) = self.remove_taken(*sequence)
            {
                taken.chain.cut();
            }
        }
    }

    fn stops_waiting(&mut self, queue: &QueueName, sequence: u64) -> bool {
        let tracked_queue = self.queues.get_mut(queue);
        tracked_queue.is_some_and(|tracked_queue| tracked_queue.waiting.remove(&sequence).is_some())
    }

    fn remove_taken(&mut self, sequence: u64) -> Option<UncommittedTake> {
        let taken = self.taken.remove(&sequence)?;
        if let Some(tracked_queue) = self.queues.get_mut(&taken.queue) {
            tracked_queue.taken = tracked_queue.taken.saturating_sub(1);
        }
        if let Some(count) = self.owners.get_mut(&taken.owner) {
            *count -= 1;
            if *count == 0 {
                self.owners.remove(&taken.owner);
            }
        }
        Some(taken)
    }
}

impl StoreState {
    /// Has the puts to a queue noted from now on. The index is locked: what is applied, the caller
    /// has seen.
    pub(crate) fn track_uncommitted(&self, queue: &QueueName) {
        if self.uncommitted.lock().is_tracked(queue) {
            return;
        }
        let mut inbox = self.inbox.lock();
        let mut puts = inbox.units.iter().flat_map(|waiting| &waiting.unit.puts);
        let others = inbox.in_flight || puts.any(|put| put.queue == *queue);
        let tracked = self.uncommitted.lock().start_tracking(queue, others);
        self.is_tracking.store(true, Ordering::Release);
        if let Some(tracked) = tracked {
            // Behind all that was not noted.
            inbox.push(Unit::default(), vec![tracked]);
            drop(inbox);
            self.arrived.notify_one();
        }
    }

    /// Which units of a batch may let it go before them, each once: puts whose message is in flight
    /// and not settled beside them. None at all, when somebody asks whether his messages are
    /// durable by a unit of his chain that settles nothing; and no put that one behind it would
    /// overtake. Empty when there is none.
    pub(crate) fn can_wait(&self, units: &[QueuedUnit]) -> Vec<bool> {
        if units.iter().all(|waiting| waiting.tracked.is_empty()) {
            return Vec::new();
        }
        let uncommitted = self.uncommitted.lock();
        if uncommitted.taken.is_empty() {
            return Vec::new();
        }
        let mut settled = QuickSet::default();
        for QueuedUnit { unit, .. } in units {
            if unit.chain.is_some() && unit.settles.is_empty() {
                return Vec::new();
            }
            settled.extend(unit.settles.iter().map(|settle| settle.sequence.0));
        }
        let mut written: QuickSet<&QueueName> = QuickSet::default();
        let mut can_wait = vec![false; units.len()];
        for (waiting, can_wait) in units.iter().zip(&mut can_wait).rev() {
            if let [(queue, sequence)] = &*waiting.tracked
                && uncommitted.holder(*sequence).is_some()
            {
                if settled.contains(sequence) {
                    continue;
                }
                *can_wait = !waiting.waited && !written.contains(queue);
            }
            if !*can_wait {
                written.extend(waiting.tracked.iter().map(|(queue, _)| queue));
            }
        }
        can_wait
    }

    /// Who has taken the one put of a unit before it is durable.
    pub(crate) fn uncommitted_holder(&self, tracked: &[TrackedPut]) -> Option<OwnerId> {
        match tracked {
            [(_, sequence)] => self.uncommitted.lock().holder(*sequence),
            _ => None,
        }
    }

    /// From now on these cannot be given back.
    pub(crate) fn mark_removed(&self, removed: Option<&[u64]>) {
        let Some(removed @ [_, ..]) = removed else {
            return;
        };
        let mut uncommitted = self.uncommitted.lock();
        for sequence in removed {
            uncommitted.mark_removed(*sequence);
        }
    }

    /// These puts were refused.
    pub(crate) fn refuse_uncommitted(&self, tracked: &[TrackedPut]) {
        if !tracked.is_empty() {
            self.uncommitted.lock().refused(tracked);
        }
    }
}
