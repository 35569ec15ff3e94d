//! The results of running a test case with and without injected faults.

use std::path::Path;
use std::time::Duration;

use oncue_terminal::render::text::last_words;

use super::diff::{Difference, MAX_REPORTED};
use super::fault_kind::FaultKind;
use super::observed::Observed;
use super::report;

/// The result of running a test case with one kind of injected fault, or with none.
#[derive(Clone, Debug)]
pub(crate) struct Trial {
    /// The kind of fault that was injected, or `None` for the normal run.
    pub(super) fault: Option<FaultKind>,
    /// A one-line summary that the report shows if the test passed.
    pub(super) note: String,
    /// Differences that do not fail the test, but that the handler's author should check.
    pub(super) remarks: Vec<String>,
    /// The lines that describe what went wrong. The list is empty if the test passed.
    pub(super) wrong: Vec<String>,
}

/// The results of one test case: its normal run and its runs with injected faults.
#[derive(Clone, Debug)]
pub(crate) struct CaseReport {
    pub(super) name: String,
    /// The result of the normal run, followed by one result for each kind of injected fault.
    pub(super) trials: Vec<Trial>,
    /// Whether `--bless` changed the case's `expected.json`.
    pub(super) blessed: bool,
    pub(super) time: Duration,
}

impl CaseReport {
    pub(super) fn passed(&self) -> bool {
        self.trials.iter().all(|trial| trial.wrong.is_empty())
    }
}

/// Returns the failure reason of each message whose outcome differs from the expected one.
fn causes(found: &[Difference], seen: &Observed) -> Vec<String> {
    let causes = seen.messages.iter().enumerate().filter_map(|(at, given)| {
        let path = format!("messages[{at}].outcome");
        found.iter().find(|difference| difference.path == path)?;
        let words = last_words(given.detail.as_deref()?);
        Some(format!("message {}: {}: {words}", at + 1, given.word()))
    });
    let follow_ups_differ = (found.iter()).any(|it| it.path.starts_with("failed-follow-ups"));
    let follow_ups = seen.follow_up_failures().filter(|_| follow_ups_differ);
    let follow_ups = follow_ups.filter_map(|(put, message)| {
        let (outcome, reason) = (message.word(), last_words(message.detail.as_deref()?));
        Some(format!("follow-up from put {put}: {outcome}: {reason}"))
    });
    causes.chain(follow_ups).take(MAX_REPORTED).collect()
}

/// Describes a failed comparison: first the failure reasons, then the differences, then the
/// handler's log. Returns no lines if there are no differences.
pub(crate) fn describe_failure(found: &[Difference], seen: &Observed) -> Vec<String> {
    let mut lines = causes(found, seen);
    for difference in found.iter().take(MAX_REPORTED) {
        lines.extend(difference.lines());
    }
    if found.len() > MAX_REPORTED {
        lines.push(format!(
            "and {} more differences",
            found.len() - MAX_REPORTED
        ));
    }
    if !lines.is_empty() {
        lines.extend(report::diagnostic_lines(seen));
    }
    lines
}

/// Formats a path for display.
pub(super) fn shown(path: &Path) -> String {
    path.display().to_string()
}
