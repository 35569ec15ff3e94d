//! What the loop does when the wall clock was set: the log, the alarm, schedules, the checkpoint.

use std::fmt;

use oncue_core::alarm::{Alarm, coarse};
use oncue_core::time::{Millis, Timestamp};

use super::alarms::Subject;
use super::main_loop::Manager;
use crate::contract::time::ClockStep;

/// How long the alarm of a step stands, milliseconds.
const ALARM_TIME: Millis = 3_600_000;

impl fmt::Display for ClockStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = if self.by < 0 { "back" } else { "ahead" };
        let seconds = (self.by.unsigned_abs() + 500) / 1_000;
        write!(formatter, "set {way} by {}", coarse(seconds * 1_000))
    }
}

impl Manager {
    /// Reads the clocks for a turn, and answers steady time.
    pub(crate) fn read_clocks(&mut self) -> Timestamp {
        self.ran = self.shared.clock.ran();
        if !self.shared.time.agrees(self.ran, self.shared.clock.now()) {
            self.follow_wall_clock();
        }
        self.shared.time.at(self.ran)
    }

    /// Compares the clocks, and acts on a step.
    #[cold]
    pub(crate) fn follow_wall_clock(&mut self) {
        let Some(step) = self.shared.time.follow(self.shared.clock.as_ref()) else {
            return;
        };
        tracing::warn!(millis = step.by, "the clock was {step}");
        self.check_clock_alarm(step.at);
        let schedules = self.schedules.clock_stepped(step.by, self.shared.wall());
        self.checkpoint_with(schedules, step.at);
    }

    /// Raises the alarm of a recent step, or clears it.
    pub(crate) fn check_clock_alarm(&mut self, now: Timestamp) {
        let Some(step) = self.shared.time.last_step() else {
            return;
        };
        let detail = (now.since(step.at) < ALARM_TIME).then(|| {
            format!(
                "the clock was {step}; delays, leases and expiries keep their length, schedules \
                 go by the new time"
            )
        });
        self.turn_listed(Subject::Host, Alarm::ClockStepped, detail, now);
    }
}
