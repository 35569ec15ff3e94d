//! Raises and clears the alarm `forwarding-failing`.

use std::collections::BTreeSet;

use oncue_core::alarm::Alarm;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

use crate::scheduler::alarms::Subject;
use crate::scheduler::context::Context;

const ALARM: Alarm = Alarm::ForwardingFailing;

/// The queues for which the alarm is raised.
#[derive(Default)]
pub(super) struct ForwardingAlarms(BTreeSet<QueueName>);

impl ForwardingAlarms {
    pub(super) fn check(&mut self, cx: &mut Context, now: Timestamp) {
        let failures = &cx.shared.homes.forward_failures;
        failures.clear_connected(|home| cx.shared.channels.get(home).is_some());
        let failing = failures.describe(
            |queue| cx.shared.home_elsewhere(queue),
            |queue| cx.alarms.was_raised(queue, ALARM),
            now,
        );
        let before = std::mem::replace(&mut self.0, failing.keys().cloned().collect());
        for queue in before.difference(&self.0) {
            cx.set_alarm(Subject::Queue(queue.clone()), ALARM, None, now);
        }
        for (queue, text) in failing {
            cx.set_alarm(Subject::Queue(queue), ALARM, Some(text), now);
        }
    }
}
