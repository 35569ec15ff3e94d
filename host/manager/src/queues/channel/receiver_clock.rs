//! Estimates the time on a receiver's clock, so that the receiver can tell how long a batch was in
//! transit. The two clocks need not agree.

use oncue_core::time::{Millis, Timestamp};

/// The longest time for which a reading is used, because clocks drift apart.
const MAX_AGE: Millis = 3_600_000;

#[derive(Debug, Default)]
pub(crate) struct ReceiverClock {
    /// The time in the receiver's last response, and the local time when that response arrived.
    reading: Option<(Timestamp, Timestamp)>,
}

impl ReceiverClock {
    /// Records the time in a response. A receiver of an earlier release sends none.
    pub(crate) fn record(&mut self, theirs: Option<Timestamp>, now: Timestamp) {
        self.reading = theirs.map(|theirs| (theirs, now));
    }

    /// Returns whether the sender needs a new reading before it sends a batch.
    pub(crate) fn is_stale(&self, now: Timestamp) -> bool {
        self.reading
            .is_some_and(|(_, own)| now.since(own) > MAX_AGE)
    }

    /// Returns the receiver's current time, less the time that its last response took to arrive.
    pub(crate) fn estimate(&self, now: Timestamp) -> Option<Timestamp> {
        self.reading
            .map(|(theirs, own)| theirs.after(now.since(own)))
    }
}
