//! Enforces a `drop-head` length limit by claiming the excess messages at the front of a queue.
//!
//! Nothing is committed here. The scheduler removes or dead-letters the claimed messages.

use std::sync::Arc;

use oncue_core::declared::{Arguments, DeathReason, Length};
use oncue_core::definition::Delivery;
use oncue_core::message::{Header, Message};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;
use oncue_store::{Select, Take};

use super::Limit;
use crate::queues::declared::losses::Loss;
use crate::queues::declared::{CLAIM_STEP, Discard};
use crate::queues::{ManagerState, QueueState};

/// Counts the messages that a length limit has dropped since their priority last decreased.
///
/// A decrease suggests that higher-priority messages were dropped unnecessarily, which can happen
/// because the limit is enforced only once per batch.
#[derive(Default)]
struct PriorityRun {
    priority: u8,
    messages: u64,
}

impl PriorityRun {
    /// Records a dropped message. If its priority is lower than the previous one's, returns the
    /// count so far and starts a new count.
    fn push(&mut self, header: &Header) -> Option<u64> {
        // The limit is enforced once per batch. Enforcing it after each message might have dropped
        // this one first, and so saved the higher-priority ones.
        let ended = (header.priority < self.priority).then(|| std::mem::take(&mut self.messages));
        self.priority = header.priority;
        self.messages += 1;
        ended
    }
}

impl QueueState {
    /// Returns whether this is a priority queue with a byte limit, and has neither a dead-letter
    /// exchange nor a handler.
    ///
    /// Such a queue could drop high-priority messages unnoticed.
    fn drops_by_priority(&self, arguments: &Arguments) -> bool {
        // A dead-letter exchange would receive the dropped messages. On a queue with a handler,
        // drops already raise an alarm.
        arguments.max_length_bytes.is_some()
            && arguments.max_priority.is_some_and(|max| max > 0)
            && !self.has_dead_letter_exchange()
            && self.attributes.load().process.is_none()
    }
}

impl ManagerState {
    /// Returns the number and total size of the ready messages on a queue with a `drop-head` limit,
    /// or `None` for other queues.
    ///
    /// The size may be an overestimate.
    pub(in crate::queues::declared) fn droppable(&self, queue: &QueueState) -> Option<Length> {
        let declared = queue.declared.as_ref()?;
        let (limit, arguments) = (declared.limit.as_ref()?, &declared.declaration.arguments);
        if arguments.rejects_publishes() {
            return None;
        }
        let unacked = self.demand(queue).unacked;
        let gauge = limit.gauge.lock();
        let (ready, others) = (gauge.at_most(unacked), gauge.others(unacked));
        drop(gauge);
        if others == 0 || arguments.max_length_bytes.is_none() {
            return Some(ready);
        }
        Some(self.measure(queue, ready).unwrap_or(ready))
    }

    /// Returns a lower bound for the number and total size of a queue's ready messages.
    ///
    /// `unacked` gives the unacknowledged messages to exclude. `settled` must be the value of
    /// [`super::Gauge::settled`] when they were counted, so that a stale count can be detected and
    /// ignored.
    fn certain_length(
        &self,
        queue: &QueueState,
        (limit, arguments): (&Limit, &Arguments),
        (mut unacked, settled): (Length, u64),
    ) -> Length {
        let gauge = limit.gauge.lock();
        if gauge.settled != settled {
            unacked = Length::default();
        }
        let (at_least, at_most) = (gauge.at_least(unacked), gauge.at_most(unacked));
        drop(gauge);
        if arguments.excess(at_most, 0) == 0 {
            return at_least;
        }
        let at_least = self.without_damaged(queue, at_least);
        // The gauge counts an expired message as ready until the scheduler has claimed it.
        let may_have_expired = || self.store.next_due().is_some_and(|due| due <= self.now());
        // Each read of a damaged message logs a warning.
        let is_intact = || self.store.damaged_messages(&queue.name) == 0;
        let is_in_doubt = match arguments.excess(at_least, 0) {
            0 => arguments.max_length_bytes.is_some() && is_intact(),
            _ => may_have_expired(),
        };
        if is_in_doubt {
            return self.measure(queue, at_most).unwrap_or(at_least);
        }
        at_least
    }

    /// Returns `ready` minus the number and maximum size of the queue's corrupt messages.
    fn without_damaged(&self, queue: &QueueState, ready: Length) -> Length {
        // Corrupt messages cannot be dropped. If they counted towards the length limit, intact
        // messages would be dropped to make up for them.
        // The sizes are unknown, so assume that each message has the maximum length.
        let damaged = self.store.damaged_messages(&queue.name);
        let bytes = damaged.saturating_mul(queue.attributes.load().max_message_length);
        Length {
            messages: ready.messages.saturating_sub(damaged),
            bytes: ready.bytes.saturating_sub(bytes),
        }
    }

    /// Enforces a `drop-head` length limit, by claiming the excess messages at the front of the
    /// queue for the scheduler to discard. Returns true if the queue is still too long and must be
    /// checked again.
    pub(crate) fn drop_head(&self, queue: &Arc<QueueState>) -> bool {
        self.drop_head_until(queue, QueueState::is_deleting)
    }

