//! The disk guard: watches free space and the engine's own syncs, and keeps the high-water file.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::engine::Engine;
use super::engine_log::is_shortage;
use super::guard::HighWater;
use super::reclaim::Reclaim;
use super::shared::StoreState;

pub(super) struct DiskGuard {
    shared: Arc<StoreState>,
    /// What the high-water file says.
    written: HighWater,
    /// That it cannot be written has been logged.
    has_warned: bool,
    reclaim: Reclaim,
}

impl DiskGuard {
    /// `written` is what the file says when the store is opened: commits may be durable before the
    /// first step, and they are to be noted like those after.
    pub(super) fn new(shared: Arc<StoreState>, written: HighWater) -> Self {
        Self {
            shared,
            written,
            has_warned: false,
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
        let shared = &self.shared;
        let synced = shared.engine.read().as_ref().map(Engine::check_syncs);
        if let Some(Err(fault)) = synced {
            shared.stop_for_good(&fault);
        }
        shared.look_at_disk();
        let commit = shared.durable_commit.load(Ordering::Acquire);
        if commit > self.written.commit {
            match shared.dir.write_high_water(HighWater {
                commit,
                ..self.written
            }) {
                Ok(()) => {
                    self.written.commit = commit;
                    self.has_warned = false;
                }
                Err(error) if !is_shortage(&error) => shared.stop_for_good(&error),
                Err(error) if !self.has_warned => {
                    self.has_warned = true;
                    tracing::warn!(%error, "the high-water file cannot be written");
                }
                Err(_) => {}
            }
        }
        if self.reclaim.is_due(shared) {
            shared.inbox.lock().reclaim = true;
            shared.arrived.notify_one();
        }
        if shared.engine.read().is_none() {
            // The committer tries to open the engine again.
            shared.inbox.lock().poked = true;
            shared.arrived.notify_one();
        }
    }
}
