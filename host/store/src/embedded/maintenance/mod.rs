//! Background maintenance: one thread flushes the memtable, and another compacts the tables.
//! Commits wait for a lagging flush and flushes wait for a lagging compaction, which bounds both
//! memory and the number of files.

pub(super) mod disk_guard;
mod key_expiry;
pub(super) mod reclaim;

use std::io;

use parking_lot::{Condvar, Mutex};

use super::engine::layers::{Extent, LAYERS_MAX, LAYERS_TO_FLUSH, LAYERS_TO_WAIT};
use super::engine::{Engine, WriteFault};
use super::format::layout::Space;
use super::state::StoreState;
use crate::StopReason;
use crate::disk::is_damage;
use crate::panics::contain;

/// The threshold for low disk space, in multiples of the `reserve_bytes` option. While less space
/// is free, every flush is followed by a search for unused table files to delete.
const RESERVES_WHEN_SHORT: u64 = 4;

/// The pending requests for the flush and compaction threads.
#[derive(Default)]
pub(crate) struct Maintenance {
    requests: Mutex<Requests>,
    changed: Condvar,
}

#[derive(Default)]
struct Requests {
    flush: Option<Extent>,
    /// Whether the last flush failed. It is retried only by the periodic disk check.
    flush_failed: bool,
    compact: bool,
    is_compacting: bool,
    reclaim: Reclaiming,
    ending: bool,
}

/// The progress of a request to reclaim the disk space of removed messages.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Reclaiming {
    /// No compaction to reclaim disk space has been requested, or the last request was abandoned.
    #[default]
    No,
    AfterFlush,
    Now,
    Done,
}

impl Maintenance {
    fn change(&self, change: impl FnOnce(&mut Requests)) {
        change(&mut self.requests.lock());
        self.changed.notify_all();
    }

    /// Blocks until `is_ready` returns `true`. Returns `false` if the store stops first.
    fn wait_until(&self, is_ready: impl Fn(&Requests) -> bool) -> bool {
        let mut requests = self.requests.lock();
        self.changed
            .wait_while(&mut requests, |it| !it.ending && !is_ready(it));
        !requests.ending
    }

    pub(crate) fn ask_to_flush_all(&self) {
        self.change(|it| it.flush = Some(Extent::All));
    }

    pub(crate) fn ask_to_reclaim(&self) {
        self.change(|it| (it.flush, it.reclaim) = (Some(Extent::All), Reclaiming::AfterFlush));
    }

    pub(crate) fn reclaiming(&self) -> Reclaiming {
        self.requests.lock().reclaim
    }

    pub(crate) fn has_flush_failed(&self) -> bool {
        self.requests.lock().flush_failed
    }

    /// Tells the maintenance threads to stop, and wakes all threads that wait for them.
    pub(crate) fn end(&self) {
        self.change(|it| it.ending = true);
    }
}

impl StoreState {
    /// Requests a flush if the memtable is large, and blocks if flushing lags. Returns `false` if
    /// the memtable cannot take another batch.
    pub(crate) fn make_room_in_memtable(&self, engine: &Engine) -> bool {
        let layers = || engine.layers.lock().full();
        if layers() < LAYERS_TO_FLUSH {
            return true;
        }
        let mut requests = self.maintenance.requests.lock();
        if requests.flush.is_none() && !requests.flush_failed {
            requests.flush = Some(Extent::Old);
            self.maintenance.changed.notify_all();
        }
        drop(requests);
        if !self.options.stepped {
            self.disk_wait.begin(self.options.clock.stopwatch());
            self.maintenance
                .wait_until(|it| it.flush_failed || layers() < LAYERS_TO_WAIT);
            self.disk_wait.end();
        } else if layers() >= LAYERS_TO_WAIT && !engine.is_flushing() {
            // The simulator can also commit in the middle of a flush.
            self.step_maintenance(engine);
        }
        layers() < LAYERS_MAX
    }

    pub(crate) fn run_flusher(&self, engine: &Engine) {
        while self.maintenance.wait_until(|it| it.flush.is_some()) {
            if engine.tables.needs_compaction() {
                self.maintenance.wait_until(|it| !it.is_compacting);
            }
            self.flush(engine);
        }
    }

    pub(crate) fn run_compactor(&self, engine: &Engine) {
        while self.maintenance.wait_until(|it| it.compact) {
            self.compact(engine);
        }
    }

    /// Runs any pending memtable flush and compactions in the caller's thread. Returns `false` if
    /// no flush was pending.
    pub(crate) fn step_maintenance(&self, engine: &Engine) -> bool {
        let has_flushed = self.flush(engine);
        while self.compact(engine) {}
        has_flushed
    }

