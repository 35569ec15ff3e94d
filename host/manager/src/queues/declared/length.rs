//! Enforces `x-max-length` and `x-max-length-bytes`, which count only ready messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::declared::{Arguments, DeathReason, Length};
use oncue_core::definition::Delivery;
use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::time::{Millis, Timestamp};
use oncue_store::{Select, Take};
use parking_lot::Mutex;

use super::losses::Loss;
use super::tally::Tally;
use super::{CLAIM_STEP, Discard};
use crate::queues::{ManagerState, QueueState};

/// How long a queue may stay beyond its limit because consumers have credit, in milliseconds. After
/// that, the consumers are evidently not taking the messages.
const DELIVERY_GRACE: Millis = 250;

/// The maximum number of redriven messages that one queue remembers.
const MAX_REDRIVEN: usize = 100_000;

/// The state of one queue's length limit.
#[derive(Debug)]
pub(super) struct Limit {
    /// The store locks this when it reports a change, so its holder must not call the store or the
    /// queue's consumers.
    gauge: Mutex<Gauge>,
    /// Held while messages are dropped, so that two threads do not both drop the same excess. It
    /// contains the messages that were redriven to the queue, whose loss raises an alarm.
    dropping: Mutex<BTreeSet<Sequence>>,
}

#[derive(Debug, Default)]
struct Gauge {
    ready: i64,
    depth: i64,
    /// The size of all bodies, whether their messages are ready or not.
    bytes: i64,
    /// The size of the largest body that was admitted.
    largest: u64,
    /// The admitted messages whose publishers do not have the result of the commit yet.
    reserved: Length,
    /// The part of `reserved` that the store has already counted.
    arrived: Length,
    /// Since when the queue has been beyond its limit.
    over_since: Option<Timestamp>,
}

/// What a queue's consumers hold, and how many more messages they would take.
#[derive(Clone, Copy)]
struct Demand {
    unacked: Length,
    credit: u64,
}

fn unsigned(count: i64) -> u64 {
    u64::try_from(count).unwrap_or(0)
}

impl Gauge {
    /// Returns the length of the ready messages. The store does not count their bytes, so the size
    /// of a message that is neither ready nor held by a consumer is estimated. The estimate is
    /// high, so that the limit errs towards keeping messages.
    fn ready(&self, unacked: Length) -> Length {
        let (depth, bytes) = (unsigned(self.depth), unsigned(self.bytes));
        let (messages, not_ready) = (unsigned(self.ready), unsigned(self.depth - self.ready));
        let size = self.largest.max(bytes.div_ceil(depth.max(1)));
        let others = not_ready.saturating_sub(unacked.messages);
        let held = others.saturating_mul(size).saturating_add(unacked.bytes);
        let bytes = bytes.saturating_sub(held);
        Length { messages, bytes }
    }

    /// Returns the length of the ready messages, and the credit that still excuses an excess.
    fn measure(&mut self, arguments: &Arguments, demand: Demand, now: Timestamp) -> (Length, u64) {
        let ready = self.ready(demand.unacked);
        if arguments.excess(ready, 0) == 0 {
            self.over_since = None;
            return (ready, demand.credit);
        }
        let is_in_time = now.since(*self.over_since.get_or_insert(now)) < DELIVERY_GRACE;
        (ready, if is_in_time { demand.credit } else { 0 })
    }

    /// Returns whether a message of `size` bytes stays within the limit. `pending` is the length of
    /// the caller's earlier messages that have no reservation.
    fn fits(
        &mut self,
        arguments: &Arguments,
        (demand, now): (Demand, Timestamp),
        pending: Length,
        size: u64,
    ) -> bool {
        let (ready, credit) = self.measure(arguments, demand, now);
        let (reserved, arrived) = (self.reserved, self.arrived);
        let expected = Length {
            messages: ready.messages + pending.messages + reserved.messages - arrived.messages,
            bytes: ready.bytes + pending.bytes + reserved.bytes - arrived.bytes,
        };
        let fits_alone = arguments.excess(Length::default().with(size), 0) == 0;
        fits_alone && arguments.excess(expected.with(size), credit) == 0
    }

