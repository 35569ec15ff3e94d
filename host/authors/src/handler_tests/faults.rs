//! Reruns a passing test case with injected faults.
//!
//! Each run injects one fault. No partial work may be visible right after it. The failed messages
//! are then retried, and the final results must equal those of a run without the fault. Messages
//! are put one at a time if that gives the same results as putting them together, so that a retry
//! does not reorder them.
//!
//! A handler that puts to its own queue runs several units of work for one input message. A fault
//! fails only one of those units, and the units before it stay committed.

use std::ops::Range;

use oncue_core::definition::TriggerType;
use oncue_core::outcome::Outcome;
use oncue_core::unit_of_work::Put;
use oncue_terminal::exit::Failure;

use super::bench::{ActiveRun, Bench};
use super::case::{Expected, ExpectedPut};
use super::diff::differences;
use super::fault_kind::FaultKind;
use super::job::Job;
use super::observed::{InputMessage, Observed};
use super::probe::InjectedFault;
use super::trial::{Trial, describe_failure};
use super::{fuel, reordering, verdict};

/// The maximum number of test runs for one kind of fault. If there are more injection points than
/// this, evenly spaced points are chosen.
const MAX_RUNS: usize = 200;

/// The number of failed test runs after which the test runner stops trying one kind of fault.
const MAX_FAILED: usize = 3;

/// The maximum number of times that messages are retried after an injected fault.
const ROUNDS: usize = 3;

/// A test case that is ready for fault injection. It holds the test's input, and baseline results
/// from a run without faults.
pub(super) struct Rig<'a> {
    pub(super) bench: &'a Bench,
    pub(super) job: Job,
    /// The results of the run without faults.
    pub(super) golden: Expected,
    /// The results of runs without faults in other message orders. They are made only when needed.
    pub(super) reordered: Option<Vec<Expected>>,
    /// Whether the input messages are put one at a time instead of together.
    one_by_one: bool,
    /// Whether the handler puts messages to the queue that triggers it.
    has_follow_ups: bool,
    /// Whether the handler puts delayed messages to the queue that triggers it. Such messages stay
    /// queued even in a run without faults.
    has_delayed_follow_ups: bool,
    /// The messages that the handler puts to its own queue and then fails to process, even without
    /// an injected fault.
    failing_follow_ups: Vec<ExpectedPut>,
    /// The messages that the handler puts when no fault is injected. There is one list for each
    /// batch of input messages.
    steps: Vec<Vec<ExpectedPut>>,
    calls: (Vec<String>, usize),
    puts: usize,
    commits: usize,
    /// The total fuel that the run without faults used.
    pub(super) fuel: u64,
}

/// A record of when a fault was injected into a test run. `step` is the index of the batch of input
/// messages that was being handled. `before` and `after` are the run's results on either side of
/// that batch.
pub(super) struct Injection {
    pub(super) step: usize,
    pub(super) before: Observed,
    pub(super) after: Observed,
    /// Whether the batch is a single message that was retried without a delay. `after` then
    /// includes the results of that retry.
    pub(super) includes_retry: bool,
}

/// The results of a run with an injected fault.
pub(super) struct FaultRun {
    /// When the fault was injected, or `None` if the run ended before reaching the injection point.
    pub(super) injection: Option<Injection>,
    /// The results at the end of the run, after any retries.
    pub(super) last: Observed,
}

/// Reruns a test case with each kind of fault in `kinds`, and returns one result per kind. `seen`
/// holds the results of the run without faults.
pub(super) fn run_trials(
    bench: &Bench,
    job: &Job,
    seen: &Observed,
    kinds: &[FaultKind],
) -> Result<Vec<Trial>, Failure> {
    if kinds.is_empty() {
        return Ok(Vec::new());
    }
    let mut rig = Rig::new(bench, job, seen)?;
    let mut trials = Vec::new();
    for kind in kinds {
        trials.push(match kind {
            FaultKind::Fuel => fuel::sweep(&mut rig)?,
            kind => rig.inject_everywhere(*kind)?,
        });
    }
    Ok(trials)
}

impl<'a> Rig<'a> {
    fn new(bench: &'a Bench, job: &Job, seen: &Observed) -> Result<Self, Failure> {
        let style = bench.plugin.version.style;
        let attributes = job.attributes();
        let here = job.puts.iter().all(|put| put.queue == job.queue);
        let is_delayed = |put: &Put| put.queue == job.queue && put.due.is_some();
        let has_delayed_follow_ups = seen.puts.iter().any(is_delayed);
        let mut rig = Self {
            bench,
            job: match has_delayed_follow_ups {
                true => job.with_spare_attempts().with_quick_retries(),
                false => job.with_spare_attempts(),
            },
            has_follow_ups: !seen.follow_ups.is_empty(),
            has_delayed_follow_ups,
            failing_follow_ups: seen.failed_follow_ups().map(|(_, put)| put).collect(),
            golden: seen.expected(),
            reordered: None,
            one_by_one: !style.works_the_queue()
                && attributes.trigger != TriggerType::Depth
                && here,
            steps: Vec::new(),
            calls: (Vec::new(), 0),
            puts: 0,
            commits: 0,
            fuel: 0,
        };
        if !rig.record_baseline()? {
            // The handler behaves differently unless all messages are on the queue at once.
            rig.one_by_one = false;
            rig.record_baseline()?;
        }
        Ok(rig)
    }