    fn flush(&self, engine: &Engine) -> bool {
        let mut requests = self.maintenance.requests.lock();
        let Some(extent) = requests.flush.take().filter(|_| !requests.ending) else {
            return false;
        };
        let reclaims = requests.reclaim == Reclaiming::AfterFlush;
        drop(requests);
        // Leave some disk space for the log, which keeps growing during the flush.
        let room = self
            .dir
            .free_bytes()
            .map_or(u64::MAX, |free| free - free / 4);
        let (mut lacks_files, mut is_damaged) = (false, false);
        let flushed = self.attempt(
            engine,
            "could not flush recent commits from the write-ahead log to the store's table files",
            || {
                let result = engine.flush(extent, room);
                if let Err(WriteFault::Sync(error)) = &result {
                    lacks_files = error.kind() == io::ErrorKind::NotFound;
                    is_damaged = is_damage(error) && self.shared_log.is_none();
                }
                result
            },
        );
        if lacks_files && self.shared_log.is_none() {
            // Freeing disk space would not help, so this must not be reported as a full disk.
            self.stop_as_missing();
        }
        self.maintenance.change(|it| {
            it.flush_failed = flushed.is_none();
            if !it.flush_failed && engine.layers.lock().full() >= LAYERS_TO_WAIT {
                // If the previous flush failed, the committer may be waiting without having
                // requested one.
                it.flush.get_or_insert(Extent::Old);
            }
            it.compact |= reclaims || flushed != Some(false);
            if reclaims {
                it.reclaim = Reclaiming::Now;
            }
        });
        if is_damaged {
            self.stop(StopReason::Damaged);
        } else if flushed.is_none() {
            self.stop(StopReason::Full);
        }
        true
    }

    fn compact(&self, engine: &Engine) -> bool {
        let mut requests = self.maintenance.requests.lock();
        if !std::mem::take(&mut requests.compact) || requests.ending {
            return false;
        }
        requests.is_compacting = true;
        let reclaims = requests.reclaim == Reclaiming::Now;
        drop(requests);
        let tables = &engine.tables;
        if self.is_short_of_room() {
            self.attempt(
                engine,
                "could not delete the store's unused table files",
                || Ok(tables.drop_removed(Space::Body)?),
            );
        }
        let is_full = self
            .dir
            .free_bytes()
            .is_ok_and(|free| self.dir.is_full(free));
        let done = self.attempt(engine, "could not compact the tables", || {
            let done = match reclaims {
                true => tables.reclaim(Space::Body)? && tables.reclaim(Space::Ready)?,
                false => (!is_full || tables.needs_compaction()) && tables.compact()?,
            };
            engine.measure_tables();
            Ok(done)
        });
        let done = done == Some(true);
        self.maintenance.change(|it| {
            it.is_compacting = false;
            it.compact |= done;
            if reclaims {
                it.reclaim = if done {
                    Reclaiming::Done
                } else {
                    Reclaiming::No
                };
            }
        });
        true
    }

    fn is_short_of_room(&self) -> bool {
        let is_short = |free| self.dir.is_full(free / RESERVES_WHEN_SHORT);
        self.blocks_only_puts() || self.dir.free_bytes().is_ok_and(is_short)
    }

    /// Runs a maintenance operation, such as a flush or a compaction. Returns `None` if it fails,
    /// or if the store's directory is missing.
    ///
    /// A full disk is logged, an interruption is ignored, and corruption in a local store is
    /// recorded. Any other error stops the store. `failure` is the prefix for the error message.
    pub(crate) fn attempt<T>(
        &self,
        engine: &Engine,
        failure: &str,
        work: impl FnOnce() -> Result<T, WriteFault>,
    ) -> Option<T> {
        // The tables open files by path, and the path may now lead to another store.
        if self.stop_if_missing() {
            return None;
        }
        // Damaged tables can cause a panic, and a host that exited would hit it again after a
        // restart.
        let panicked = |_| Err(WriteFault::Sync(io::Error::other("the operation panicked")));
        match contain(work).unwrap_or_else(panicked) {
            Ok(done) => return Some(done),
            Err(WriteFault::Write(_)) if self.stop_reason().is_some() => {}
            Err(WriteFault::Write(error)) => {
                tracing::warn!(%error, "{failure}; retrying when there is disk space")
            }
            Err(WriteFault::Sync(error)) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) if self.stop_if_tables_lost(engine, usize::MAX) => {}
            Err(WriteFault::Sync(error)) if is_damage(&error) && self.shared_log.is_none() => {
                engine.note(WriteFault::Sync(error).into());
            }
            Err(fault) => self.stop_permanently(&format!("{failure}: {fault}")),
        }
        None
    }
}
