//! Accounts for the waits of gets and requests, which a replay does not reproduce.
//!
//! A recording does not have the duration of these calls. A call that timed out took its whole
//! wait, and a call that returned a message took at most that long. Sleeps and HTTP requests need
//! no accounting, because they take their real time in a replay.

use oncue_core::definition::ProcessAttributes;
use oncue_core::outcome::Outcome;
use oncue_core::time::Millis;
use oncue_manager::contract::port::{MAX_WAIT, PortError};
use oncue_manager::contract::recording::{Answer, Call, Recording};

use super::attempt;
use super::evidence::Evidence;
use super::recurrence::Doubt;
use super::seeds::Attempt;
use crate::handler_tests::bench::Bench;

/// The time that a host may spend in the waits that a replay skipped.
#[derive(Debug, Default, PartialEq, Eq)]
struct Skipped {
    /// The largest total in one unit of work, which counts against `deadline`.
    unit: Millis,
    /// The total that counts against `task-deadline`.
    task: Millis,
}

impl Skipped {
    /// Adds up the waits of `calls`. If `renews` is set, the handler gets its own messages, and the
    /// first message of each unit of work restarts the deadline.
    fn sum<'a>(calls: impl Iterator<Item = (&'a Answer, Millis)>, renews: bool) -> Self {
        let mut skipped = Self::default();
        let mut unit: Millis = 0;
        for (answer, wait) in calls {
            let starts_unit = match answer {
                Answer::Message(got) => renews && got.0.fresh,
                Answer::Empty | Answer::Stop | Answer::Refused(PortError::NoReply(_)) => false,
                _ => continue,
            };
            let wait = wait.min(MAX_WAIT);
            unit = unit.saturating_add(wait);
            skipped.unit = skipped.unit.max(unit);
            if starts_unit {
                // A task that is out of time receives no further message, so the waits between
                // its units of work do not add up to a failure.
                unit = 0;
            } else {
                skipped.task = skipped.task.saturating_add(wait);
            }
        }
        skipped
    }

    /// Returns the `deadline` and `task-deadline` that remain, or `None` if either is used up.
    fn time_left(&self, limits: &ProcessAttributes) -> Option<(Millis, Millis)> {
        let unit = limits.deadline.saturating_sub(self.unit);
        let task = limits.task_deadline.saturating_sub(self.task);
        (unit > 0 && task > 0).then_some((unit, task))
    }
}

/// Checks that the new version also succeeds in the time that its skipped waits leave. Call this
/// before [`Evidence::check_arguments`], which removes the waits from `evidence`.
///
/// # Errors
/// Returns a note for the report.
pub(super) fn check(
    bench: &Bench,
    tried: &Recording,
    evidence: &Evidence<'_>,
) -> Result<(), String> {
    let skipped = Skipped::sum(evidence.waits(), tried.message.is_none());
    if skipped == Skipped::default() {
        return Ok(());
    }
    if let Some((deadline, task_deadline)) = skipped.time_left(&tried.process) {
        let mut shorter = tried.clone();
        shorter.process.deadline = deadline;
        shorter.process.task_deadline = task_deadline;
        if matches!(attempt(bench, shorter), Attempt::Succeeded) {
            return Ok(());
        }
    }
    Err(format!(
        "the replay skipped up to {waited} ms of waiting in gets and requests, and this version \
         does not succeed in the time that remains of its deadline ({deadline} ms) and \
         task-deadline ({task_deadline} ms); shorten the waits or the work, or raise the limit",
        waited = skipped.unit.max(skipped.task),
        deadline = tried.process.deadline,
        task_deadline = tried.process.task_deadline
    ))
}

/// Returns a doubt if the replay reached a call that the deadline interrupted in the original run.
/// `outcome` is the outcome of that run.
pub(super) fn interrupted(outcome: Outcome, evidence: &Evidence<'_>) -> Option<Doubt> {
    let call = evidence.pending_call();
    let call = call.filter(|_| outcome == Outcome::PastDeadline)?;
    let effect = match call {
        Call::Get { .. } | Call::Request { .. } => {
            "the replay ignores a shorter wait and blocks at that call until the deadline; with a \
             shorter wait or a longer deadline"
        }
        _ => "the replay has no result for that call; with a faster call or a longer deadline",
    };
    Some(Doubt::Assumed(format!(
        "the deadline interrupted a call ({call}) in the original run, so {effect}, the call may \
         return in time on a host; test the change with \"oncue dev\""
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waits_of_calls_that_timed_out_count_against_both_deadlines() {
        let no_reply = Answer::Refused(PortError::NoReply(String::new()));
        let refused = Answer::Refused(PortError::Full(String::new()));
        let calls = [(&Answer::Empty, 600), (&no_reply, 400), (&refused, 9000)];
        let skipped = Skipped::sum(calls.into_iter(), false);
        let left = |deadline, task_deadline| {
            skipped.time_left(&ProcessAttributes {
                deadline,
                task_deadline,
                ..ProcessAttributes::default()
            })
        };
        assert_eq!(left(1500, 5000), Some((500, 4000)));
        assert_eq!(left(1000, 5000), None);
        assert_eq!(left(1500, 1000), None);
    }
}
