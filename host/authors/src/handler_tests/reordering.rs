//! Finds the results of a run with a fault that a different message order does not explain.
//!
//! The case is rerun without faults, with its messages in other orders and one at a time. A put or
//! a state key that is the same in all those runs must also be the same after a fault.

use std::collections::BTreeSet;

use oncue_core::definition::TriggerType;
use oncue_terminal::exit::Failure;

use super::bench::Bench;
use super::case::Expected;
use super::job::Job;
use super::probe::InjectedFault;
use super::verdict::{missing, shown};

/// The maximum number of runs in which the first messages are moved to the end.
const MAX_ROTATIONS: usize = 8;

/// Runs a case without faults in several other orders, and returns the results of each run.
pub(super) fn run_reordered(bench: &Bench, job: &Job) -> Result<Vec<Expected>, Failure> {
    let count = job.puts.len().max(1);
    let mut results = Vec::new();
    for rotation in 0..count.min(MAX_ROTATIONS + 1) {
        let mut job = job.clone();
        match rotation {
            0 => job.puts.reverse(),
            _ => job.puts.rotate_left(rotation),
        }
        results.push(run_in_batches(bench, &job, count)?);
    }
    let mut job = job.clone();
    if job.attributes().trigger == TriggerType::Depth {
        job.set_queue("trigger", "first");
    }
    results.push(run_in_batches(bench, &job, 1)?);
    Ok(results)
}

fn run_in_batches(bench: &Bench, job: &Job, size: usize) -> Result<Expected, Failure> {
    let mut running = bench.begin(job, InjectedFault::None)?;
    for batch in job.puts.chunks(size) {
        running.put(batch)?;
        running.settle()?;
    }
    Ok(running.observe()?.expected())
}

/// Describes the puts and state keys on which `golden` and all `reordered` runs agree, but which
/// `got` has lost or changed.
pub(super) fn unexplained(
    golden: &Expected,
    reordered: &[Expected],
    got: &Expected,
) -> Vec<String> {
    let mut always = golden.puts.clone();
    for run in reordered {
        always = missing(&always, &missing(&always, &run.puts));
    }
    let lost = missing(&always, &got.puts);
    let mut lines = Vec::from_iter(lost.iter().map(|put| format!("lost: {}", shown(put))));
    let keys: BTreeSet<&String> = golden.state.keys().chain(got.state.keys()).collect();
    for key in keys {
        let is_same = |run: &Expected| run.state.get(key) == golden.state.get(key);
        if !is_same(got) && reordered.iter().all(is_same) {
            lines.push(format!("state key \"{key}\" differs"));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn result(queues: [&str; 2], total: &str, last: &str) -> Expected {
        let puts = queues.map(|queue| json!({"queue": queue}));
        let state = json!({"total": {"text": total}, "last": {"text": last}});
        let result = json!({"messages": [], "puts": puts, "state": state});
        serde_json::from_value(result).expect("a valid result")
    }

    #[test]
    fn only_results_that_depend_on_the_order_may_differ() {
        let golden = result(["paid", "ab"], "3", "b");
        let reordered = [result(["ba", "paid"], "3", "a")];
        let check = |got: Expected| unexplained(&golden, &reordered, &got);
        assert!(check(result(["paid", "other"], "3", "c")).is_empty());
        let lines = check(result(["paid", "ab"], "2", "a"));
        assert_eq!(lines, ["state key \"total\" differs"]);
        let lines = check(result(["other", "ab"], "3", "b"));
        assert!(lines.len() == 1 && lines[0].contains("paid"), "{lines:?}");
    }
}
