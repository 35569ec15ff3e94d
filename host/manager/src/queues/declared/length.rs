//! Enforces `x-max-length` and `x-max-length-bytes`, which count only ready messages.
//!
//! The store does not count the bytes of ready messages, so the gauge has only bounds for them.
//! Messages are dropped by the lower bound and admitted by the upper bound. If the bounds disagree
//! about the limit, the ready messages of a short queue are read and measured.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::declared::{Arguments, DeathReason, Length};
use oncue_core::definition::Delivery;
use oncue_core::message::{Message, Sequence};
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{OwnerId, Put};
use oncue_store::{Browse, Select, Take};
use parking_lot::{Mutex, MutexGuard};

use super::losses::Loss;
use super::tally::Tally;
use super::{CLAIM_STEP, Discard};
use crate::queues::{ManagerState, QueueState};

/// How long a queue may exceed its length limit while its consumers have room for the extra
/// messages, in milliseconds. After this time, the consumers are assumed not to be taking the
/// messages.
const DELIVERY_GRACE: Millis = 250;

/// The maximum number of redriven dead letters that are tracked per queue, in order to raise an
/// alarm if the length limit drops one of them.
const MAX_REDRIVEN: usize = 100_000;

/// The maximum number of ready messages that are read from the store to compute a queue's exact
/// size. This bounds the cost of checking the length limit on a put.
const MAX_MEASURED: usize = 256;

/// The state of one queue's length limit.
#[derive(Debug)]
pub(super) struct Limit {
    /// The counters that track the queue's length. The store takes this lock when it reports a
    /// change, so do not call the store or the queue's consumers while holding it.
    gauge: Mutex<Gauge>,
    /// The messages that were redriven to the queue. Dropping one of them raises an alarm.
    ///
    /// This lock is also held while messages are dropped, so that two threads do not both drop
    /// messages for the same excess.
    dropping: Mutex<BTreeSet<Sequence>>,
}

#[derive(Debug, Default)]
struct Gauge {
    ready: i64,
    depth: i64,
    /// The size of all bodies, whether their messages are ready or not.
    bytes: i64,
    /// The size of the largest body that has arrived since the gauge was created. It is kept only
    /// for `drop-head` queues, by [`super::BodySizes`].
    largest: u64,
    /// An upper bound for the total size of the bodies that were already on the queue when the
    /// gauge was created. Their individual sizes are unknown.
    recovered: u64,
    /// The total size of all reservations so far. It wraps around.
    admitted: u64,
    /// A wrapping counter that is incremented whenever in-flight messages are removed or returned
    /// to the queue. A change shows that an earlier count of unacknowledged messages is outdated.
    settled: u64,
    /// The idempotency keys of the puts that currently have space reserved on the queue. Space is
    /// reserved only once per key.
    keys: BTreeSet<String>,
    /// The number and size of the messages that were admitted, but whose publishers are still
    /// waiting for the result of the commit.
    reserved: Length,
    /// The part of `reserved` that the store already reports as being on the queue. It is
    /// subtracted so that those messages are not counted twice.
    arrived: Length,
    /// Since when the queue has been beyond its limit.
    over_since: Option<Timestamp>,
}

/// The number and size of a queue's unacknowledged messages, and how many more messages its
/// consumers can accept.
#[derive(Clone, Copy)]
struct Demand {
    unacked: Length,
    credit: u64,
    is_limited_by_memory: bool,
}

fn unsigned(count: i64) -> u64 {
    u64::try_from(count).unwrap_or(0)
}

impl Gauge {
    /// Returns the number of messages that are neither ready nor held by a consumer.
    fn others(&self, unacked: Length) -> u64 {
        unsigned(self.depth - self.ready).saturating_sub(unacked.messages)
    }

    /// Returns an upper bound for the number and total size of the messages that are ready for
    /// delivery. `unacked` describes the messages that consumers hold.
    fn at_most(&self, unacked: Length) -> Length {
        let messages = unsigned(self.ready);
        let bytes = match messages {
            0 => 0,
            _ => unsigned(self.bytes).saturating_sub(unacked.bytes),
        };
        Length { messages, bytes }
    }

