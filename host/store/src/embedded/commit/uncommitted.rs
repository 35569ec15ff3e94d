//! Tracks messages whose puts are not yet durable, so that tasks can start on them early. Such a
//! task's results become durable only after those puts, or together with them. The rules are in
//! `host/docs/design/durability.md`.
//!
//! A queue is tracked from the first time a running task asks for its uncommitted messages. Every
//! put to it is then recorded here from its submission until it is applied or refused. Plain
//! messages may be taken in the order of their ids. Any other put blocks those after it, so that
//! nothing overtakes it. Memory is bounded by the inbox plus one batch, and bodies are shared with
//! the waiting units.
//!
//! Lock order: lock the index or the inbox before this.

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

/// Identifies a put that is not yet durable by its queue and sequence number.
pub(crate) type TrackedPut = (QueueName, u64);

/// The sequence number of a placeholder that sorts before all real messages. The placeholder stands
/// for puts that were submitted before a queue's pending puts were tracked. Until those puts
/// commit, it keeps tasks from taking later messages out of order.
const NO_MESSAGE: u64 = 0;

/// A message whose put is not yet durable.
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

/// The uncommitted puts of one queue.
#[derive(Debug, Default)]
struct TrackedQueue {
    /// The uncommitted puts that no task has taken, by sequence number. `None` marks a put that
    /// must not be taken early.
    waiting: BTreeMap<u64, Option<UncommittedMessage>>,
    /// The number of this queue's uncommitted messages that tasks have taken.
    taken: u64,
}

/// A message that a task has taken before its put is durable.
#[derive(Debug)]
struct UncommittedTake {
    owner: OwnerId,
    /// The task's sequence of dependent commits, which is aborted if the put is refused.
    chain: Chain,
    queue: QueueName,
    pending: UncommittedMessage,
    /// Whether the batch that puts the message also removes it.
    removed: bool,
}

/// The messages that tasks may take, or have taken, before their puts are durable.
#[derive(Debug, Default)]
pub(crate) struct Uncommitted {
    queues: QuickMap<QueueName, TrackedQueue>,
    taken: QuickMap<u64, UncommittedTake>,
    owners: QuickMap<OwnerId, usize>,
}

/// Returns whether a task may take a put's message before it is durable.
///
/// The put must be persistent and the only one in an application's unit of work. It must have no
/// idempotency key, group, delay or expiry, and its body must fit into one row. Gets by correlation
/// id only ever see durable messages.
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
    /// Returns whether the uncommitted puts to this queue are tracked.
    pub(crate) fn is_tracked(&self, queue: &QueueName) -> bool {
        self.queues.contains_key(queue)
    }

    /// Starts tracking a queue's uncommitted puts, so that tasks can take those messages before
    /// they are on disk.
    ///
    /// Pass `true` for `others` if earlier, untracked puts to the queue may still be waiting to
    /// commit. The function then returns one placeholder that stands for all of them. To keep later
    /// messages from overtaking them, no task can take an uncommitted message from the queue until
    /// the caller passes the placeholder to [`Uncommitted::applied`] or [`Uncommitted::refused`].
    fn start_tracking(&mut self, queue: &QueueName, others: bool) -> Option<TrackedPut> {
        let tracked_queue = self.queues.entry(queue.clone()).or_default();
        others.then(|| {
            tracked_queue.waiting.insert(NO_MESSAGE, None);
            (queue.clone(), NO_MESSAGE)
        })
    }

    /// Stops tracking a queue that was deleted.
    pub(crate) fn forget(&mut self, queue: &QueueName) {
        self.queues.remove(queue);
    }

    /// Starts tracking the puts of a submitted unit. The caller must later pass the result to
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

    /// Takes up to `max` messages whose puts are not durable yet. `depth` is the number of durable
    /// messages in the queue, and is used to stop at a put that may exceed `max-depth`.
    ///
    /// If the put of a taken message is refused later, the task's commits in `chain` are aborted.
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
            // Do not hand out a message that will be refused because the queue is full.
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

    /// Returns whether `owner` holds a message that is not yet durable.
    pub(crate) fn has_taken(&self, owner: OwnerId) -> bool {
        self.owners.contains_key(&owner)
    }

    /// Returns the owner that has taken this message before it is durable, if any.
    pub(crate) fn holder(&self, sequence: u64) -> Option<OwnerId> {
        self.taken.get(&sequence).map(|taken| taken.owner)
    }

    /// Records that a message is put and removed in the same batch. The task that took the message
    /// can then no longer release it back to its queue.
    pub(crate) fn mark_removed(&mut self, sequence: u64) {
        if let Some(taken) = self.taken.get_mut(&sequence) {
            taken.removed = true;
        }
    }

    /// Makes an uncommitted message that `owner` has taken available again.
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

    /// Stops tracking puts that have become durable. Returns the messages among them that are still
    /// in flight, with their owners.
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

    /// Stops tracking puts that were refused, and aborts the dependent commits of any task that has
    /// taken one.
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
    /// Starts tracking the uncommitted puts to a queue. The caller must have the index locked, so
    /// that it has seen every put that was already applied.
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
            // Queue an empty unit after all untracked puts. Its commit removes the placeholder.
            inbox.push(Unit::default(), vec![tracked]);
            drop(inbox);
            self.arrived.notify_one();
        }
    }

    /// Decides which units of work to postpone to the next batch. Returns one flag per unit, or an
    /// empty list if none is postponed.
    ///
    /// A put is postponed if a task is already processing its message, so that the put and the
    /// removal can share one disk sync. A put is postponed only once, and never if a later put to
    /// its queue would overtake it.
    ///
    /// Nothing is postponed while a task waits for its messages to become durable. A task signals
    /// this by submitting a dependent unit that removes or updates no message.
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

    /// Returns the task that has already taken this unit's message, if the unit consists of a
    /// single put.
    pub(crate) fn uncommitted_holder(&self, tracked: &[TrackedPut]) -> Option<OwnerId> {
        match tracked {
            [(_, sequence)] => self.uncommitted.lock().holder(*sequence),
            _ => None,
        }
    }

    /// Records that these messages are put and removed in the current batch. The tasks that took
    /// them can then no longer release them back to their queues.
    pub(crate) fn mark_removed(&self, removed: Option<&[u64]>) {
        let Some(removed @ [_, ..]) = removed else {
            return;
        };
        let mut uncommitted = self.uncommitted.lock();
        for sequence in removed {
            uncommitted.mark_removed(*sequence);
        }
    }

    /// Stops tracking puts that were refused, and aborts the dependent commits of any task that has
    /// taken one.
    pub(crate) fn refuse_uncommitted(&self, tracked: &[TrackedPut]) {
        if !tracked.is_empty() {
            self.uncommitted.lock().refused(tracked);
        }
    }
}
