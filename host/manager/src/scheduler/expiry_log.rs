//! Reports the expiry of messages that a failure or the host held back, or that an operator
//! redrove. Other expiries are routine, and are only counted in the metrics.

use std::collections::BTreeMap;

use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};

use super::context::Context;
use super::failure_views::is_stuck;
use super::progress_alarms::is_blocked;
use crate::queues::declared::Loss;

/// The minimum time between two log lines about one queue, in milliseconds.
const INTERVAL: Millis = 60_000;

/// The maximum number of message ids in a log line.
const MAX_IDS: usize = 20;

/// The expiries of one queue that have not been logged yet.
#[derive(Default)]
struct Expiries {
    count: u64,
    ids: Vec<MessageId>,
}

/// Collects expiries, and logs them at most once per [`INTERVAL`].
#[derive(Default)]
pub(super) struct ExpiryLog {
    pending: BTreeMap<QueueName, Expiries>,
    next: Option<Timestamp>,
}

impl ExpiryLog {
    /// Records that `message` is being deleted because it has expired. Raises `messages-dropped` if
    /// the message was redriven or resent.
    pub(super) fn note(&mut self, cx: &Context, queue: &QueueName, message: &Message) {
        // The deletion of a dead letter is logged separately.
        if message.dead_letter.is_some() {
            return;
        }
        let (shared, attempts) = (&cx.shared, message.attempts);
        let was_redriven = shared.failing.redriven.covers(queue, &message.header);
        if was_redriven {
            let losses = &shared.declared.losses;
            losses.note(queue, Loss::RedrivenExpired, shared.now());
        }
        let is_held = |entry: &QueueEntry| is_stuck(entry) || is_blocked(cx, entry);
        if was_redriven
            || attempts.backout_count > 0
            || attempts.interrupted_count > 0
            || attempts.deferred_since.is_some()
            || cx.catalog.queues.get(queue).is_some_and(is_held)
        {
            self.add(queue, message.header.id);
        }
    }

    fn add(&mut self, queue: &QueueName, id: MessageId) {
        let expiries = self.pending.entry(queue.clone()).or_default();
        expiries.count += 1;
        if expiries.ids.len() < MAX_IDS {
            expiries.ids.push(id);
        }
    }

    /// Logs the collected expiries, unless others were logged within the last [`INTERVAL`].
    #[inline]
    pub(super) fn write_if_due(&mut self, now: Timestamp) {
        if !self.pending.is_empty() && self.next.is_none_or(|next| now >= next) {
            self.next = Some(now.after(INTERVAL));
            self.write();
        }
    }

    #[cold]
    fn write(&mut self) {
        for (queue, Expiries { count, ids }) in std::mem::take(&mut self.pending) {
            tracing::warn!(%queue, count, ?ids, "deleted messages that expired after a redrive, a \
                 resend, a failed attempt or a deferral, or while their queue was held");
        }
    }
}

impl Drop for ExpiryLog {
    fn drop(&mut self) {
        self.write();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_expiries_is_logged_once_per_interval() {
        let queue: QueueName = "q".parse().expect("a name");
        let id: MessageId = "0".repeat(24).parse().expect("an id");
        let mut log = ExpiryLog::default();
        log.add(&queue, id);
        log.write_if_due(Timestamp(0));
        assert!(log.pending.is_empty());
        for time in 0..100 {
            log.add(&queue, id);
            log.write_if_due(Timestamp(time));
        }
        let pending = &log.pending[&queue];
        assert_eq!((pending.count, pending.ids.len()), (100, MAX_IDS));
        log.write_if_due(Timestamp(INTERVAL));
        assert!(log.pending.is_empty());
    }
}