    /// Returns a lower bound for the number and total size of the messages that are ready for
    /// delivery. `unacked` describes the messages that consumers hold.
    fn at_least(&self, unacked: Length) -> Length {
        let (mut ready, others) = (self.at_most(unacked), self.others(unacked));
        if others > 0 {
            let held = others.saturating_mul(self.largest);
            ready.bytes = (ready.bytes).saturating_sub(held.saturating_add(self.recovered));
        }
        ready
    }

    /// Returns by how many messages the queue may exceed its length limit. This is normally
    /// `credit`, the number of messages that consumers can accept now. It is 0 once the queue has
    /// been over its limit for [`DELIVERY_GRACE`].
    fn excuse(&mut self, arguments: &Arguments, ready: Length, credit: u64, now: Timestamp) -> u64 {
        if arguments.excess(ready, 0) == 0 {
            self.over_since = None;
            return credit;
        }
        let is_in_time = now.since(*self.over_since.get_or_insert(now)) < DELIVERY_GRACE;
        if is_in_time { credit } else { 0 }
    }

    /// Returns whether another message of `size` bytes fits within the queue's length limit.
    /// `pending` counts the messages that the caller is already adding without having reserved
    /// space. `credit` is the number of messages that consumers can accept now.
    fn fits(
        &mut self,
        arguments: &Arguments,
        (ready, credit, now): (Length, u64, Timestamp),
        pending: Length,
        size: u64,
    ) -> bool {
        let credit = self.excuse(arguments, ready, credit, now);
        let (reserved, arrived) = (self.reserved, self.arrived);
        let expected = Length {
            messages: ready.messages + pending.messages + reserved.messages - arrived.messages,
            bytes: ready.bytes + pending.bytes + reserved.bytes - arrived.bytes,
        };
        let fits_alone = arguments.excess(Length::default().with(size), 0) == 0;
        fits_alone && arguments.excess(expected.with(size), credit) == 0
    }

    /// Returns a running total of the bytes that were reserved for puts and are no longer waiting
    /// to reach the store. The total wraps around, so only the difference between two readings is
    /// meaningful.
    fn landed(&self) -> u64 {
        (self.admitted).wrapping_sub(self.reserved.bytes - self.arrived.bytes)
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
            recovered: unsigned(counts.bytes),
            ..Gauge::default()
        };
        Arc::new(Self {
            gauge: Mutex::new(gauge),
            dropping: Mutex::default(),
        })
    }

    /// Applies `delta` to the tracked length of the queue. Returns true if the queue may now have
    /// to drop messages to stay within its length limit.
    pub(super) fn changed(&self, arguments: &Arguments, delta: &Counts) -> bool {
        let (ready, depth) = (delta.counted(0), delta.depth());
        let mut gauge = self.gauge.lock();
        gauge.ready += ready;
        gauge.depth += depth;
        gauge.bytes += delta.bytes;
        if delta.in_unit < 0 || delta.leased < 0 {
            gauge.settled = gauge.settled.wrapping_add(1);
        }
        gauge.recovered = gauge.recovered.min(unsigned(gauge.bytes));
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

    /// Returns whether a put with this idempotency key is being committed.
    pub(super) fn has_reserved(&self, key: &str) -> bool {
        self.gauge.lock().keys.contains(key)
    }

    /// Records the size of a body that is about to be committed to the queue.
    pub(super) fn note_size(&self, size: u64) {
        let mut gauge = self.gauge.lock();
        gauge.largest = gauge.largest.max(size);
    }
}

