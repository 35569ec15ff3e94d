//! A rate limiter that spaces messages evenly. It allows no burst after an idle period.

use crate::definition::Rate;
use crate::time::Timestamp;

const NANOS_A_MILLI: u128 = 1_000_000;

/// How far the rate limiter may fall behind schedule and still catch up, in nanoseconds. Without
/// this slack, timer and task start delays would keep high rates from being reached.
const SLACK: u128 = 20 * NANOS_A_MILLI;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The interval between messages in nanoseconds, or 0 if there is no rate limit.
    gap: u128,
    /// The earliest time for the next message, in nanoseconds.
    next: u128,
}

fn nanos(time: Timestamp) -> u128 {
    u128::from(time.0) * NANOS_A_MILLI
}

impl Pace {
    /// Changes the rate. The new interval also applies to the wait that is in progress.
    pub(super) fn set_rate(&mut self, rate: Option<Rate>) {
        let gap = rate.map_or(0, Rate::gap);
        if self.next > 0 {
            self.next = self.next.saturating_sub(self.gap) + gap;
        }
        self.gap = gap;
    }

    /// Returns the time at which the next message is allowed, or `None` if it is allowed now.
    pub(super) fn wait(&self, now: Timestamp) -> Option<Timestamp> {
        let at = u64::try_from(self.next.div_ceil(NANOS_A_MILLI)).unwrap_or(u64::MAX);
        (self.gap > 0 && at > now.0).then_some(Timestamp(at))
    }

    /// Counts one message, even if it is not yet allowed.
    pub(super) fn spend(&mut self, now: Timestamp) {
        let is_busy = nanos(now) <= self.next + SLACK;
        self.next = if is_busy { self.next } else { nanos(now) } + self.gap;
    }

    /// Counts up to `most` messages, as many as are allowed now, and returns that number.
    pub(super) fn take(&mut self, most: usize, now: Timestamp) -> usize {
        let mut taken = 0;
        while taken < most && self.wait(now).is_none() {
            self.spend(now);
            taken += 1;
        }
        taken
    }

    /// Refunds messages that were counted but not delivered.
    pub(super) fn refund(&mut self, messages: usize) {
        self.next = self.next.saturating_sub(self.gap * messages as u128);
    }
}
