//! Enforces `x-max-length` and `x-max-length-bytes`, which count only ready messages.
//!
//! The store does not count the bytes of ready messages, so the gauge has only bounds for them.
//! Messages are dropped by the lower bound and admitted by the upper bound. If the bounds disagree
//! about the limit, the ready messages of a short queue are read and measured.

mod drop_head;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::declared::{Arguments, Length};
use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::Put;
use oncue_store::Browse;
use parking_lot::{Mutex, MutexGuard};

use super::tally::Tally;
use crate::queues::{ManagerState, QueueState};

/// How long a queue may exceed its length limit while consumers have prefetch capacity for the
/// extra messages, in milliseconds. After this time, the limit is enforced anyway.
const DELIVERY_GRACE: Millis = 250;

/// The maximum number of redriven messages that are tracked per queue, so that an alarm can be
/// raised if the length limit drops one of them.
const MAX_REDRIVEN: usize = 100_000;

/// The maximum number of ready messages to read when measuring a queue's size in bytes. This bounds
/// the cost of a length check during a put.
const MAX_MEASURED: usize = 256;

/// The state of one queue's length limit.
#[derive(Debug)]
pub(super) struct Limit {
    /// The counters that track the queue's length.
    ///
    /// To avoid deadlock, do not call the store or the queue's consumers while holding this lock.
    /// The store acquires it when reporting a change.
    gauge: Mutex<Gauge>,
    /// The redriven messages on the queue, tracked so that dropping one raises an alarm.
    ///
    /// This lock is also held while dropping excess messages, because concurrent threads would drop
    /// too many.
    dropping: Mutex<BTreeSet<Sequence>>,
}

#[derive(Debug, Default)]
struct Gauge {
    ready: i64,
    depth: i64,
    /// The size of all bodies, whether their messages are ready or not.
    bytes: i64,
    /// The size of the largest message body that has arrived so far. It is tracked only for
    /// `drop-head` queues (see [`super::BodySizes`]).
    largest: u64,
    /// An upper bound for the total body size of the messages that were on the queue before their
    /// individual sizes could be observed.
    recovered: u64,
    /// A running total of the bytes that have passed the queue's length check. It wraps on
    /// overflow, so only differences are meaningful.
    admitted: u64,
    /// A wrapping counter that is incremented whenever unacknowledged messages are removed or
    /// requeued.
    ///
    /// A caller that has counted those messages can compare two readings to detect that its count
    /// is stale.
    settled: u64,
    /// The idempotency keys of the puts that are waiting to commit, so that a retry is not counted
    /// against the length limit twice.
    keys: BTreeSet<String>,
    /// The queue space reserved for puts that have passed the length check and are waiting for
    /// their commit to complete.
    reserved: Length,
    /// The puts that are already on the queue but still hold a space reservation. Length checks
    /// subtract them to avoid counting them twice.
    arrived: Length,
    /// When the queue began to exceed its length limit, or `None` if it is within the limit.
    over_since: Option<Timestamp>,
    /// Whether the limit has pushed out a message since the queue's alarms were last checked.
    has_pushed_out: bool,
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
    /// Returns the number of messages that are neither ready nor among the `unacked` messages, such
    /// as delayed messages.
    fn others(&self, unacked: Length) -> u64 {
        unsigned(self.depth - self.ready).saturating_sub(unacked.messages)
    }

    /// Returns the number of ready messages, and an upper bound for their total size.
    ///
    /// The bound is the size of all messages on the queue, minus that of the `unacked` messages.
    fn at_most(&self, unacked: Length) -> Length {
        let messages = unsigned(self.ready);
        let bytes = match messages {
            0 => 0,
            _ => unsigned(self.bytes).saturating_sub(unacked.bytes),
        };
        Length { messages, bytes }
    }

    /// Returns the number of ready messages, and a lower bound for their total size.
    ///
    /// `unacked` gives the number and size of the unacknowledged messages, which are excluded.
    fn at_least(&self, unacked: Length) -> Length {
        // The sizes of the other messages that are not ready, such as delayed ones, are unknown.
        // Assume that they are as large as possible.
        let (mut ready, others) = (self.at_most(unacked), self.others(unacked));
        if others > 0 {
            let held = others.saturating_mul(self.largest);
            ready.bytes = (ready.bytes).saturating_sub(held.saturating_add(self.recovered));
        }
        ready
    }

    /// Returns how many messages the queue may currently hold beyond its length limit.
    ///
    /// The allowance is `credit`, the number of messages that consumers can accept right away. It
    /// drops to 0 once the queue has been over its limit for [`DELIVERY_GRACE`].
    fn excuse(&mut self, arguments: &Arguments, ready: Length, credit: u64, now: Timestamp) -> u64 {
        if arguments.excess(ready, 0) == 0 {
            self.over_since = None;
            return credit;
        }
        let is_in_time = now.since(*self.over_since.get_or_insert(now)) < DELIVERY_GRACE;
        if is_in_time { credit } else { 0 }
    }

    /// Returns whether another message of `size` bytes fits within the queue's length limit.
    ///
    /// The `ready` messages and the caller's uncommitted `pending` puts both count towards the
    /// limit. `credit` is the number of messages that consumers can accept right away, and briefly
    /// raises the limit.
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

    /// Returns a running total of the bytes in finished puts, whether they succeeded or not.
    ///
    /// The difference between two readings bounds how much was added to the queue in between. The
    /// total wraps on overflow.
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

    /// Records that a message is about to be redriven to the queue, so that an alarm is raised if
    /// the length limit drops it.
    pub(super) fn note_redriven(&self, message: Sequence) {
        let mut redriven = self.dropping.lock();
        if redriven.len() >= MAX_REDRIVEN {
            redriven.pop_first();
        }
        redriven.insert(message);
    }

    /// Returns whether a put with this idempotency key has reserved space on the queue and is still
    /// waiting for its commit.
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
    /// The number of bytes copied so far while full `reject-publish-dlx` queues dead-letter the
    /// current message.
    ///
    /// It is capped to bound the work per message. [`Self::begin_message`] resets it.
    pub(super) passed_on: u64,
    /// The number of dead letters that this unit of work will put, by destination queue.
    pub(super) letters: BTreeMap<QueueName, u64>,
    /// The queue that prevented the current message from being dead-lettered, because it is moving
    /// to another queue manager. The message must wait until the move has finished.
    pub(super) switching: Option<QueueName>,
    /// Metric and alarm updates that are deferred until the unit of work commits.
    /// [`ManagerState::count_committed`] applies them.
    pub(super) tallies: Vec<Tally>,
    /// Whether a dead letter failed to reach a destination. This is set in two cases:
    ///
    /// - A full `reject-publish` queue refused the dead letter.
    /// - The source queue uses at-least-once dead-lettering, and the dead letter reached no queue.
    pub(crate) has_lost_copy: bool,
}

impl Reservations {
    /// Resets the per-message budget for dead-letter copies. Call this before processing each
    /// message.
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

    /// Checks whether a message of `size` bytes fits within the queue's length limit.
    ///
    /// If it fits, returns a lock guard with which the caller can reserve the space. `pending`
    /// counts the caller's earlier, uncommitted puts, which also need space.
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

    /// Reserves queue space for `put`, or returns false if the put could exceed the length limit.
    ///
    /// A retry of an earlier put with the same idempotency key reserves nothing, because it adds no
    /// message.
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
    /// reserving space. If the queue is too full, raises the `queue-full` alarm.
    ///
    /// `pending` counts the caller's earlier, uncommitted puts, which also need space.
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
}
