//! What is done beside the commits: one thread folds, another compacts. Each waits for the next
//! when that one lags, so memory and files stay within their bounds.

pub(super) mod disk_guard;
mod key_expiry;
pub(super) mod reclaim;

use std::io;

use parking_lot::{Condvar, Mutex};

use super::engine::layers::{Extent, LAYERS_MAX, LAYERS_TO_FOLD, LAYERS_TO_WAIT};
use super::engine::{Engine, WriteFault};
use super::format::layout::Space;
use super::state::StoreState;
use crate::StopReason;
use crate::disk::is_damage;
use crate::panics::contain;

/// With less free than so many reserves, each fold is followed by a search for tables to drop.
const RESERVES_WHEN_SHORT: u64 = 4;

/// What the two threads are asked to do.
#[derive(Default)]
pub(crate) struct Upkeep {
    requests: Mutex<Requests>,
    changed: Condvar,
}

#[derive(Default)]
struct Requests {
    fold: Option<Extent>,
    /// The last fold failed; only the disk guard asks for the next.
    fold_failed: bool,
    compact: bool,
    is_compacting: bool,
    reclaim: Reclaiming,
    ending: bool,
}

/// How far it is with giving the space of removed messages back.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Reclaiming {
    /// It was not asked for, or could not be done.
    #[default]
    No,
    AfterFold,
    Now,
    Done,
}

impl Upkeep {
    fn change(&self, change: impl FnOnce(&mut Requests)) {
        change(&mut self.requests.lock());
        self.changed.notify_all();
    }

    /// Waits until `is_ready`; false when the store ends first.
    fn wait_until(&self, is_ready: impl Fn(&Requests) -> bool) -> bool {
        let mut requests = self.requests.lock();
        self.changed
            .wait_while(&mut requests, |it| !it.ending && !is_ready(it));
        !requests.ending
    }

    pub(crate) fn ask_to_fold_all(&self) {
        self.change(|it| it.fold = Some(Extent::All));
    }

    pub(crate) fn ask_to_reclaim(&self) {
        self.change(|it| (it.fold, it.reclaim) = (Some(Extent::All), Reclaiming::AfterFold));
    }

    pub(crate) fn reclaiming(&self) -> Reclaiming {
        self.requests.lock().reclaim
    }

    pub(crate) fn has_fold_failed(&self) -> bool {
        self.requests.lock().fold_failed
    }

    /// Nothing more is begun, and nobody waits.
    pub(crate) fn end(&self) {
        self.change(|it| it.ending = true);
    }
}

impl StoreState {
    /// Before a batch: asks for a fold, and waits if that lags. False when there is no room.
    pub(crate) fn make_room_in_overlay(&self, engine: &Engine) -> bool {
        let layers = || engine.layers.lock().full();
        if layers() < LAYERS_TO_FOLD {
            return true;
        }
        let mut requests = self.upkeep.requests.lock();
        if requests.fold.is_none() && !requests.fold_failed {
            requests.fold = Some(Extent::Old);
            self.upkeep.changed.notify_all();
        }
        drop(requests);
        if !self.options.stepped {
            self.upkeep
                .wait_until(|it| it.fold_failed || layers() < LAYERS_TO_WAIT);
        } else if layers() >= LAYERS_TO_WAIT && !engine.is_folding() {
            // A simulation commits from within a fold, too.
            self.step_upkeep(engine);
        }
        layers() < LAYERS_MAX
    }

    pub(crate) fn run_folder(&self, engine: &Engine) {
        while self.upkeep.wait_until(|it| it.fold.is_some()) {
            if engine.tables.needs_compaction() {
                self.upkeep.wait_until(|it| !it.is_compacting);
            }
            self.fold(engine);
        }
    }

    pub(crate) fn run_compactor(&self, engine: &Engine) {
        while self.upkeep.wait_until(|it| it.compact) {
            self.compact(engine);
        }
    }

    /// Does in the caller's thread what both were asked to; false when that is nothing.
    pub(crate) fn step_upkeep(&self, engine: &Engine) -> bool {
        let has_folded = self.fold(engine);
        while self.compact(engine) {}
        has_folded
    }

    fn fold(&self, engine: &Engine) -> bool {
        let mut requests = self.upkeep.requests.lock();
        let Some(extent) = requests.fold.take().filter(|_| !requests.ending) else {
            return false;
        };
        let reclaims = requests.reclaim == Reclaiming::AfterFold;
        drop(requests);
        // The log must be able to go on meanwhile.
        let room = self
            .dir
            .free_bytes()
            .map_or(u64::MAX, |free| free - free / 4);
        let folded = self.attempt(engine, "the log cannot be folded", || {
            engine.fold(extent, room)
        });
        self.upkeep.change(|it| {
            it.fold_failed = folded.is_none();
            if !it.fold_failed && engine.layers.lock().full() >= LAYERS_TO_WAIT {
                // The committer may wait without having asked, if the fold before this one failed.
                it.fold.get_or_insert(Extent::Old);
            }
            it.compact |= reclaims || folded != Some(false);
            if reclaims {
                it.reclaim = Reclaiming::Now;
            }
        });
        if folded.is_none() {
            self.stop(StopReason::Full);
        }
        true
    }

    fn compact(&self, engine: &Engine) -> bool {
        let mut requests = self.upkeep.requests.lock();
        if !std::mem::take(&mut requests.compact) || requests.ending {
            return false;
        }
        requests.is_compacting = true;
        let reclaims = requests.reclaim == Reclaiming::Now;
        drop(requests);
        let tables = &engine.tables;
        if self.is_short_of_room() {
            self.attempt(engine, "tables cannot be dropped", || {
                Ok(tables.drop_removed(Space::Body)?)
            });
        }
        let is_full = self
            .dir
            .free_bytes()
            .is_ok_and(|free| self.dir.is_full(free));
        let done = self.attempt(engine, "tables cannot be merged", || {
            let done = match reclaims {
                true => tables.reclaim(Space::Body)? && tables.reclaim(Space::Ready)?,
                false => (!is_full || tables.needs_compaction()) && tables.compact()?,
            };
            engine.measure_tables();
            Ok(done)
        });
        let done = done == Some(true);
        self.upkeep.change(|it| {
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
        self.stop_reason() == Some(StopReason::Full) || self.dir.free_bytes().is_ok_and(is_short)
    }

    /// Does work on the tables, and answers each kind of failure.
    pub(crate) fn attempt<T>(
        &self,
        engine: &Engine,
        failure: &str,
        work: impl FnOnce() -> Result<T, WriteFault>,
    ) -> Option<T> {
        // The tables open files by path, which may lead into another store by now.
        if self.stop_if_missing() {
            return None;
        }
        // Damaged tables can cause a panic, and a host that exited would meet them again.
        let panicked = |_| Err(WriteFault::Sync(io::Error::other("a panic")));
        match contain(work).unwrap_or_else(panicked) {
            Ok(done) => return Some(done),
            Err(WriteFault::Write(_)) if self.stop_reason().is_some() => {}
            Err(WriteFault::Write(error)) => {
                tracing::warn!(%error, "{failure} until there is room")
            }
            Err(WriteFault::Sync(error)) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(WriteFault::Sync(error)) if is_damage(&error) && self.shared_log.is_none() => {
                engine.note(WriteFault::Sync(error).into());
            }
            Err(fault) => self.stop_for_good(&format!("{failure}: {fault}")),
        }
        None
    }
}
