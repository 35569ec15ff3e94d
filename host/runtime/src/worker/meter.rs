//! Measures how long a task has run, which decides its lane in the executor.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

/// Guest time after which a task goes to the low lane, in microseconds.
const HIGH_LANE: u64 = 5_000;

/// A task past that time stays in the high lane while its messages take less than this on average,
/// in microseconds, and the one in flight less than [`HIGH_LANE`].
const SHORT_MESSAGE: u64 = 1_000;

/// The time that a task has spent on a worker, waits excluded.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    pub(super) micros: AtomicU64,
    /// Those of the message in flight, from the first time that it gave way.
    pub(super) message: AtomicU64,
    /// Messages that were begun.
    pub(super) messages: AtomicU64,
    /// A message was begun since the task was last given way to.
    pub(super) fresh: AtomicBool,
    pub(super) since: Mutex<Option<Instant>>,
}

impl Meter {
    pub(super) fn begin(&self) {
        *self.since.lock() = Some(Instant::now());
    }

    pub(super) fn end(&self) {
        let Some(since) = self.since.lock().take() else {
            return;
        };
        let spent = micros(since);
        self.micros.fetch_add(spent, Ordering::Relaxed);
        // A message that began in between took a part of it, which is not worth a look at the clock
        // for every message: less than a tick.
        if self.fresh.swap(false, Ordering::Relaxed) {
            self.message.store(0, Ordering::Relaxed);
        } else {
            self.message.fetch_add(spent, Ordering::Relaxed);
        }
    }

    /// The task begins with its next message.
    pub(crate) fn begin_message(&self) {
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.fresh.store(true, Ordering::Relaxed);
    }

    /// Whether the task still belongs to the high lane.
    pub(super) fn is_high(&self) -> bool {
        let spent = self.micros();
        let short = || {
            self.message.load(Ordering::Relaxed) <= HIGH_LANE
                && spent / self.messages.load(Ordering::Relaxed).max(1) <= SHORT_MESSAGE
        };
        spent <= HIGH_LANE || short()
    }

    /// Microseconds up to now.
    pub(crate) fn micros(&self) -> u64 {
        let now = self.since.lock().map_or(0, micros);
        self.micros.load(Ordering::Relaxed) + now
    }
}

fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX)
}
