//! When a queue counts as failing. The rule needs nothing from the path of a good message.

use crate::time::{Millis, Timestamp};

/// Failures are counted in [`SLOTS`] periods of this length: an hour.
const SLOT: Millis = 300_000;
const SLOTS: usize = 12;

/// How long a failure counts as recent.
pub const WINDOW: Millis = SLOT * SLOTS as u64;

/// So many removals without a failure are a recovery, however many failed before.
const RECOVERED_AFTER: u64 = 100;

/// Failed attempts of the last hour, to five minutes.
#[derive(Clone, Debug, Default)]
pub struct LastHour([(u64, u64); SLOTS]);

impl LastHour {
    /// Counts attempts that failed now.
    pub fn add(&mut self, attempts: u64, now: Timestamp) {
        let period = now.0 / SLOT;
        let slot = &mut self.0[(period % SLOTS as u64) as usize];
        if slot.0 != period {
            *slot = (period, 0);
        }
        slot.1 += attempts;
    }

    /// Those of the hour before `now`.
    #[must_use]
    pub fn count(&self, now: Timestamp) -> u64 {
        let recent = self
            .0
            .iter()
            .filter(|(period, _)| period + SLOTS as u64 > now.0 / SLOT);
        recent.map(|(_, attempts)| attempts).sum()
    }
}

/// What is known of a queue on which an attempt has failed.
#[derive(Clone, Copy, Debug)]
pub struct Evidence {
    /// Failed attempts of the last hour.
    pub attempts: u64,
    /// A message waits for its next attempt.
    pub is_retrying: bool,
    /// It has messages or dead letters.
    pub has_work_left: bool,
    /// Commits that took messages off it since the last failure.
    pub removals_since: u64,
}

impl Evidence {
    /// Whether it is failing still. Moving a dead letter is a removal too, so only more removals
    /// than failures prove that messages get through.
    #[must_use]
    pub fn is_failing(self) -> bool {
        (self.attempts > 0 || self.is_retrying)
            && self.has_work_left
            && self.removals_since <= self.attempts.min(RECOVERED_AFTER)
    }
}
