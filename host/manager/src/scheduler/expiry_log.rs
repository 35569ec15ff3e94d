//! Reports the expiry of messages that a failure or the host held back, that an operator redrove,
//! that were in flight, or that no task was started for. Other expiries are routine, and are only
//! counted in the metrics.

use std::collections::{BTreeMap, VecDeque};

use oncue_core::channel::envelope;
use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};

use super::context::Context;
use super::failure_views::is_stuck;
use super::progress_alarms::{Stalls, is_blocked};
use crate::contract::reply::is_reply_queue;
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

impl Expiries {
    fn write(self, queue: &QueueName) {
        let Self { count, ids } = self;
        if count > 0 {
            tracing::warn!(%queue, count, ?ids, "deleted messages that expired after a redrive, a \
                 resend, a return, a failed attempt or a deferral, while in flight or on their way \
                 to the queue, or while their queue was held or was not being processed");
        }
    }
}

/// Logs a queue's first expiries immediately, and later ones at most once per [`INTERVAL`]. A queue
/// is forgotten after an interval without expiries.
#[derive(Default)]
pub(super) struct ExpiryLog {
    pending: BTreeMap<QueueName, Expiries>,
    /// The earliest time of the next line for each queue in `pending`, in ascending order.
    schedule: VecDeque<(Timestamp, QueueName)>,
}

impl ExpiryLog {
    /// Records that `message` is being deleted because it has expired. Raises `messages-dropped` if
    /// the message was redriven or resent, or was still waiting for a channel.
    ///
    /// Set `maybe_in_flight` if a consumer or task may have held the message when it expired, or if
    /// a consumer had returned it.
    pub(super) fn note(
        &mut self,
        cx: &Context,
        stalls: &Stalls,
        queue: &QueueName,
        message: &Message,
        maybe_in_flight: bool,
    ) {
        // The deletion of a dead letter is logged separately.
        if message.dead_letter.is_some() {
            return;
        }
        let (shared, attempts) = (&cx.shared, message.attempts);
        shared.report_abandoned_request(queue, message.header.id);
        let was_redriven = shared.failing.redriven.covers(queue, &message.header);
        let loss = match was_redriven {
            true => Some(Loss::RedrivenExpired),
            false => is_unsent(message).then_some(Loss::ExpiredInTransit),
        };
        if let Some(loss) = loss {
            shared.declared.losses.note(queue, loss, shared.now());
        }
        let is_held = |entry: &QueueEntry| {
            is_stuck(entry) || is_blocked(cx, entry) || is_unattended(cx, stalls, entry)
        };
        if loss.is_some()
            || maybe_in_flight
            || attempts.backout_count > 0
            || attempts.interrupted_count > 0
            || attempts.deferred_since.is_some()
            || cx.catalog.queues.get(queue).is_some_and(is_held)
        {
            self.add(queue, message.header.id);
        }
    }

    fn add(&mut self, queue: &QueueName, id: MessageId) {
        if !self.pending.contains_key(queue) {
            self.schedule.push_front((Timestamp(0), queue.clone()));
        }
        let expiries = self.pending.entry(queue.clone()).or_default();
        expiries.count += 1;
        if expiries.ids.len() < MAX_IDS {
            expiries.ids.push(id);
        }
    }

    /// Logs the collected expiries of each queue that had no line within the last [`INTERVAL`].
    #[inline]
    pub(super) fn write_if_due(&mut self, now: Timestamp) {
        while self.schedule.front().is_some_and(|(due, _)| *due <= now) {
            self.write_next(now);
        }
    }

    #[cold]
    fn write_next(&mut self, now: Timestamp) {
        if let Some((_, queue)) = self.schedule.pop_front()
            && let Some(expiries) = self.pending.remove(&queue)
            && expiries.count > 0
        {
            expiries.write(&queue);
            self.pending.insert(queue.clone(), Expiries::default());
            self.schedule.push_back((now.after(INTERVAL), queue));
        }
    }
}

/// Returns whether `message` is persistent, is addressed to another queue manager and is no reply.
/// Its destination might have kept it after its expiry, for example with a dead-letter exchange.
fn is_unsent(message: &Message) -> bool {
    let header = &message.header;
    header.persistent && envelope::target(header).is_some_and(|it| !is_reply_queue(&it))
}

/// Returns whether the queue has a process, and either runs no task, or has completed no message
/// for an [`INTERVAL`] and has no alarm that would report this.
fn is_unattended(cx: &Context, stalls: &Stalls, entry: &QueueEntry) -> bool {
    let is_stalled = || stalls.duration(cx.ran, &entry.name) >= Some(INTERVAL);
    entry.attributes.process.is_some()
        && (entry.gate.running() == 0 || (entry.attributes.alarm_oldest.is_none() && is_stalled()))
}

impl Drop for ExpiryLog {
    fn drop(&mut self) {
        for (queue, expiries) in std::mem::take(&mut self.pending) {
            expiries.write(&queue);
        }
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
        assert_eq!(log.pending[&queue].count, 0);
        for time in 0..100 {
            log.add(&queue, id);
            log.write_if_due(Timestamp(time));
        }
        let pending = &log.pending[&queue];
        assert_eq!((pending.count, pending.ids.len()), (100, MAX_IDS));
        log.write_if_due(Timestamp(INTERVAL));
        assert_eq!(log.pending[&queue].count, 0);
        log.write_if_due(Timestamp(2 * INTERVAL));
        assert!(log.pending.is_empty() && log.schedule.is_empty());
    }

    #[test]
    fn the_first_line_of_a_queue_does_not_wait_for_another_queue() {
        let id: MessageId = "0".repeat(24).parse().expect("an id");
        let mut log = ExpiryLog::default();
        for (time, name) in [(0, "a"), (1, "b")] {
            log.add(&name.parse().expect("a name"), id);
            log.write_if_due(Timestamp(time));
            assert!(log.pending.values().all(|it| it.count == 0), "{name}");
        }
    }
}
