//! One queue as everybody sees it: its attributes, its gets that wait, and the changes of its
//! counts that the loop has not taken yet.
//!
//! Nothing here decides. When a queue is put on the dirty list, [`super::ManagerState`] says.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use oncue_core::backout::UnitLimit;
use oncue_core::definition::QueueAttributes;
use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::queue::{Counts, SparseCounts};
use oncue_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::wake::Wakeups;

/// One queue as everybody sees it.
#[derive(Debug)]
pub struct QueueState {
    pub name: QueueName,
    /// Its attributes now.
    pub attributes: ArcSwap<QueueAttributes>,
    /// Unselective outside gets that wait now.
    pub waiting_inputs: AtomicU32,
    /// When the last of them ended, in milliseconds since the epoch; 0 for never.
    pub last_input_closed: AtomicU64,
    /// Told when messages became ready.
    pub arrivals: Notify,
    /// Limits units to one message while members of a failed unit of several are unsettled.
    unit_limit: Mutex<UnitLimit>,
    /// Whether it does. Every unit asks, and none has to wait for another to know.
    limited: AtomicBool,
    /// State conflicts in a row of this queue's trigger-style units.
    pub conflicts: AtomicU32,
    /// Clears that are under way.
    pub(crate) clears: AtomicU16,
    /// A message was completed since the last sweep.
    succeeded: AtomicBool,
    /// An attempt failed since the last sweep.
    failed: AtomicBool,
    pub(super) moving: Box<HotCounters>,
    /// The queue was deleted. One that is defined again under its name has another state.
    pub(super) gone: AtomicBool,
    /// The loop has found it idle, and nothing has been heard of it since: a sweep passes over it.
    /// Only the loop writes it.
    idle: AtomicBool,
    /// A put was refused for want of room, and the loop has not seen it yet.
    pub(super) refused: AtomicBool,
}

/// What moves with each message, in memory of its own: who asks for the rest need not
/// wait for another core that changes it.
#[derive(Debug)]
pub(super) struct HotCounters {
    pub(super) depth: AtomicI64,
    wakeups: Wakeups,
    pub(super) delta: Mutex<SparseCounts>,
    /// Commits that took messages off the queue for good.
    pub(super) removals: AtomicU64,
    /// Messages that applications and handlers put.
    puts: AtomicU64,
    /// When the change came that is not yet taken, in milliseconds since the epoch; 0 for none.
    pub(super) marked: AtomicU64,
    /// The same by the stopwatch, which no one sets.
    pub(super) marked_micros: AtomicU64,
}

/// A point in time by both clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// By the manager's, which people set and tests move.
    pub(crate) time: Timestamp,
    /// By the stopwatch, for what is measured.
    pub(crate) micros: u64,
}

impl QueueState {
    /// The state of a queue with these messages on it.
    #[must_use]
    pub fn new(name: QueueName, attributes: Arc<QueueAttributes>, counts: &Counts) -> Arc<Self> {
        Arc::new(Self {
            name,
            attributes: ArcSwap::new(attributes),
            waiting_inputs: AtomicU32::new(0),
            last_input_closed: AtomicU64::new(0),
            arrivals: Notify::new(),
            unit_limit: Mutex::new(UnitLimit::default()),
            limited: AtomicBool::new(false),
            conflicts: AtomicU32::new(0),
            clears: AtomicU16::new(0),
            succeeded: AtomicBool::new(false),
            failed: AtomicBool::new(false),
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
            idle: AtomicBool::new(false),
            refused: AtomicBool::new(false),
        })
    }

    /// All committed messages.
    #[must_use]
    pub fn depth(&self) -> u64 {
        u64::try_from(self.moving.depth.load(Ordering::Relaxed)).unwrap_or(0)
    }

    pub(crate) fn wakeups(&self) -> &Wakeups {
        &self.moving.wakeups
    }

    /// Messages were put that are not yet durable: wakes the waiting tasks that may begin on them.
    pub(crate) fn wake_for_uncommitted(&self) {
        if self.wakeups().has_uncommitted_waits() {
            self.arrivals.notify_waiters();
        }
    }

    /// Takes the change that has gathered. The dirty bit falls first, so a change that comes
    /// meanwhile puts the queue on the dirty list again.
    pub fn take_delta(&self) -> Counts {
        self.wakeups().clean();
        self.idle.store(false, Ordering::Relaxed);
        self.moving.delta.lock().take()
    }

    /// The loop has found the queue idle: sweeps pass over it until something is heard of it, and
    /// the memory that changes took is given back.
    pub(crate) fn rest(&self) {
        self.moving.delta.lock().trim();
        self.idle.store(true, Ordering::Relaxed);
    }

    /// Nothing has been heard of the queue since it was found idle. The dirty bit is set with every
    /// change, so a change whose event was lost shows here all the same.
    pub(crate) fn is_idle(&self) -> bool {
        self.idle.load(Ordering::Relaxed) && self.wakeups().is_clean()
    }

    /// The queue was deleted.
    pub(crate) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::SeqCst)
    }

    /// When the change came that [`QueueState::take_delta`] has just taken; once.
    pub(crate) fn take_marked(&self) -> Option<Moment> {
        let micros = self.moving.marked_micros.load(Ordering::Relaxed);
        let marked = self.moving.marked.swap(0, Ordering::Relaxed);
        (marked > 0).then_some(Moment {
            time: Timestamp(marked),
            micros,
        })
    }

    /// Commits so far that took messages off the queue for good: whether others got something done
    /// meanwhile.
    #[must_use]
    pub(crate) fn removals(&self) -> u64 {
        self.moving.removals.load(Ordering::Relaxed)
    }

    /// A put was refused for want of room since [`QueueState::take_refused`].
    pub(crate) fn is_refused(&self) -> bool {
        self.refused.load(Ordering::Relaxed)
    }

    /// The same, once.
    pub(crate) fn take_refused(&self) -> bool {
        self.is_refused() && self.refused.swap(false, Ordering::Relaxed)
    }

    /// Returns whether a success has been noted since the last sweep.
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

    pub(super) fn note_failure(&self) {
        self.failed.store(true, Ordering::Relaxed);
    }

    /// Returns whether a message succeeded, and whether an attempt failed, since the last call.
    pub(crate) fn take_outcomes(&self) -> (bool, bool) {
        let take = |flag: &AtomicBool| flag.swap(false, Ordering::Relaxed);
        (take(&self.succeeded), take(&self.failed))
    }

    /// Notes messages that were put.
    pub(crate) fn count_puts(&self, messages: u64) {
        self.moving.puts.fetch_add(messages, Ordering::Relaxed);
    }

    /// Messages that applications and handlers put since the host started.
    #[must_use]
    pub fn puts(&self) -> u64 {
        self.moving.puts.load(Ordering::Relaxed)
    }

    /// Units of this queue are limited to one message.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.limited.load(Ordering::Acquire)
    }

    /// Members of a failed unit of several: not yet given back, so that whoever takes one of them
    /// finds the limit.
    pub(crate) fn failed_together(&self, members: impl IntoIterator<Item = Sequence>) {
        self.limit(|limit| limit.failed(members));
    }

    /// Messages were settled: what their failed units limited is over.
    pub(crate) fn settled(&self, messages: impl IntoIterator<Item = Sequence>) {
        if self.is_limited() {
            self.limit(|limit| messages.into_iter().for_each(|one| limit.settled(one)));
        }
    }

    /// The queue was cleared: nothing limits units any more.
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
