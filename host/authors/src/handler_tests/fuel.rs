//! Finds the minimum fuel with which a test case passes, by binary search. Also checks that a
//! handler that runs out of fuel leaves no partial work.

use oncue_core::definition::Retry;
use oncue_core::outcome::Outcome;
use oncue_core::quantity::format_count;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::time::format_number;

use super::diff::differences;
use super::fault_kind::FaultKind;
use super::faults::{Rig, any_ended};
use super::job::{Job, QUICK_RETRY, retry_patch};
use super::observed::Observed;
use super::probe::InjectedFault;
use super::trial::Trial;
use super::verdict::missing;

/// The precision of the binary search for the minimum fuel. The search ends once its remaining
/// range is at most `1 / PARTS` of the upper bound.
const PARTS: u64 = 256;

/// The maximum number of steps in the binary search, which is enough for any `u64` fuel limit.
const MAX_HALVINGS: usize = 64;

/// Finds the minimum fuel with which the test case passes. Also checks that the handler fails
/// cleanly in each run that has too little fuel.
pub(super) fn sweep(rig: &mut Rig<'_>) -> Result<Trial, Failure> {
    let mut trial = Trial {
        fault: Some(FaultKind::Fuel),
        note: String::new(),
        remarks: Vec::new(),
        wrong: Vec::new(),
    };
    if rig
        .golden
        .messages
        .iter()
        .any(|it| it.outcome == Outcome::OutOfFuel.as_str())
    {
        trial.note = "skipped because the test case already expects the handler to run out of fuel"
            .to_owned();
        return Ok(trial);
    }
    let given = rig.bench.plugin.attributes.fuel;
    let job = rig.job.clone();
    // No message used more than the total. The margin allows for runs that use slightly more.
    let mut high = given.min(rig.fuel.saturating_add(rig.fuel / PARTS).max(1));
    let seen = run(rig, &job, high)?;
    if !passes(rig, &seen) {
        high = given;
    }
    let mut low = 0;
    for _ in 0..MAX_HALVINGS {
        if high - low <= (high / PARTS).max(1) {
            break;
        }
        let middle = low + (high - low) / 2;
        let seen = run(rig, &job, middle)?;
        if passes(rig, &seen) {
            high = middle;
            continue;
        }
        low = middle;
        trial.wrong = judge(rig, &seen, middle);
        if !trial.wrong.is_empty() {
            break;
        }
    }
    if low > 0 && trial.wrong.is_empty() {
        trial.wrong = retry_with_enough_fuel(rig, &job, low, given)?;
    }
    rig.job = job;
    trial.note = format!(
        "the handler needs at least {} fuel; its fuel limit is {}",
        format_number(high),
        format_count(given)
    );
    Ok(trial)
}

fn run(rig: &mut Rig<'_>, job: &Job, fuel: u64) -> Result<Observed, Failure> {
    rig.job = job.with_fuel(fuel);
    Ok(rig.run_with_fault(InjectedFault::None, false)?.last)
}

fn passes(rig: &Rig<'_>, seen: &Observed) -> bool {
    differences(&rig.golden, &seen.expected()).is_empty()
}

/// Checks that a handler behaved correctly when it was given too little fuel, and returns the
/// problems found. The handler must fail. It must not commit any message that it would not put with
/// enough fuel.
fn judge(rig: &Rig<'_>, seen: &Observed, fuel: u64) -> Vec<String> {
    let ended = |outcome| {
        any_ended(seen, outcome) || seen.tasks.iter().any(|task| task.outcome == Some(outcome))
    };
    let failed = [
        Outcome::OutOfFuel,
        Outcome::Retry,
        Outcome::Deferred,
        Outcome::Rejected,
        Outcome::Trapped,
    ];
    let mut lines = Vec::new();
    if !failed.into_iter().any(ended) {
        lines.push("the handler did not run out of fuel, but its results are wrong:".to_owned());
        lines.extend(rig.differs(seen));
    }
    let new = missing(&seen.expected().puts, &rig.golden.puts);
    if rig.is_exact() && !new.is_empty() {
        lines.push(
            "when it was given too little fuel, the handler put unexpected \
         messages:"
                .to_owned(),
        );
        lines.extend(rig.differs(seen));
    }
    if !lines.is_empty() {
        lines.insert(0, format!("with fuel {}:", format_number(fuel)));
    }
    lines
}

/// Makes the handler run out of fuel, retries the message with `enough` fuel, and checks that the
/// final results are correct.
///
/// `enough` is the manifest's fuel limit rather than the measured minimum, because an interpreted
/// handler's fuel use varies between runs.
fn retry_with_enough_fuel(
    rig: &mut Rig<'_>,
    job: &Job,
    low: u64,
    enough: u64,
) -> Result<Vec<String>, Failure> {
    if !rig.is_exact() {
        return Ok(Vec::new());
    }
    // Only the last message runs out of fuel.
    rig.job = job.with_fuel(enough);
    let (last, before) = rig.job.puts.split_last().expect("a job has messages");
    let mut running = rig.bench.begin(&rig.job, InjectedFault::None)?;
    for put in before {
        running.put(std::slice::from_ref(put))?;
        running.settle()?;
    }
    let known = running.observe()?;
    running.set_fuel(low)?;
    // Without a delay, the message would use up its attempts before it gets more fuel.
    running.alter_queue(retry_patch(Retry {
        initial: QUICK_RETRY,
        max: QUICK_RETRY,
        jitter: 0,
    }))?;
    running.put(std::slice::from_ref(last))?;
    running.settle()?;
    let after = running.observe()?;
    let failed = after.messages.last().is_some_and(|it| it.is_queued);
    let mut lines = Vec::new();
    if failed && (after.puts.len() > known.puts.len() || after.state != known.state) {
        lines.push(format!(
            "with a fuel limit of {limit}, the handler fails but part of its work is committed",
            limit = format_number(low)
        ));
    }
    running.set_fuel(enough)?;
    running.alter_queue(retry_patch(rig.job.attributes().retry))?;
    let count = rig.job.puts.len();
    rig.retry_failed(&running, count - 1..count)?;
    let wrong = rig.differs(&running.observe()?);
    if !wrong.is_empty() {
        lines.push(
            "the results differ after running out of fuel and retrying with more fuel:".to_owned(),
        );
        lines.extend(wrong);
    }
    Ok(lines)
}
