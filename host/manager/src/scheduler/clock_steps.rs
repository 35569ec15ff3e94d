//! The alarm that reports a jump of the wall clock.

use std::fmt;

use oncue_core::alarm::Alarm;
use oncue_core::quantity::format_duration;
use oncue_core::time::{Millis, Timestamp};

use super::alarms::Subject;
use super::context::Context;
use crate::contract::time::ClockStep;

/// How long the alarm for a clock jump stays active, in milliseconds.
const ALARM_TIME: Millis = 3_600_000;

impl fmt::Display for ClockStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = if self.by < 0 { "back" } else { "ahead" };
        let seconds = (self.by.unsigned_abs() + 500) / 1_000;
        write!(
            formatter,
            "set {way} by {}",
            format_duration(seconds * 1_000)
        )
    }
}

/// Raises the clock alarm if the wall clock jumped recently, and clears it otherwise.
pub(super) fn check_clock_alarm(cx: &mut Context, now: Timestamp) {
    let Some(step) = cx.shared.time.last_step() else {
        return;
    };
    let detail = (now.since(step.at) < ALARM_TIME).then(|| {
        format!(
            "the clock was {step}; delays, leases and expiries are not affected, and schedules use \
             the new time"
        )
    });
    cx.set_alarm(Subject::Host, Alarm::ClockStepped, detail, now);
}