    /// Runs the test without faults, one batch of input at a time, and records the handler's puts,
    /// host calls and fuel use as the baseline. Returns false if the results differ from those of
    /// putting all input messages at once.
    fn record_baseline(&mut self) -> Result<bool, Failure> {
        let mut running = self.bench.begin(&self.job, InjectedFault::None)?;
        self.steps.clear();
        let mut known = 0;
        for step in self.ranges() {
            running.put(&self.job.puts[step])?;
            running.settle()?;
            let seen = running.observe()?.expected();
            self.steps.push(seen.puts[known..].to_vec());
            known = seen.puts.len();
        }
        let last = running.observe()?;
        self.calls = running.probe.calls();
        self.puts = running.probe.puts();
        self.commits = running.done_commits();
        self.fuel = last.tasks.iter().map(|task| task.cost.fuel).sum();
        Ok(differences(&self.golden, &last.expected()).is_empty())
    }

    fn ranges(&self) -> Vec<Range<usize>> {
        let count = self.job.puts.len();
        match self.one_by_one {
            true => (0..count).map(|index| index..index + 1).collect(),
            false => std::iter::once(0..count).collect(),
        }
    }

    /// Returns whether a run with a fault must produce exactly the same output, in the same order,
    /// as the run without faults. That holds only if retries cannot reorder messages.
    pub(super) fn is_exact(&self) -> bool {
        !self.has_follow_ups && (self.one_by_one || self.job.puts.len() == 1)
    }

