//! Recognizes the messages that were put while definitions may have been outdated.
//!
//! Such a message keeps its expiry time after an operator corrects the definition. Sequence numbers
//! grow with every start, so a range of them identifies these messages without any work in a put.

use oncue_core::message::Sequence;
use serde::{Deserialize, Serialize};

/// The maximum number of ranges. The two oldest ranges are merged to make room.
const MAX_RANGES: usize = 16;

/// The sequence numbers of the runs in which the host guarded against outdated definitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GuardedRuns {
    /// The first sequence number since the guard was turned on, if it is still on.
    since: Option<Sequence>,
    /// The earlier ranges, oldest first. Each end is exclusive.
    ended: Vec<(Sequence, Sequence)>,
}

impl GuardedRuns {
    /// Records the start of a run whose sequence numbers begin at `first`.
    pub(crate) fn start_run(&mut self, first: Sequence, is_guarded: bool) {
        if is_guarded {
            self.since = self.since.or(Some(first));
        } else if let Some(since) = self.since.take() {
            self.ended.push((since, first));
            if self.ended.len() > MAX_RANGES {
                let (oldest, _) = self.ended.remove(0);
                self.ended[0].0 = oldest;
            }
        }
    }

    /// Returns whether `sequence` was allocated under a guard that has since ended.
    pub(super) fn covers(&self, sequence: Sequence) -> bool {
        let mut ranges = self.ended.iter();
        ranges.any(|(first, end)| (*first..*end).contains(&sequence))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_ranges_are_merged_instead_of_forgotten() {
        let mut runs = GuardedRuns::default();
        for run in 0..100 {
            runs.start_run(Sequence(run), run % 3 != 0);
        }
        assert_eq!(runs.ended.len(), MAX_RANGES);
        let mut guarded = (0..100).filter(|run| run % 3 != 0);
        assert!(guarded.all(|run| runs.covers(Sequence(run))));
        assert!([0, 96, 99].iter().all(|run| !runs.covers(Sequence(*run))));
    }
}
