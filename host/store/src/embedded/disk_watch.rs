//! Detects a disk that hangs or keeps failing reads.
//!
//! Neither condition proves that data is corrupt, and both can end by themselves. They are kept
//! only in memory, so they never mark the store as damaged or cause a message to be skipped.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::Clock;

/// The number of seconds that a commit or a read may wait for the disk before the store counts as
/// stalled.
const STALL_SECONDS: u64 = 60;

/// The time for which reads must keep failing before the failure counts as persistent.
const PERSISTENT_AFTER: Duration = Duration::from_secs(10);

/// The time without a failed read after which the disk counts as readable again. It spans several
/// retries of a handler that is backing off.
const RECOVERED_AFTER: Duration = Duration::from_secs(300);

/// The minimum time between two log entries about failed reads.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The stopwatch time at which the committer began to wait for the disk, rounded up to seconds. It
/// is zero while the committer is not waiting.
#[derive(Default)]
pub(super) struct DiskWait(AtomicU64);

impl DiskWait {
    pub(super) fn begin(&self, now: Duration) {
        self.0.store(now.as_secs() + 1, Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    pub(super) fn seconds(&self, clock: &dyn Clock) -> u64 {
        match self.0.load(Ordering::Relaxed) {
            0 => 0,
            since => clock.stopwatch().as_secs().saturating_sub(since),
        }
    }

    pub(super) fn is_overdue(&self, clock: &dyn Clock) -> bool {
        self.seconds(clock) >= STALL_SECONDS
    }
}

/// The stopwatch times at which the unfinished reads of large bodies began. Such a read takes no
/// lock that a commit needs, so [`DiskWait`] would never notice that it hangs.
#[derive(Default)]
pub(super) struct BodyReads(Mutex<Vec<Duration>>);

/// An unfinished read. Dropping it ends the read.
pub(super) struct BodyRead<'a>(&'a BodyReads, Duration);

impl BodyReads {
    pub(super) fn begin(&self, now: Duration) -> BodyRead<'_> {
        self.0.lock().push(now);
        BodyRead(self, now)
    }

    pub(super) fn is_overdue(&self, clock: &dyn Clock) -> bool {
        let oldest = self.0.lock().iter().min().copied();
        oldest.is_some_and(|it| clock.stopwatch() >= it + Duration::from_secs(STALL_SECONDS))
    }
}

impl Drop for BodyRead<'_> {
    fn drop(&mut self) {
        let mut reads = self.0.0.lock();
        if let Some(index) = reads.iter().position(|it| *it == self.1) {
            reads.swap_remove(index);
        }
    }
}

/// The current series of failed reads, if any.
#[derive(Default)]
pub(super) struct ReadFailures(Mutex<Option<Series>>);

/// A series of failed reads that are less than [`RECOVERED_AFTER`] apart.
struct Series {
    first: Duration,
    last: Duration,
    next_log: Duration,
    /// The description of the latest failure.
    what: String,
}

impl ReadFailures {
    /// Records and logs a failed read, which `what` describes.
    pub(super) fn record(&self, what: &str, now: Duration) {
        let mut slot = self.0.lock();
        let series = slot.get_or_insert_with(|| Series {
            first: now,
            last: now,
            next_log: now,
            what: String::new(),
        });
        series.last = now;
        what.clone_into(&mut series.what);
        if now >= series.next_log {
            series.next_log = now + LOG_INTERVAL;
            drop(slot);
            tracing::warn!(error = %what, "could not read from the store's files; check \
                the disk, the free memory and the limit on open files");
        }
    }

    /// Ends the series if no read has failed for [`RECOVERED_AFTER`].
    pub(super) fn expire(&self, clock: &dyn Clock) {
        let mut slot = self.0.lock();
        slot.take_if(|series| clock.stopwatch() >= series.last + RECOVERED_AFTER);
    }

    /// Describes the latest failure if reads have kept failing for [`PERSISTENT_AFTER`].
    pub(super) fn persistent(&self) -> Option<String> {
        let slot = self.0.lock();
        let series = slot.as_ref()?;
        (series.last >= series.first + PERSISTENT_AFTER).then(|| series.what.clone())
    }
}