    fn cap_arrived(&mut self) {
        self.arrived.messages = self.arrived.messages.min(self.reserved.messages);
        self.arrived.bytes = self.arrived.bytes.min(self.reserved.bytes);
    }
}

impl Limit {
    pub(super) fn new(counts: &Counts) -> Arc<Self> {
        let gauge = Gauge {
            ready: counts.counted(0),
            depth: counts.depth(),
            bytes: counts.bytes,
            ..Gauge::default()
        };
        Arc::new(Self {
            gauge: Mutex::new(gauge),
            dropping: Mutex::default(),
        })
    }

    /// Records a change of the queue's counts. Returns whether messages may have to be dropped.
    pub(super) fn changed(&self, arguments: &Arguments, delta: &Counts) -> bool {
        let (ready, depth) = (delta.counted(0), delta.depth());
        let mut gauge = self.gauge.lock();
        gauge.ready += ready;
        gauge.depth += depth;
        gauge.bytes += delta.bytes;
        gauge.arrived.messages += unsigned(ready.max(depth));
        gauge.arrived.bytes += unsigned(delta.bytes);
        gauge.cap_arrived();
        let at_most = Length {
            messages: unsigned(gauge.ready),
            bytes: unsigned(gauge.bytes),
        };
        let may_be_over = arguments.excess(at_most, 0) > 0;
        if !may_be_over {
            gauge.over_since = None;
        }
        may_be_over && ready > 0 && !arguments.rejects_publishes()
    }

    /// Remembers a message that is about to be redriven to the queue.
    pub(super) fn note_redriven(&self, message: Sequence) {
        let mut redriven = self.dropping.lock();
        if redriven.len() >= MAX_REDRIVEN {
            redriven.pop_first();
        }
        redriven.insert(message);
    }

    pub(super) fn note_size(&self, size: u64) {
        let mut gauge = self.gauge.lock();
        gauge.largest = gauge.largest.max(size);
    }
}

/// The room that admitted messages take up on limited queues until their commit has completed.
/// Drop it then, whether the commit succeeded or not.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    places: Vec<(Arc<Limit>, u64)>,
    /// The bytes that full queues have passed on as dead letters of the current message.
    pub(super) passed_on: u64,
    /// The number of dead letters that the unit of work has for each queue.
    pub(super) letters: BTreeMap<QueueName, u64>,
    /// A queue that cannot take the current message's dead letter until its move has finished.
    pub(super) switching: Option<QueueName>,
    /// The counts that wait for [`ManagerState::count_committed`].
    pub(super) tallies: Vec<Tally>,
    /// Whether a queue at its `reject-publish` limit has refused a dead letter.
    pub(crate) has_lost_copy: bool,
}

impl Reservations {
    /// Starts a new budget for the dead letters that full queues pass on.
    #[inline]
    pub(crate) fn begin_message(&mut self) {
        self.passed_on = 0;
    }
}

impl Drop for Reservations {
    fn drop(&mut self) {
        let without = |length: Length, size| Length {
            messages: length.messages.saturating_sub(1),
            bytes: length.bytes.saturating_sub(size),
        };
        for (limit, size) in &self.places {
            let mut gauge = limit.gauge.lock();
            gauge.reserved = without(gauge.reserved, *size);
            gauge.arrived = without(gauge.arrived, *size);
        }
    }
}

impl ManagerState {
    fn demand(&self, queue: &QueueState) -> Demand {
        let usage = self.consumers.usage(&queue.name);
        Demand {
            unacked: Length {
                messages: usage.unacked,
                bytes: usage.unacked_bytes,
            },
            credit: usage.credit,
        }
    }

    /// Reserves room for a message of `size` bytes. Returns false if it would exceed the limit.
    pub(super) fn reserve(
        &self,
        queue: &QueueState,
        (limit, arguments): (&Arc<Limit>, &Arguments),
        size: u64,
        reservations: &mut Reservations,
    ) -> bool {
        let (demand, now) = (self.demand(queue), self.now());
        let mut gauge = limit.gauge.lock();
        if !gauge.fits(arguments, (demand, now), Length::default(), size) {
            return false;
        }
        gauge.reserved = gauge.reserved.with(size);
        reservations.places.push((Arc::clone(limit), size));
        true
    }

