//! Logs the received messages that are dropped as duplicates. It does not decide what is dropped.

use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

/// The minimum interval between two warnings.
const PAUSE: Millis = 10_000;

/// A received message with the same idempotency key and content as an earlier put.
pub(crate) struct Repeat {
    pub(crate) queue: QueueName,
    /// The local id of the message that was stored.
    pub(crate) original: MessageId,
    /// Whether this message, or the original in the same batch, was in transit for longer than the
    /// idempotency window. The two puts may then have been made more than a window apart.
    pub(crate) is_late: bool,
}

/// Limits the rate of warnings about dropped duplicates.
#[derive(Default)]
pub(crate) struct RepeatLog {
    /// The time of the last warning, and the number of warnings suppressed since then.
    last: Mutex<Option<(Timestamp, u64)>>,
}

impl RepeatLog {
    /// Logs that the message with the id `id` at the queue manager `from` was dropped. Uses the
    /// debug level unless a warning is due.
    pub(crate) fn report(
        &self,
        from: &ManagerName,
        id: MessageId,
        repeat: &Repeat,
        now: Timestamp,
    ) {
        let (queue, original) = (&repeat.queue, repeat.original);
        if let Some(suppressed) = self.warning_due(repeat.is_late, now) {
            tracing::warn!(
                %queue, sender = %from, message_id = %id, original_id = %original, suppressed,
                "dropped a received message with the same idempotency key and content as an \
                 earlier put. One of the two was in transit for longer than the queue's \
                 idempotency-window. If the producer reused the key for a new message, put that \
                 message again with a new key"
            );
        } else {
            tracing::debug!(
                %queue, sender = %from, message_id = %id, original_id = %original,
                "dropped a received message with the same idempotency key and content as an \
                 earlier put"
            );
        }
    }

    /// Returns the number of warnings suppressed since the last one, or `None` if no warning is
    /// due.
    fn warning_due(&self, is_late: bool, now: Timestamp) -> Option<u64> {
        if !is_late {
            return None;
        }
        let mut last = self.last.lock();
        if let Some((time, suppressed)) = last.as_mut()
            && now.since(*time) < PAUSE
        {
            *suppressed += 1;
            return None;
        }
        Some(last.replace((now, 0)).map_or(0, |(_, count)| count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_late_repeats_cause_a_throttled_warning() {
        let log = RepeatLog::default();
        assert_eq!(log.warning_due(false, Timestamp(0)), None);
        assert_eq!(log.warning_due(true, Timestamp(0)), Some(0));
        assert_eq!(log.warning_due(true, Timestamp(PAUSE - 1)), None);
        assert_eq!(log.warning_due(true, Timestamp(PAUSE)), Some(1));
    }
}
