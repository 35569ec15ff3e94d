//! Infers that a message expired while it was in flight.
//!
//! The store suspends the timer of a message that a task, an AMQP consumer or a channel holds. If a
//! complete scan of the timers missed an expired message, the message was therefore in flight, or
//! it reached the queue after its expiry, as a forwarded copy can. The two cases look the same, so
//! the result is used only for the log, and never for an alarm.

use oncue_core::message::Message;
use oncue_core::time::{Millis, Timestamp};

/// The time that a put may take to commit. A scan also misses a message that is not committed yet.
const COMMIT_TIME: Millis = 1_000;

/// The times at which the scheduler has scanned the message timers.
#[derive(Clone, Copy, Default)]
pub(super) struct ExpiryScans {
    first: Option<Timestamp>,
    /// The latest time at which no timer was due.
    complete: Option<Timestamp>,
}

impl ExpiryScans {
    pub(super) fn begin(&mut self, now: Timestamp) {
        self.first.get_or_insert(now);
    }

    pub(super) fn complete(&mut self, now: Timestamp) {
        self.complete = Some(now);
    }

    /// Returns whether `message` had already expired at the last complete scan.
    fn missed(self, message: &Message) -> bool {
        let header = &message.header;
        (header.expires).is_some_and(|expires| self.missed_expiry(header.put_time, expires))
    }

    fn missed_expiry(self, put_time: Timestamp, expires: Timestamp) -> bool {
        self.complete.is_some_and(|scan| {
            put_time < expires && expires <= scan && scan.since(put_time) >= COMMIT_TIME
        })
    }

    /// Returns whether `message` may have expired in flight. This includes a message that expired
    /// before the host started, because a crash leaves no record of a consumer's deliveries.
    pub(super) fn may_have_missed(self, message: &Message) -> bool {
        let times = message.header.expires.zip(self.first);
        self.missed(message) || times.is_some_and(|(expires, start)| expires < start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_committed_message_that_a_scan_missed_was_in_flight() {
        let mut scans = ExpiryScans::default();
        scans.complete(Timestamp(5_000));
        let missed = |put, expires| scans.missed_expiry(Timestamp(put), Timestamp(expires));
        assert!(missed(0, 3_000));
        assert!(!missed(0, 5_001), "expired after the scan");
        assert!(!missed(4_990, 4_995), "expired during its commit");
        assert!(!missed(3_000, 3_000), "had expired when it was put");
    }
}
