//! The conditions that the limits of a target (an external service) add to the output of `oncue
//! explain`.

use super::Target;
use crate::alarm::coarse;
use crate::names::QueueName;
use crate::quantity::number_of;
use crate::queue_table::QueueEntry;
use crate::time::Timestamp;
use crate::trigger::explain::{Condition, Explanation, condition_of};
use crate::trigger::{ConditionSource, HoldReason, Verdict};

impl Target {
    /// Adds this external service's limits to a queue's `oncue explain` report.
    ///
    /// If a limit keeps the queue from starting a task, the report names that limit as the cause.
    pub fn explain(&self, entry: &QueueEntry, explanation: &mut Explanation, now: Timestamp) {
        let Explanation {
            conditions,
            verdict,
        } = explanation;
        let trigger = entry.attributes.trigger;
        let mut add = |reason: fn(_) -> HoldReason, holds, value: String| {
            conditions.push(Condition {
                name: condition_of(&reason(self.name.clone()), trigger),
                holds,
                value: format!("{}: {value}", self.name),
                source: ConditionSource::Target,
                decides: false,
            });
        };
        if self.limits.breaker {
            add(
                HoldReason::CircuitOpen,
                self.circuit.outage().is_none(),
                self.health(now),
            );
        }
        let limit = self.limits.max_tasks.map(|max| format!(" of {max}"));
        let tasks = format!("{}{} running", self.running(), limit.unwrap_or_default());
        add(HoldReason::TargetBusy, !self.is_full(), tasks);
        if let Some(rate) = self.limits.rate {
            add(
                HoldReason::RateLimited,
                self.pace.wait(now).is_none(),
                rate.to_string(),
            );
        }
        if let Some((reason, until)) = self.overrules(&entry.name, verdict, now) {
            for condition in conditions {
                condition.decides = condition.name == condition_of(&reason, trigger);
                condition.holds &= !condition.decides;
            }
            *verdict = Verdict::Hold { reason, until };
        }
    }

    fn overrules(
        &self,
        queue: &QueueName,
        verdict: &Verdict,
        now: Timestamp,
    ) -> Option<(HoldReason, Option<Timestamp>)> {
        self.hold(queue, now)
            .filter(|(reason, _)| match verdict.reason() {
                // The outage is the real reason why the messages are waiting for a retry.
                Some(HoldReason::RetryDelay(_)) => matches!(reason, HoldReason::CircuitOpen(_)),
                other => other.is_none(),
            })
    }

    /// Describes the state of the service's circuit breaker. Handler error messages are omitted,
    /// because they may reveal message content.
    #[must_use]
    pub fn health(&self, now: Timestamp) -> String {
        let Some(outage) = self.circuit.outage() else {
            let (failed, tried) = self.circuit.failures();
            return format!(
                "{failed} of the last {} failed",
                number_of(tried as u64, "message")
            );
        };
        let next = match outage.probe {
            Some(task) => format!(
                "task {task} is probing the target to test whether it has \
                recovered"
            ),
            None if outage.next_probe <= now => {
                "the next message will probe the target to test whether it has recovered".to_owned()
            }
            None => format!("next probe in {}", coarse(outage.next_probe.since(now))),
        };
        // A restart resets the probe count, and may restore a failure that was not the latest.
        format!(
            "open (it opened {duration} ago), with {failed_probes} since the last restart or \
             failover. Task {task} failed with the outcome \"{outcome}\"; {next}",
            duration = coarse(now.since(outage.since)),
            failed_probes = number_of(outage.failed_probes.into(), "failed probe"),
            task = outage.last.task,
            outcome = outage.last.outcome.as_str(),
        )
    }
}
