//! Estimates the time on a receiver's clock, so that the receiver can tell how long a batch was in
//! transit. The two clocks need not agree.

use oncue_core::time::{Millis, Timestamp};

/// The longest time for which a reading is used, because clocks drift apart.
const MAX_AGE: Millis = 3_600_000;

/// The longest time for which a reading gives a reliable bound.
const MAX_AGE_OF_BOUND: Millis = 60_000;

#[derive(Debug, Default)]
pub(crate) struct ReceiverClock {
    /// The receiver's estimated time and the local time when the last response arrived.
    reading: Option<(Timestamp, Timestamp)>,
    /// The receiver's time in the last response, and the local time of its request.
    response: Option<(Timestamp, Timestamp)>,
}

impl ReceiverClock {
    /// Records the time in the response to a request made at `asked`. A receiver of an earlier
    /// release sends none.
    pub(crate) fn record(&mut self, theirs: Option<Timestamp>, asked: Timestamp, now: Timestamp) {
        // A delayed response only bounds the receiver's time, so keep an estimate that fits it.
        let known = self.estimate(now).unwrap_or_default();
        self.reading = theirs.map(|it| (known.clamp(it, it.after(now.since(asked))), now));
        self.response = theirs.map(|it| (it, asked));
    }

    /// Returns the latest possible time on the receiver's clock, if it was read recently and not
    /// before `since`. An earlier reading can miss a period in which this machine's clock stopped.
    pub(crate) fn upper_bound(&self, since: Timestamp, now: Timestamp) -> Option<Timestamp> {
        let ((theirs, asked), (_, answered)) = self.response.zip(self.reading)?;
        let is_recent = asked >= since && now.since(answered) <= MAX_AGE_OF_BOUND;
        is_recent.then(|| theirs.after(now.since(asked)))
    }

    /// Returns whether the sender needs a new reading before it sends a batch.
    pub(crate) fn is_stale(&self, now: Timestamp) -> bool {
        self.reading
            .is_some_and(|(_, own)| now.since(own) > MAX_AGE)
    }

    /// Returns the receiver's current time, to within the last request's round trip.
    pub(crate) fn estimate(&self, now: Timestamp) -> Option<Timestamp> {
        self.reading
            .map(|(theirs, own)| theirs.after(now.since(own)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delayed_response_keeps_the_estimate_and_a_prompt_one_corrects_it() {
        let mut clock = ReceiverClock::default();
        for (theirs, asked, now, expected) in
            [(500, 0, 0, 500), (510, 10, 90, 590), (200, 100, 100, 200)]
        {
            clock.record(Some(Timestamp(theirs)), Timestamp(asked), Timestamp(now));
            assert_eq!(clock.estimate(Timestamp(now)), Some(Timestamp(expected)));
        }
    }
}