    /// Enforces a `drop-head` length limit by scheduling the messages at the front of the queue to
    /// be discarded. Returns true if the queue is still too long and must be checked again.
    ///
    /// Stops early once `must_stop` returns true. This works even on a queue that is being deleted.
    pub(crate) fn drop_head_until(
        &self,
        queue: &Arc<QueueState>,
        must_stop: fn(&QueueState) -> bool,
    ) -> bool {
        let Some(declared) = &queue.declared else {
            return false;
        };
        let arguments = &declared.declaration.arguments;
        let limit = declared.limit.as_ref();
        let Some(limit) = limit.filter(|_| !arguments.rejects_publishes()) else {
            return false;
        };
        let mut redriven = limit.dropping.lock();
        // The store reports each take before it returns, so the next round sees the new length.
        let (mut claimed, mut settled) = (Length::default(), 0);
        let (owner, mut is_served) = (self.new_owner(), false);
        let mut run = PriorityRun::default();
        while !must_stop(queue) && !queue.is_gone() {
            let latest = limit.gauge.lock().settled;
            if std::mem::replace(&mut settled, latest) != latest {
                claimed = Length::default();
            }
            let (mut demand, now) = (self.demand(queue), self.now());
            demand.unacked.messages += claimed.messages;
            demand.unacked.bytes += claimed.bytes;
            let held = (demand.unacked, settled);
            let ready = self.certain_length(queue, (limit.as_ref(), arguments), held);
            let credit = self.credit_with_handler(queue, demand.credit);
            let credit = (limit.gauge.lock()).excuse(arguments, ready, credit, now);
            let excess = arguments.excess(ready, credit);
            if excess == 0 || self.declared.is_backlog_full(DeathReason::MaxLength) {
                return arguments.excess(ready, 0) > 0;
            }
            // Waiting consumers get the oldest messages, even if the dispatcher has not run yet.
            if !std::mem::replace(&mut is_served, true) {
                self.serve_consumers(&queue.name);
                continue;
            }
            let taken = self.store.take(&head_of(queue, owner, excess, now));
            // After an error, the periodic check of all queues tries again.
            let Some(taken) = taken.ok().filter(|it| !it.is_empty()) else {
                break;
            };
            claimed = (taken.iter()).fold(claimed, |length, it| length.with(it.header.size));
            for message in &taken {
                let was_redriven = redriven.remove(&message.header.id.sequence);
                if self.must_keep_restored(&queue.name, message) {
                    continue;
                }
                if was_redriven {
                    self.declared.losses.note(&queue.name, Loss::Redriven, now);
                } else if demand.is_limited_by_memory && arguments.dead_letter_exchange.is_none() {
                    self.declared.losses.note(&queue.name, Loss::Unsent, now);
                } else if queue.drops_by_priority(arguments)
                    && let Some(count) = run.push(&message.header)
                {
                    (self.declared.losses).note_many(&queue.name, count, Loss::Reordered, now);
                } else {
                    self.note_if_unhandled(queue);
                }
            }
            limit.gauge.lock().has_pushed_out = true;
            self.discard_overflow(queue, owner, taken);
        }
        false
    }

    /// Returns how many messages can be consumed from the queue right away. The queue may briefly
    /// exceed its length limit by this number.
    ///
    /// The result is unlimited if a handler serves the queue, because handlers have no prefetch
    /// limit. Otherwise, it is the consumers' prefetch `credit`.
    fn credit_with_handler(&self, queue: &QueueState, credit: u64) -> u64 {
        match self.is_served_by_handler(queue) {
            true => u64::MAX,
            false => credit,
        }
    }

    /// Asks the scheduler to discard `taken`, the messages that exceeded the queue's length limit.
    fn discard_overflow(&self, queue: &Arc<QueueState>, owner: OwnerId, taken: Vec<Message>) {
        let discards = taken.into_iter().map(|message| Discard {
            queue: Arc::clone(queue),
            owner,
            message,
            reason: DeathReason::MaxLength,
        });
        self.declared.add_to_backlog(discards);
        self.inbox.wake_loop();
    }
}

impl QueueState {
    /// Returns whether the length limit has pushed out a message since the last call.
    pub(crate) fn take_pushed_out(&self) -> bool {
        let limit = self.declared.as_ref().and_then(|it| it.limit.as_ref());
        limit.is_some_and(|it| std::mem::take(&mut it.gauge.lock().has_pushed_out))
    }
}

/// Returns the request that takes up to `excess` messages from the head of a queue.
fn head_of(queue: &QueueState, owner: OwnerId, excess: u64, now: Timestamp) -> Take {
    Take {
        queue: queue.name.clone(),
        owner,
        select: Select::Next,
        max: usize::try_from(excess).map_or(CLAIM_STEP, |it| it.min(CLAIM_STEP)),
        fifo: queue.is_quorum() || queue.attributes.load().delivery == Delivery::Fifo,
        skip_suspects: true,
        now,
    }
}
