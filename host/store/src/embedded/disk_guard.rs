//! The disk guard: watches free space, checkpoints the log, and has a quiet or full store tidied.

use std::sync::Arc;
use std::time::Duration;

use super::engine::Engine;
use super::reclaim::{GAIN_MIN, Reclaim};
use super::shared::StoreState;
use crate::StopReason;
use crate::disk::is_shortage;

/// A store is quiet that has written less than [`GAIN_MIN`] in this time.
const QUIET_TIME: Duration = Duration::from_secs(10);

pub(super) struct DiskGuard {
    shared: Arc<StoreState>,
    /// That no checkpoint can be written has been logged.
    has_warned: bool,
    /// The time since it last asked whether the store is quiet, and the log's weight then.
    watched: (Duration, u64),
    reclaim: Reclaim,
}

impl DiskGuard {
    pub(super) fn new(shared: Arc<StoreState>) -> Self {
        Self {
            shared,
            has_warned: false,
            watched: (Duration::ZERO, 0),
            reclaim: Reclaim::default(),
        }
    }

    /// Steps once an interval, until the store closes.
    pub(super) fn run(mut self) {
        loop {
            let mut inbox = self.shared.inbox.lock();
            if !inbox.closing {
                let interval = self.shared.options.guard_interval;
                self.shared.ending.wait_for(&mut inbox, interval);
            }
            if inbox.closing {
                return;
            }
            drop(inbox);
            self.step();
        }
    }

    pub(super) fn step(&mut self) {
        let shared = self.shared.clone();
        let Some(engine) = &*shared.engine.read() else {
            return;
        };
        shared.look_at_disk();
        self.checkpoint(engine);
        let is_full = shared.stop_reason() == Some(StopReason::Full);
        if self.is_quiet(engine) || is_full {
            self.reclaim.consider(&shared, engine, is_full);
            let unfolded = engine.layers.lock().unfolded_bytes();
            if unfolded >= GAIN_MIN || shared.upkeep.has_fold_failed() {
                shared.upkeep.ask_to_fold_all();
            }
        }
    }

    fn checkpoint(&mut self, engine: &Engine) {
        match engine.log.checkpoint() {
            Ok(()) => self.has_warned = false,
            Err(error) if !is_shortage(&error) => self.shared.stop_for_good(&error),
            Err(error) if !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(%error, "the high-water file cannot be written");
            }
            Err(_) => {}
        }
    }

    /// True at most once in [`QUIET_TIME`].
    fn is_quiet(&mut self, engine: &Engine) -> bool {
        self.watched.0 += self.shared.options.guard_interval;
        if self.watched.0 < QUIET_TIME {
            return false;
        }
        let weight = engine.layers.lock().end.weight;
        let (_, before) = std::mem::replace(&mut self.watched, (Duration::ZERO, weight));
        weight - before < GAIN_MIN
    }
}
