//! Whether the store writes, and what the loop does and says when it does not.

use std::sync::atomic::Ordering;

use oncue_core::canary::canary;
use oncue_core::time::Timestamp;
use oncue_core::trigger::HoldReason;
use oncue_store::StopReason;

use super::main_loop::Manager;
use crate::contract::status::{ConditionView, HostEvent, store_word};

#[derive(Default)]
pub(crate) struct StoreState {
    /// What the store said last.
    told: Option<StopReason>,
    /// What the loop goes by: that, or a lapse of the lease that the store has not noticed.
    pub(super) stopped: Option<StopReason>,
}

impl StoreState {
    /// No event will say that this stop is over.
    pub(super) fn is_untold(&self) -> bool {
        self.stopped != self.told
    }

    fn is_lapse(&self) -> bool {
        matches!(
            self.stopped,
            Some(StopReason::Unconfirmed | StopReason::Moved)
        )
    }
}

impl Manager {
    pub(super) fn store_told(&mut self, why: Option<StopReason>, now: Timestamp) {
        self.store_state.told = why;
        self.follow_store(now);
    }

    #[inline]
    pub(super) fn check_lease(&mut self, now: Timestamp) {
        if self.shared.member().is_some() {
            self.follow_store(now);
        }
    }

    fn follow_store(&mut self, now: Timestamp) {
        let lapse = self
            .shared
            .is_lease_lapsed()
            .then_some(StopReason::Unconfirmed);
        let why = self.store_state.told.or(lapse);
        if std::mem::replace(&mut self.store_state.stopped, why) == why {
            return;
        }
        self.host.store_stopped = why.is_some();
        let (state, is_lapse) = (store_word(why), self.store_state.is_lapse());
        if is_lapse {
            tracing::warn!(
                state,
                "the lease of the store has lapsed: no handler is called"
            );
            for session in self
                .running
                .values()
                .filter_map(|task| task.session.upgrade())
            {
                session.met_lapse.store(true, Ordering::SeqCst);
            }
        } else if why.is_some() {
            tracing::error!(state, "the store does not write");
        } else {
            tracing::info!("the store writes again");
            // This turn has passed over what fell due meanwhile.
            if !canary("freed-disk-leaves-dues") {
                self.shared.inbox.wake_loop();
            }
        }
        self.shared.emit(|| HostEvent::Store { state, time: now });
        self.check_store_alarm((why.is_some() && !is_lapse).then_some(state), now);
        self.check_host_alarms(now);
        self.ask_all();
    }

    /// A reason to hold in words. The rule knows only that the store does not write.
    pub(super) fn reason_text(&self, reason: &HoldReason) -> String {
        match (reason, self.store_state.stopped) {
            (HoldReason::StoreStopped, Some(StopReason::Unconfirmed)) => {
                "the database has not confirmed that this host still owns the store; work goes on \
                 when it answers, or on the host that takes over (oncue hosts)"
                    .to_owned()
            }
            (HoldReason::StoreStopped, Some(StopReason::Moved)) => {
                "this host has lost the store; work goes on at its next owner (oncue hosts)"
                    .to_owned()
            }
            _ => reason.to_string(),
        }
    }

    /// The line of `explain` that says on which host of a shared store tasks run.
    pub(super) fn owner_condition(&self) -> Option<ConditionView> {
        let name = &self.shared.member()?.identity().name;
        let holds = !self.store_state.is_lapse();
        let state = if holds {
            "confirmed"
        } else {
            store_word(self.store_state.stopped)
        };
        Some(ConditionView {
            name: "host-owns-store".to_owned(),
            holds,
            decides: false,
            value: format!("{name}, {state}"),
            source: "database".to_owned(),
        })
    }
}
