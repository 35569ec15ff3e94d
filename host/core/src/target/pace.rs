//! Spaces messages evenly at a rate. Idle time is not saved up for a burst.

use crate::definition::Rate;
use crate::time::Timestamp;

const NANOS_A_MILLI: u128 = 1_000_000;

/// Lateness that is made up for, nanoseconds: else timers and starts would lower a high rate.
const SLACK: u128 = 20 * NANOS_A_MILLI;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Nanoseconds between two messages; 0 without a rate.
    gap: u128,
    /// When the next message may go, nanoseconds.
    next: u128,
}

fn nanos(time: Timestamp) -> u128 {
    u128::from(time.0) * NANOS_A_MILLI
}

impl Pace {
    /// The wait since the last message goes by the new rate.
    pub(super) fn set_rate(&mut self, rate: Option<Rate>) {
        let gap = rate.map_or(0, Rate::gap);
        if self.next > 0 {
            self.next = self.next.saturating_sub(self.gap) + gap;
        }
        self.gap = gap;
    }

    /// When the next message may go, if not now.
    pub(super) fn wait(&self, now: Timestamp) -> Option<Timestamp> {
        let at = u64::try_from(self.next.div_ceil(NANOS_A_MILLI)).unwrap_or(u64::MAX);
        (self.gap > 0 && at > now.0).then_some(Timestamp(at))
    }

    /// Counts one message, whether or not its time has come.
    pub(super) fn spend(&mut self, now: Timestamp) {
        let is_busy = nanos(now) <= self.next + SLACK;
        self.next = if is_busy { self.next } else { nanos(now) } + self.gap;
    }

    /// Counts as many of `most` messages as may go now.
    pub(super) fn take(&mut self, most: usize, now: Timestamp) -> usize {
        let mut taken = 0;
        while taken < most && self.wait(now).is_none() {
            self.spend(now);
            taken += 1;
        }
        taken
    }

    /// So many that were counted did not go.
    pub(super) fn refund(&mut self, messages: usize) {
        self.next = self.next.saturating_sub(self.gap * messages as u128);
    }
}
