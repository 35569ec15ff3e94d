//! Recognizes the messages whose expiry time may come from an outdated definition.
//!
//! Such a message keeps its expiry time after an operator corrects the definition. A host may have
//! served for a while before the loss was noticed, so every message from before the guard's end is
//! in doubt. Sequence numbers grow with every start, so one number identifies these messages
//! without any work in a put.

use oncue_core::message::Sequence;
use serde::{Deserialize, Serialize};

/// The end of the latest run in which the host guarded against outdated definitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GuardedRuns {
    /// Whether the guard was on in the latest run.
    is_on: bool,
    /// The first sequence number after the guard last ended.
    end: Sequence,
}

impl GuardedRuns {
    /// Records the start of a run whose sequence numbers begin at `first`.
    pub(crate) fn start_run(&mut self, first: Sequence, is_guarded: bool) {
        if self.is_on && !is_guarded {
            self.end = first;
        }
        self.is_on = is_guarded;
    }

    /// Returns whether `sequence` was allocated before a guard that has since ended.
    pub(super) fn covers(&self, sequence: Sequence) -> bool {
        sequence < self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_from_before_the_end_of_the_guard_is_covered() {
        let mut runs = GuardedRuns::default();
        runs.start_run(Sequence(10), false);
        assert!(!runs.covers(Sequence(5)));
        for (first, is_guarded) in [(20, true), (30, false), (40, false)] {
            runs.start_run(Sequence(first), is_guarded);
        }
        assert!([5, 15, 29].iter().all(|it| runs.covers(Sequence(*it))));
        assert!(!runs.covers(Sequence(30)));
    }
}
