//! The thread-safe state of one queue: its attributes, its waiting gets, and the count changes that
//! the scheduler has not collected yet.
//!
//! [`super::ManagerState`] decides when a queue is added to the scheduler's list of changed queues
//! (the dirty list).

use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering,
};

use arc_swap::ArcSwap;
use oncue_core::backout::UnitLimit;
use oncue_core::definition::QueueAttributes;
use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::queue::{Counts, SparseCounts};
use oncue_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::declared::DeclaredQueue;
use super::wake::Wakeups;

/// The state of one queue that all threads share.
#[derive(Debug)]
pub struct QueueState {
    pub name: QueueName,
    /// The queue's current attributes.
    pub attributes: ArcSwap<QueueAttributes>,
    /// The declaration and its state, if a client declared the queue.
    pub(crate) declared: Option<Box<DeclaredQueue>>,
    /// The number of unfiltered get requests from external consumers that are waiting on this
    /// queue.
    pub waiting_inputs: AtomicU32,
    /// When an external consumer's get request or subscription last ended, in milliseconds since
    /// the epoch. It is 0 if none has ended yet.
    pub last_input_closed: AtomicU64,
    /// Notified when messages become ready.
    pub arrivals: Notify,
    /// The limit on the number of messages per unit of work.
    ///
    /// After a multi-message unit fails, the limit is 1 until all of its messages are settled. This
    /// isolates a poison message.
    unit_limit: Mutex<UnitLimit>,
    /// Whether units of work are currently limited to one message. This mirrors `unit_limit`, so
    /// that it can be read without locking.
    limited: AtomicBool,
    /// The number of consecutive units of work that failed with a write conflict on key-value
    /// state. It is used only for handlers that get their own messages.
    pub conflicts: AtomicU32,
    /// The number of clear operations in progress.
    pub(crate) clears: AtomicU16,
    /// Whether a message was handled successfully since the last periodic sweep.
    succeeded: AtomicBool,
    /// The number of failed delivery attempts since the last periodic sweep. It saturates.
    failures: AtomicU8,
    pub(super) moving: Box<HotCounters>,
    /// Whether the queue was deleted. A new queue with the same name gets a new state.
    pub(super) gone: AtomicBool,
    /// A serial number that is assigned when the queue is registered. It distinguishes this queue
    /// from a deleted queue of the same name.
    pub(super) serial: AtomicU64,
    /// Whether the scheduler found the queue idle and has seen no change since. Its periodic check
    /// of all queues skips idle ones. Only the scheduler writes this flag.
    idle: AtomicBool,
    /// Set when a put is rejected because the queue is full. The scheduler clears the flag when it
    /// reads it.
    pub(super) refused: AtomicBool,
    /// Whether a client has requested the next message since the host started. Unlike
    /// `last_input_closed`, this does not delay the trigger.
    pub(super) polled: AtomicBool,
}

/// The fields that change with every message. They are allocated separately to avoid false sharing
/// with the read-mostly fields of [`QueueState`].
#[derive(Debug)]
pub(super) struct HotCounters {
    pub(super) depth: AtomicI64,
    wakeups: Wakeups,
    pub(super) delta: Mutex<SparseCounts>,
    /// The number of commits that removed messages from the queue.
    pub(super) removals: AtomicU64,
    /// The number of messages that applications and handlers have put.
    puts: AtomicU64,
    /// The time of the oldest wake-up from this queue that the scheduler has not yet handled, in
    /// milliseconds since the epoch. It is 0 if there is none.
    pub(super) marked: AtomicU64,
    /// The time of the oldest wake-up from this queue that the scheduler has not yet handled, in
    /// microseconds of the monotonic clock. It is used to measure latency.
    pub(super) marked_micros: AtomicU64,
}

/// An instant, recorded both as a millisecond timestamp and as a high-resolution reading for
/// measuring latency.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// The time on the manager's clock, which tests can advance.
    pub(crate) time: Timestamp,
    /// The monotonic time in microseconds since an arbitrary start, used to measure latency.
    pub(crate) micros: u64,
}

