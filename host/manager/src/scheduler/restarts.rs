//! The alarm `restart-loop`. A restart resets the timers of the alarms that are not raised yet, so
//! a host that keeps restarting could otherwise hide an outage forever.
//!
//! The count is part of the checkpoint, so crashes, clean restarts and failovers all count.

use oncue_core::alarm::{Alarm, coarse};
use oncue_core::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

use super::alarms::Subject;
use super::context::Context;
use super::progress_alarms::Stalls;

/// The length of a run that ends a series of restarts. It exceeds the default `alarm-oldest`, so
/// the other alarms have had time to be raised.
const STABLE_RUN: Millis = 360_000;

/// The downtime that ends a series of restarts. It exceeds the usual backoff of a supervisor.
const LONG_DOWNTIME: Millis = 900_000;

/// The number of restarts that the alarm requires. A few restarts are normal during setup.
const MIN_RESTARTS: u64 = 5;

/// How long the restarts must have gone on before the alarm is raised.
const MIN_DURATION: Millis = 300_000;

/// A series of consecutive runs that were each shorter than [`STABLE_RUN`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ShortRuns {
    /// The start of the first run.
    since: Timestamp,
    /// The time of the latest checkpoint.
    saved: Timestamp,
    restarts: u64,
    is_raised: bool,
}

/// Tracks whether the host keeps restarting.
#[derive(Default)]
pub(crate) struct Restarts {
    started: Timestamp,
    runs: ShortRuns,
}

impl Restarts {
    /// Continues the series that the previous run saved, or begins a new one.
    pub(crate) fn after(previous: Option<ShortRuns>, now: Timestamp) -> Self {
        let runs = match previous.filter(|it| now.since(it.saved) < LONG_DOWNTIME) {
            Some(runs) => ShortRuns {
                restarts: runs.restarts.saturating_add(1),
                ..runs
            },
            None => ShortRuns {
                since: now,
                ..ShortRuns::default()
            },
        };
        Self { started: now, runs }
    }

    /// Returns the series to save in a checkpoint, or `None` if this run has ended the series.
    pub(super) fn save(&self, now: Timestamp) -> Option<ShortRuns> {
        (!self.is_stable(now)).then_some(ShortRuns {
            saved: now,
            ..self.runs
        })
    }

    /// Raises or clears `restart-loop`. Returns whether its state differs from the last check's.
    pub(super) fn check(&mut self, cx: &mut Context, stalls: &Stalls, now: Timestamp) -> bool {
        let (restarts, was_raised) = (self.runs.restarts, self.runs.is_raised);
        let lasted = now.since(self.runs.since);
        // The last restart must be late enough too, or a quick series would count once it was over.
        let span = self.started.since(self.runs.since);
        let is_looping = restarts >= MIN_RESTARTS && span >= MIN_DURATION;
        let is_raised = !self.is_stable(now) && (was_raised || (is_looping && !stalls.is_empty()));
        self.runs.is_raised = is_raised;
        let detail = is_raised.then(|| {
            format!(
                "the host has restarted or failed over {restarts} times in {}, and messages were \
                 waiting, failing or expiring. Each restart resets the timers of other alarms, so \
                 a stalled queue may have no alarm",
                coarse(lasted)
            )
        });
        cx.set_alarm(Subject::Host, Alarm::RestartLoop, detail, now);
        is_raised != was_raised
    }

    fn is_stable(&self, now: Timestamp) -> bool {
        now.since(self.started) >= STABLE_RUN
    }
}