    /// Returns whether a message of `size` bytes fits behind `pending`, without reserving room.
    pub(super) fn would_fit(
        &self,
        queue: &QueueState,
        (limit, arguments): (&Limit, &Arguments),
        pending: Length,
        size: u64,
    ) -> bool {
        let (demand, now) = (self.demand(queue), self.now());
        let mut gauge = limit.gauge.lock();
        gauge.fits(arguments, (demand, now), pending, size)
    }

    /// Returns the length of the ready messages of a `drop-head` queue, or `None` for any other.
    pub(super) fn droppable(&self, queue: &QueueState) -> Option<Length> {
        let declared = queue.declared.as_ref()?;
        let limit = declared.limit.as_ref()?;
        if declared.declaration.arguments.rejects_publishes() {
            return None;
        }
        let unacked = self.demand(queue).unacked;
        let gauge = limit.gauge.lock();
        Some(gauge.ready(unacked))
    }

    /// Subtracts a queue's damaged messages from its length. They cannot be discarded, so intact
    /// messages would be discarded in their place. Their size is unknown, so it is estimated high.
    fn without_damaged(&self, queue: &QueueState, ready: Length) -> Length {
        let damaged = self.store.damaged_messages(&queue.name);
        let bytes = damaged.saturating_mul(queue.attributes.load().max_message_length);
        Length {
            messages: ready.messages.saturating_sub(damaged),
            bytes: ready.bytes.saturating_sub(bytes),
        }
    }

    /// Claims the messages beyond the limit of a `drop-head` queue, and leaves them to the
    /// scheduler to discard. Returns true if the queue is still too long and must be checked again.
    pub(crate) fn drop_head(&self, queue: &Arc<QueueState>) -> bool {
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
        let mut claimed = Length::default();
        let (owner, mut is_served) = (self.new_owner(), false);
        while !queue.is_deleting() && !queue.is_gone() {
            let (mut demand, now) = (self.demand(queue), self.now());
            demand.unacked.messages += claimed.messages;
            demand.unacked.bytes += claimed.bytes;
            let (ready, credit) = limit.gauge.lock().measure(arguments, demand, now);
            let ready = match arguments.excess(ready, 0) {
                0 => ready,
                _ => self.without_damaged(queue, ready),
            };
            let excess = arguments.excess(ready, credit);
            if excess == 0 || self.declared.is_backlog_full(DeathReason::MaxLength) {
                return arguments.excess(ready, 0) > 0;
            }
            // Waiting consumers get the oldest messages, even if the dispatcher has not run yet.
            if !std::mem::replace(&mut is_served, true) {
                self.serve_consumers(&queue.name);
                continue;
            }
            let taken = self.store.take(&Take {
                queue: queue.name.clone(),
                owner,
                select: Select::Next,
                max: usize::try_from(excess).map_or(CLAIM_STEP, |it| it.min(CLAIM_STEP)),
                fifo: queue.attributes.load().delivery == Delivery::Fifo,
                skip_suspects: true,
                now,
            });
            // After an error, the periodic check of all queues tries again.
            let Some(taken) = taken.ok().filter(|it| !it.is_empty()) else {
                break;
            };
            claimed = (taken.iter()).fold(claimed, |length, it| length.with(it.header.size));
            if !redriven.is_empty() {
                for message in &taken {
                    if redriven.remove(&message.header.id.sequence) {
                        self.declared.losses.note(&queue.name, Loss::Redriven, now);
                    }
                }
            }
            let discards = taken.into_iter().map(|message| Discard {
                queue: Arc::clone(queue),
                owner,
                message,
                reason: DeathReason::MaxLength,
            });
            self.declared.add_to_backlog(discards);
            self.inbox.wake_loop();
        }
        false
    }
}
