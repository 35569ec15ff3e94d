//! The disk guard, a background thread that monitors the directory and its free space, checkpoints
//! the log, and requests flushes and compactions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::key_expiry;
use super::reclaim::{GAIN_MIN, Load, Reclaim};
use crate::disk::is_shortage;
use crate::embedded::engine::Engine;
use crate::embedded::state::StoreState;
use crate::{StopReason, fail_point};

/// The interval over which write activity is measured, to decide when to run idle-time maintenance.
/// The store is idle if it writes less than [`GAIN_MIN`] bytes in one interval.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The maximum number of table and blob files of each keyspace that one periodic check examines.
const FILES_PER_CHECK: usize = 128;

pub(crate) struct DiskGuard {
    shared: Arc<StoreState>,
    /// Whether the current failure to write a checkpoint has already been logged.
    has_warned: bool,
    /// The state for measuring write activity, as `(time elapsed in the current interval, total
    /// bytes logged before it)`. Each interval lasts [`QUIET_TIME`].
    watched: (Duration, u64),
    reclaim: Reclaim,
}

impl DiskGuard {
    pub(crate) fn new(shared: Arc<StoreState>) -> Self {
        // Replayed batches do not count as load, so they are flushed after the first idle period.
        let weight = |engine: &Engine| engine.layers.lock().end.weight;
        let replayed = shared.engine.read().as_ref().map_or(0, weight);
        Self {
            shared,
            has_warned: false,
            watched: (Duration::ZERO, replayed),
            reclaim: Reclaim::default(),
        }
    }

    /// Runs the periodic checks until the store closes.
    pub(crate) fn run(mut self) {
        while self.shared.wait_interval() {
            assert!(!fail_point::hit(fail_point::GUARD_PANIC), "a fail point");
            self.step();
        }
    }

    pub(crate) fn step(&mut self) {
        let shared = self.shared.clone();
        let Some(engine) = &*shared.engine.read() else {
            return;
        };
        let is_missing = shared.stop_if_displaced(Some(engine))
            || shared.stop_if_tables_lost(engine, FILES_PER_CHECK)
            || shared.stop_if_log_lost(engine);
        shared.witness.record(engine, is_missing);
        if is_missing {
            return;
        }
        let is_damaged = engine.damage().is_some();
        if is_damaged && shared.shared_log.is_none() {
            shared.dir.mark_damage();
        }
        self.check_reads(engine);
        shared.watch_lease(engine);
        if is_damaged && shared.stop_reason() != Some(StopReason::Moved) {
            // No rebuild will bring the damaged messages back, so they must not block their queues.
            shared.index.lock().damaged.stops_takes = false;
        }
        self.probe_log(engine);
        if let Some(room) = shared.check_disk_space() {
            let (reserve, used) = (shared.options.reserve_bytes, engine.disk_used());
            let index = &mut *shared.index.lock();
            index.usage.measure_disk(room, reserve, used, &index.stored);
        }
        self.checkpoint(engine);
        key_expiry::continue_sweep(&shared, engine);
        let is_full = shared.blocks_only_puts();
        let load = match self.written_in_period(engine) {
            _ if is_full => Load::Full,
            Some(written) if written < GAIN_MIN => Load::Quiet,
            Some(written) => Load::Busy(written),
            None => return,
        };
        if let Err(error) = engine.tables.delete_replaced() {
            // The next flush retries the deletion and logs a warning if it fails.
            tracing::debug!(%error, "could not delete obsolete tables");
        }
        self.reclaim.consider(&shared, engine, load);
        if load == Load::Quiet {
            key_expiry::sweep(&shared, engine);
        }
        if matches!(load, Load::Full | Load::Quiet) {
            let unflushed = engine.layers.lock().unflushed_bytes();
            if unflushed >= GAIN_MIN || shared.maintenance.has_flush_failed() {
                shared.maintenance.ask_to_flush_all();
            }
        }
    }

    /// Tracks failed reads. They cause no failover, which would lose non-persistent messages and
    /// could bring the store back to the same disk.
    fn check_reads(&self, engine: &Engine) {
        let (failures, clock) = (&self.shared.read_failures, &self.shared.options.clock);
        failures.expire(clock.as_ref());
        if let Some(what) = engine.damage.take_failed_read() {
            failures.record(&what, clock.stopwatch());
        }
    }

    /// Tries a test write if an append has failed. Free space does not prove that the log is
    /// writable, because a quota or a file size limit may apply.
    fn probe_log(&self, engine: &Engine) {
        let has_failed = &self.shared.has_append_failed;
        if has_failed.swap(false, Ordering::SeqCst)
            && let Err(error) = engine.log.probe()
        {
            has_failed.store(true, Ordering::SeqCst);
            if !is_shortage(&error) {
                self.shared.stop_permanently(&error);
            }
        }
    }

    fn checkpoint(&mut self, engine: &Engine) {
        match engine.log.checkpoint() {
            Ok(()) => self.has_warned = false,
            Err(error) if !is_shortage(&error) => self.shared.stop_permanently(&error),
            Err(error) if !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(%error, "could not record the latest commit number in the \
                    high-water file, so the next start may fail to detect lost commits. Free some \
                    disk space");
            }
            Err(_) => {}
        }
    }

    /// Returns the bytes written to the log during the last [`QUIET_TIME`], if that much time has
    /// passed since the previous result.
    ///
    /// Call this once per `guard_interval`, because it measures time by counting calls.
    fn written_in_period(&mut self, engine: &Engine) -> Option<u64> {
        self.watched.0 += self.shared.options.guard_interval;
        if self.watched.0 < QUIET_TIME {
            return None;
        }
        let weight = engine.layers.lock().end.weight;
        let (_, before) = std::mem::replace(&mut self.watched, (Duration::ZERO, weight));
        Some(weight - before)
    }
}