    /// Returns the messages that the handler put to its own queue and then failed to process
    /// because of the injected fault.
    pub(super) fn follow_ups_failed_by_fault<'o>(
        &self,
        seen: &'o Observed,
    ) -> impl Iterator<Item = &'o InputMessage> {
        let failed = seen.failed_follow_ups();
        let by_fault = failed.filter(|(_, put)| !self.failing_follow_ups.contains(put));
        by_fault.map(|(message, _)| message)
    }

    /// Returns the messages that the handler puts for input batch number `step` when no fault is
    /// injected.
    pub(super) fn step(&self, step: usize) -> &[ExpectedPut] {
        self.steps.get(step).map_or(&[], Vec::as_slice)
    }

    /// Runs the test once with the given fault. If `again` is true, the messages that failed are
    /// then retried.
    pub(super) fn run_with_fault(
        &mut self,
        injected: InjectedFault,
        again: bool,
    ) -> Result<FaultRun, Failure> {
        loop {
            let mut running = self.bench.begin(&self.job, injected)?;
            let fault_run = self.run_steps(&mut running, again)?;
            // After a fault, the handler may use queues that it did not use before.
            let mut job = self.job.clone();
            if !running.add_discovered_queues(&mut job) {
                return Ok(fault_run);
            }
            drop(running);
            self.job = job;
        }
    }

    fn run_steps(&self, running: &mut ActiveRun<'_>, again: bool) -> Result<FaultRun, Failure> {
        let mut injection = None;
        for (step, range) in self.ranges().into_iter().enumerate() {
            let before = running.observe()?;
            running.put(&self.job.puts[range.clone()])?;
            running.settle()?;
            if injection.is_none() && running.was_injected() {
                let after = running.observe()?;
                let includes_retry = self.is_exact()
                    && !self.bench.plugin.version.style.works_the_queue()
                    && (after.messages.last())
                        .is_some_and(|it| running.probe.was_attempted_after_fault(it.id));
                injection = Some(Injection {
                    step,
                    before,
                    after,
                    includes_retry,
                });
                if again {
                    self.retry_failed(running, range)?;
                }
            }
        }
        Ok(FaultRun {
            injection,
            last: running.observe()?,
        })
    }

    /// Retries the input messages in `range` that are still queued, until their outcomes match
    /// those of the run without faults.
    pub(super) fn retry_failed(
        &self,
        running: &ActiveRun<'_>,
        range: Range<usize>,
    ) -> Result<(), Failure> {
        for round in 0..ROUNDS {
            let seen = running.observe()?;
            // A message that also fails without the fault is retried once, to see it fail again.
            let owed = |index: usize| {
                let (golden, got) = (self.golden.messages.get(index), seen.messages.get(index));
                let left = got.is_some_and(|got| got.is_queued);
                let word = golden.map(|it| it.outcome.as_str());
                left && (round == 0 || word != got.map(|it| it.word()))
            };
            let is_follow_up_owed = match round {
                0 => seen.failed_follow_ups().any(|(it, _)| it.is_queued),
                _ => self
                    .follow_ups_failed_by_fault(&seen)
                    .any(|it| it.is_queued),
            };
            if !is_follow_up_owed && !range.clone().any(owed) {
                return Ok(());
            }
            if self.has_delayed_follow_ups && round == 0 {
                running.retry_quickly()?;
            } else {
                running.retry_failed()?;
            }
        }
        Ok(())
    }

    /// Runs the test once for each commit, put or host call at which this kind of fault can be
    /// injected, and collects the failures.
    fn inject_everywhere(&mut self, kind: FaultKind) -> Result<Trial, Failure> {
        let (count, of) = match kind {
            FaultKind::Redelivery => (self.commits, "commits"),
            FaultKind::RefusedPut => (self.puts, "puts"),
            FaultKind::CutOff | FaultKind::Fuel => (self.calls.1, "calls"),
        };
        let mut trial = Trial {
            fault: Some(kind),
            note: note(count, of),
            remarks: Vec::new(),
            wrong: Vec::new(),
        };
        let (mut failed, mut notes) = (0, Vec::new());
        for number in places(count) {
            let (injected, place) = match kind {
                FaultKind::Redelivery => {
                    (InjectedFault::Redeliver(number), format!("commit {number}"))
                }
                FaultKind::RefusedPut => {
                    (InjectedFault::RefusePut(number), format!("put {number}"))
                }
                FaultKind::CutOff | FaultKind::Fuel => {
                    let call = self.calls.0.get(number - 1).map_or("", String::as_str);
                    (
                        InjectedFault::CutAt(number),
                        format!("call {number}, {call}"),
                    )
                }
            };
            let fault_run = self.run_with_fault(injected, true)?;
            self.reorder_if_needed(&fault_run.last)?;
            match verdict::judge(self, kind, &fault_run) {
                Ok(note) => notes.extend(note),
                Err(lines) => {
                    failed += 1;
                    trial.wrong.push(format!("at {place}:"));
                    trial
                        .wrong
                        .extend(lines.iter().map(|line| format!("  {line}")));
                }
            }
            if failed == MAX_FAILED {
                break;
            }
        }
        notes.sort();
        notes.dedup();
        trial.remarks = notes;
        Ok(trial)
    }

    /// Runs the case in other message orders, if the order might explain the results in `last`.
    fn reorder_if_needed(&mut self, last: &Observed) -> Result<(), Failure> {
        // Reordering the input cannot produce every order of a handler's own follow-up messages.
        if self.is_exact() || self.has_follow_ups || self.reordered.is_some() {
            return Ok(());
        }
        let got = last.expected();
        let is_replaced = !verdict::missing(&self.golden.puts, &got.puts).is_empty()
            && !verdict::missing(&got.puts, &self.golden.puts).is_empty();
        if is_replaced || got.state != self.golden.state {
            self.reordered = Some(reordering::run_reordered(self.bench, &self.job)?);
        }
        Ok(())
    }

    /// Describes how the final results of a run differ from those of the run without faults.
    pub(super) fn differs(&self, last: &Observed) -> Vec<String> {
        describe_failure(&differences(&self.golden, &last.expected()), last)
    }
}

/// Chooses which of `count` calls, puts or commits get a fault injected, and returns their 1-based
/// numbers. At most [`MAX_RUNS`] are chosen, evenly spaced.
fn places(count: usize) -> impl Iterator<Item = usize> {
    let runs = count.min(MAX_RUNS);
    (0..runs).map(move |run| run * count / runs + 1)
}

fn note(count: usize, of: &str) -> String {
    match count {
        0 => format!("no {of} at which to inject the fault"),
        count if count > MAX_RUNS => format!("injected at {MAX_RUNS} of {count} {of}"),
        1 => format!("injected at 1 {}", of.trim_end_matches('s')),
        count => format!("injected at {count} {of}"),
    }
}

/// Returns whether any input message of the run ended with `outcome`.
pub(super) fn any_ended(seen: &Observed, outcome: Outcome) -> bool {
    seen.messages.iter().any(|it| it.outcome == Some(outcome))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_strikes_everywhere_or_at_equal_distances() {
        let check = |count: usize, length: usize, last: usize| {
            let found: Vec<usize> = places(count).collect();
            assert_eq!((found.len(), found.last().copied()), (length, Some(last)));
            assert!(found.windows(2).all(|two| two[0] < two[1]) && found[0] == 1);
        };
        check(1, 1, 1);
        check(7, 7, 7);
        check(200, 200, 200);
        check(1_000, 200, 996);
        assert_eq!(places(0).count(), 0);
    }
}