/// A guard that reserves space on length-limited queues for the messages of a pending commit. Drop
/// it once the commit has succeeded or failed.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    places: Vec<(Arc<Limit>, u64, Option<String>)>,
    /// The total size of the dead letters created so far from the current message, in bytes. A full
    /// queue creates them when it rejects the message and forwards it to its dead-letter exchange.
    /// The total is checked against the fan-out limit.
    pub(super) passed_on: u64,
    /// The number of dead letters that the unit of work has for each queue.
    pub(super) letters: BTreeMap<QueueName, u64>,
    /// Set if the current message must be dead-lettered to a queue that is moving to another
    /// manager. The value is that queue, which cannot accept the message until the move has
    /// finished.
    pub(super) switching: Option<QueueName>,
    /// The updates to counters and alarms that [`ManagerState::count_committed`] applies if the
    /// commit succeeds.
    pub(super) tallies: Vec<Tally>,
    /// Whether a dead letter failed to reach a destination. Either a full `reject-publish` queue
    /// refused it, or it came from a queue with at-least-once dead-lettering and reached no queue.
    pub(crate) has_lost_copy: bool,
}

impl Reservations {
    /// Resets [`Self::passed_on`] before the next message, because the fan-out limit on dead
    /// letters applies to each message separately.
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
        for (limit, size, key) in &self.places {
            let mut gauge = limit.gauge.lock();
            gauge.reserved = without(gauge.reserved, *size);
            gauge.arrived = without(gauge.arrived, *size);
            if let Some(key) = key {
                gauge.keys.remove(key);
            }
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
            is_limited_by_memory: usage.is_limited_by_memory,
        }
    }

    /// Reads a queue's unexpired ready messages from the store, and returns their number and total
    /// size. Returns `None` if there are more than [`MAX_MEASURED`], or if the read fails.
    #[cold]
    fn measure(&self, queue: &QueueState, ready: Length) -> Option<Length> {
        if ready.messages > MAX_MEASURED as u64 {
            return None;
        }
        let page = self.store.browse(&Browse {
            queue: queue.name.clone(),
            cursor: None,
            max: MAX_MEASURED,
            now: self.now(),
            ready_only: true,
        });
        let page = page.ok().filter(|it| it.next.is_none())?;
        let sizes = page.messages.iter().map(|it| it.message.header.size);
        Some(sizes.fold(Length::default(), Length::with))
    }

    /// Checks whether a message of `size` bytes fits within the queue's length limit, and if so
    /// returns the locked gauge. `pending` is the length of the caller's earlier messages that have
    /// no reservation.
    fn find_room<'a>(
        &self,
        queue: &QueueState,
        (limit, arguments): (&'a Limit, &Arguments),
        pending: Length,
        size: u64,
    ) -> Option<MutexGuard<'a, Gauge>> {
        let (demand, now) = (self.demand(queue), self.now());
        let (unacked, credit) = (demand.unacked, demand.credit);
        let mut gauge = limit.gauge.lock();
        let ready = gauge.at_most(unacked);
        if gauge.fits(arguments, (ready, credit, now), pending, size) {
            return Some(gauge);
        }
        if arguments.max_length_bytes.is_none() || gauge.others(unacked) == 0 {
            return None;
        }
        let landed = gauge.landed();
        drop(gauge);
        let measured = self.measure(queue, ready)?;
        let mut gauge = limit.gauge.lock();
        // The measurement may have missed the puts that were committed in the meantime.
        let missed = unsigned(gauge.landed().wrapping_sub(landed).cast_signed());
        let ready = Length {
            messages: unsigned(gauge.ready),
            bytes: measured.bytes.saturating_add(missed),
        };
        let fits = gauge.fits(arguments, (ready, credit, now), pending, size);
        fits.then_some(gauge)
    }

    /// Reserves room for a put, unless it repeats an earlier put and so adds no message. Returns
    /// false if a new message of its size could exceed the limit.
    pub(super) fn reserve(
        &self,
        queue: &QueueState,
        (limit, arguments): (&Arc<Limit>, &Arguments),
        put: &Put,
        reservations: &mut Reservations,
    ) -> bool {
        let (size, key) = (put.header.size, put.key.as_ref().map(|it| it.key.as_str()));
        // A reservation ends after its commit, so this order of the checks misses no put.
        let is_repeat = key.is_some_and(|key| {
            limit.has_reserved(key)
                || matches!(self.store.key(&queue.name, key, self.now()), Ok(Some(_)))
        });
        let room = self.find_room(queue, (limit.as_ref(), arguments), Length::default(), size);
        let Some(mut gauge) = room else {
            if !is_repeat {
                self.report_full(queue, arguments, size);
            }
            return false;
        };
        // The put keeps its `max_depth`, because it must become the message if the original fails.
        if is_repeat || key.is_some_and(|key| gauge.keys.contains(key)) {
            return true;
        }
        gauge.reserved = gauge.reserved.with(size);
        gauge.admitted = gauge.admitted.wrapping_add(size);
        let key = key.map(str::to_owned);
        if let Some(key) = &key {
            gauge.keys.insert(key.clone());
        }
        reservations.places.push((Arc::clone(limit), size, key));
        true
    }

    /// Returns whether a message of `size` bytes fits within the queue's length limit, without
    /// reserving room. `pending` is the length of the caller's earlier messages that have no
    /// reservation. If the message does not fit, it is reported as refused.
    pub(super) fn would_fit(
        &self,
        queue: &QueueState,
        limit: (&Limit, &Arguments),
        pending: Length,
        size: u64,
    ) -> bool {
        let fits = self.find_room(queue, limit, pending, size).is_some();
        if !fits {
            self.report_full(queue, limit.1, size);
        }
        fits
    }

    /// Raises the alarm `queue-full` for a refused message of `size` bytes, unless the message
    /// would not even fit into the empty queue.
    #[cold]
    fn report_full(&self, queue: &QueueState, arguments: &Arguments, size: u64) {
        if arguments.excess(Length::default().with(size), 0) == 0 {
            self.refused_for_room(&queue.name);
        }
    }

    /// Returns an upper bound for the number and total size of a queue's ready messages. Returns
    /// `None` unless the queue enforces a length limit by dropping messages (`drop-head`).
    pub(super) fn droppable(&self, queue: &QueueState) -> Option<Length> {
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
    /// `unacked` is an earlier count of the unacknowledged messages, and `settled` is the value of
    /// [`Gauge::settled`] at that time. If that counter has changed since, `unacked` is outdated
    /// and is ignored.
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

    /// Enforces a `drop-head` length limit, by claiming the excess messages at the front of the
    /// queue for the scheduler to discard. Returns true if the queue is still too long and must be
    /// checked again.
    pub(crate) fn drop_head(&self, queue: &Arc<QueueState>) -> bool {
        self.drop_head_until(queue, QueueState::is_deleting)
    }

    /// Works like [`Self::drop_head`], but also on a queue that is being deleted. Claims no more
    /// messages once `must_stop` returns true.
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
        while !must_stop(queue) && !queue.is_gone() {
            let latest = limit.gauge.lock().settled;
            if std::mem::replace(&mut settled, latest) != latest {
                claimed = Length::default();
            }
            let (mut demand, now) = (self.demand(queue), self.now());
            if self.is_served_by_handler(queue) {
                // A handler has no prefetch limit, so only the grace period bounds the excess.
                demand.credit = u64::MAX;
            }
            demand.unacked.messages += claimed.messages;
            demand.unacked.bytes += claimed.bytes;
            let held = (demand.unacked, settled);
            let ready = self.certain_length(queue, (limit.as_ref(), arguments), held);
            let credit = (limit.gauge.lock()).excuse(arguments, ready, demand.credit, now);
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
                fifo: queue.is_quorum() || queue.attributes.load().delivery == Delivery::Fifo,
                skip_suspects: true,
                now,
            });
            // After an error, the periodic check of all queues tries again.
            let Some(taken) = taken.ok().filter(|it| !it.is_empty()) else {
                break;
            };
            claimed = (taken.iter()).fold(claimed, |length, it| length.with(it.header.size));
            for message in &taken {
                if redriven.remove(&message.header.id.sequence) {
                    self.declared.losses.note(&queue.name, Loss::Redriven, now);
                } else if demand.is_limited_by_memory && arguments.dead_letter_exchange.is_none() {
                    self.declared.losses.note(&queue.name, Loss::Unsent, now);
                } else {
                    self.note_if_unhandled(queue);
                }
            }
            self.discard_overflow(queue, owner, taken);
        }
        false
    }

    /// Passes the messages that a length limit has pushed out to the scheduler, which removes them.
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
