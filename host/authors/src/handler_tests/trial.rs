//! What came of trying a case.

use std::path::Path;
use std::time::Duration;

use oncue_terminal::render::text::last_words;

use super::diff::{Difference, MAX_TOLD};
use super::fault_kind::FaultKind;
use super::observed::Observed;
use super::report;

/// One way in which a case was run, and what was wrong then.
#[derive(Clone, Debug)]
pub(crate) struct Trial {
    /// None: as it is.
    pub(super) fault: Option<FaultKind>,
    /// What there is to know of a trial that passed.
    pub(super) note: String,
    /// Lines that say what is wrong. Empty: it passed.
    pub(super) wrong: Vec<String>,
}

/// How a case came out.
#[derive(Clone, Debug)]
pub(crate) struct CaseReport {
    pub(super) name: String,
    /// The case as it is, then the faults.
    pub(super) trials: Vec<Trial>,
    /// What was expected was written anew.
    pub(super) blessed: bool,
    pub(super) time: Duration,
}

impl CaseReport {
    pub(super) fn passed(&self) -> bool {
        self.trials.iter().all(|trial| trial.wrong.is_empty())
    }
}

/// Why messages failed that were to end otherwise.
fn causes(found: &[Difference], seen: &Observed) -> Vec<String> {
    let causes = seen.messages.iter().enumerate().filter_map(|(at, given)| {
        let path = format!("messages[{at}].outcome");
        found.iter().find(|difference| difference.path == path)?;
        let words = last_words(given.detail.as_deref()?);
        Some(format!("message {}: {}: {words}", at + 1, given.word()))
    });
    causes.take(MAX_TOLD).collect()
}

/// The causes, then the differences, then what a failed handler wrote.
pub(crate) fn told(found: &[Difference], seen: &Observed) -> Vec<String> {
    let mut lines = causes(found, seen);
    for difference in found.iter().take(MAX_TOLD) {
        lines.extend(difference.lines());
    }
    if found.len() > MAX_TOLD {
        lines.push(format!("and {} more differences", found.len() - MAX_TOLD));
    }
    if !lines.is_empty() {
        lines.extend(report::trouble_lines(seen));
    }
    lines
}

/// A path for people.
pub(super) fn shown(path: &Path) -> String {
    path.display().to_string()
}