impl QueueState {
    /// Creates the state of a queue with the given message counts.
    #[must_use]
    pub fn new(name: QueueName, attributes: Arc<QueueAttributes>, counts: &Counts) -> Arc<Self> {
        Self::declared_as(name, attributes, counts, None)
    }

    /// Creates the state of a queue. `declared` is `Some` if a client declared the queue.
    pub(crate) fn declared_as(
        name: QueueName,
        attributes: Arc<QueueAttributes>,
        counts: &Counts,
        declared: Option<Box<DeclaredQueue>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            name,
            declared,
            attributes: ArcSwap::new(attributes),
            waiting_inputs: AtomicU32::new(0),
            last_input_closed: AtomicU64::new(0),
            arrivals: Notify::new(),
            unit_limit: Mutex::new(UnitLimit::default()),
            limited: AtomicBool::new(false),
            conflicts: AtomicU32::new(0),
            clears: AtomicU16::new(0),
            succeeded: AtomicBool::new(false),
            failures: AtomicU8::new(0),
            moving: Box::new(HotCounters {
                depth: AtomicI64::new(counts.depth()),
                wakeups: Wakeups::new(counts.ready.iter().sum()),
                delta: Mutex::default(),
                removals: AtomicU64::new(0),
                puts: AtomicU64::new(0),
                marked: AtomicU64::new(0),
                marked_micros: AtomicU64::new(0),
            }),
            gone: AtomicBool::new(false),
            serial: AtomicU64::new(0),
            idle: AtomicBool::new(false),
            refused: AtomicBool::new(false),
            polled: AtomicBool::new(false),
        })
    }

    /// Returns the number of committed messages on the queue.
    #[must_use]
    pub fn depth(&self) -> u64 {
        u64::try_from(self.moving.depth.load(Ordering::Relaxed)).unwrap_or(0)
    }

    pub(crate) fn wakeups(&self) -> &Wakeups {
        &self.moving.wakeups
    }

    /// Wakes the tasks that are waiting on this queue, if any of them is allowed to process a
    /// message before its put is durable.
    pub(crate) fn wake_for_uncommitted(&self) {
        if self.wakeups().has_uncommitted_waits() {
            self.arrivals.notify_waiters();
        }
    }

    /// Returns the change in the queue's message counts since the last call, and marks the queue as
    /// clean.
    pub fn take_delta(&self) -> Counts {
        // Clear the dirty flag first, so that a concurrent change notifies the scheduler again.
        self.wakeups().clean();
        self.idle.store(false, Ordering::Relaxed);
        self.moving.delta.lock().take()
    }

    /// Marks the queue as idle, so that the scheduler's periodic check skips it until it changes.
    /// Also frees the memory used to accumulate changes to its message counts.
    pub(crate) fn rest(&self) {
        self.moving.delta.lock().trim();
        self.idle.store(true, Ordering::Relaxed);
    }

    /// Returns whether the queue was marked as idle (see [`Self::rest`]) and has not changed since.
    pub(crate) fn is_idle(&self) -> bool {
        // Checking the dirty flag also detects a change whose notification to the scheduler was
        // lost.
        self.idle.load(Ordering::Relaxed) && self.wakeups().is_clean()
    }

    /// Returns whether the queue was deleted.
    pub(crate) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::SeqCst)
    }

    /// Returns and clears the time at which this queue woke the scheduler. Returns `None` if it has
    /// not done so since the last call.
    ///
    /// Call this after collecting the queue's changes with [`QueueState::take_delta`].
    pub(crate) fn take_marked(&self) -> Option<Moment> {
        let micros = self.moving.marked_micros.load(Ordering::Relaxed);
        let marked = self.moving.marked.swap(0, Ordering::Relaxed);
        (marked > 0).then_some(Moment {
            time: Timestamp(marked),
            micros,
        })
    }

    /// Returns the number of commits that have removed messages from the queue. Callers compare two
    /// readings to detect progress.
    #[must_use]
    pub(crate) fn removals(&self) -> u64 {
        self.moving.removals.load(Ordering::Relaxed)
    }

    /// Returns whether the queue has rejected a put for being full. [`QueueState::take_refused`]
    /// resets the flag.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused.load(Ordering::Relaxed)
    }

    /// Returns whether [`super::ManagerState::note_poll`] has been called for the queue.
    pub(crate) fn was_polled(&self) -> bool {
        self.polled.load(Ordering::SeqCst)
    }

    /// Records that a get found no message, which shows that a polling consumer is alive.
    pub(crate) fn note_empty_get(&self, now: Timestamp) {
        if let Some(declared) = &self.declared {
            declared.last_empty_get.store(now.0, Ordering::Relaxed);
        }
    }

    /// Returns the time of the last get that found a declared queue empty.
    pub(crate) fn last_empty_get(&self) -> Option<Timestamp> {
        let time = self
            .declared
            .as_ref()?
            .last_empty_get
            .load(Ordering::Relaxed);
        (time > 0).then_some(Timestamp(time))
    }

    /// Returns whether the queue has rejected a put for being full, and resets that flag.
    pub(crate) fn take_refused(&self) -> bool {
        self.is_refused() && self.refused.swap(false, Ordering::Relaxed)
    }

    /// Returns whether a message was handled successfully since the scheduler last called
    /// [`Self::take_outcomes`].
    #[inline]
    pub(crate) fn has_succeeded(&self) -> bool {
        self.succeeded.load(Ordering::Relaxed)
    }

    /// Notes that a handler committed a message or a consumer acknowledged one.
    #[inline]
    pub(crate) fn note_success(&self) {
        // Other cores read this cache line for each message, so it is written once per sweep.
        if !self.has_succeeded() {
            self.succeeded.store(true, Ordering::Relaxed);
        }
    }

    /// Counts a failed attempt for the `queue-failing` alarm.
    pub(crate) fn note_failure(&self) {
        let order = Ordering::Relaxed;
        let _ = (self.failures).fetch_update(order, order, |count| count.checked_add(1));
    }

    /// Returns whether any attempt to handle this queue's messages succeeded since the last call,
    /// and how many attempts failed.
    pub(crate) fn take_outcomes(&self) -> (bool, u8) {
        let has_succeeded = self.succeeded.swap(false, Ordering::Relaxed);
        (has_succeeded, self.failures.swap(0, Ordering::Relaxed))
    }

    /// Adds to the count of messages put.
    pub(crate) fn count_puts(&self, messages: u64) {
        self.moving.puts.fetch_add(messages, Ordering::Relaxed);
    }

    /// Returns the number of messages that applications and handlers have put since the host
    /// started.
    #[must_use]
    pub fn puts(&self) -> u64 {
        self.moving.puts.load(Ordering::Relaxed)
    }

    /// Returns whether this queue's units of work are currently limited to one message.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.limited.load(Ordering::Acquire)
    }

    /// Records that a batch of messages has failed. The queue is then processed one message at a
    /// time until all `members` of the batch are settled.
    ///
    /// Call this before releasing the messages, so that the next task sees the limit.
    pub(crate) fn failed_together(&self, members: impl IntoIterator<Item = Sequence>) {
        self.limit(|limit| limit.failed(members));
    }

    /// Records that `messages` have been settled.
    ///
    /// If no message of a failed batch remains, this lets the queue be processed in batches again.
    pub(crate) fn settled(&self, messages: impl IntoIterator<Item = Sequence>) {
        if self.is_limited() {
            self.limit(|limit| messages.into_iter().for_each(|one| limit.settled(one)));
        }
    }

    /// Re-enables batching once the queue is empty.
    ///
    /// After a batch fails, the queue is processed one message at a time to find the message that
    /// caused the failure.
    pub(crate) fn lift_limit(&self) {
        if self.is_limited() {
            self.limit(UnitLimit::clear);
        }
    }

    fn limit(&self, change: impl FnOnce(&mut UnitLimit)) {
        let mut limit = self.unit_limit.lock();
        change(&mut limit);
        let is_limited = limit.messages(2) == 1;
        self.limited.store(is_limited, Ordering::Release);
    }
}
