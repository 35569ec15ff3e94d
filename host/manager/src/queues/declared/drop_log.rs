//! Warns that a durable queue is dropping messages, as its declaration requires.
//!
//! The client asked for these drops and may intend them, so they raise no alarm by themselves.

use std::sync::atomic::Ordering;

use oncue_core::declared::{DeathReason, Declaration};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

use super::DeclaredQueue;
use super::unlogged::{INTERVAL, Source};
use crate::queues::ManagerState;

/// The state of one queue's warnings about dropped messages.
#[derive(Debug, Default)]
pub(super) struct DropLog {
    next_warning: Option<Timestamp>,
    /// The time at which the queue had last been used when it last dropped a message.
    last_used: Option<Timestamp>,
    /// The number of messages that the queue has dropped since `last_used`.
    count: u64,
}

impl DropLog {
    /// Counts a dropped message, and returns whether a warning is due.
    fn note(&mut self, last_used: Timestamp, now: Timestamp) -> bool {
        self.count = self.dropped_since(last_used) + 1;
        self.last_used = Some(last_used);
        let is_due = self.next_warning.is_none_or(|time| time <= now);
        if is_due {
            self.next_warning = Some(now.after(INTERVAL));
        }
        is_due
    }

    /// Returns the number of messages that the queue has dropped since its latest use.
    pub(super) fn dropped_since(&self, last_used: Timestamp) -> u64 {
        match self.last_used == Some(last_used) {
            true => self.count,
            false => 0,
        }
    }
}

/// Returns whether clients are expected to abandon a queue together with its messages.
pub(crate) fn is_disposable(declaration: &Declaration) -> bool {
    // Celery's result queues are durable and have both options.
    !declaration.durable || (declaration.auto_delete && declaration.arguments.expires.is_some())
}

impl ManagerState {
    /// Logs that `queue` has dropped a message, at most once per [`INTERVAL`]. Further drops are
    /// counted, and logged when the interval ends. Does nothing if such a drop is routine.
    pub(super) fn log_drop(
        &self,
        queue: &QueueName,
        declared: &DeclaredQueue,
        reason: DeathReason,
        is_persistent: bool,
    ) {
        let declaration = &declared.declaration;
        let is_notable =
            is_persistent || (reason == DeathReason::Rejected && !declaration.is_temporary());
        if !is_notable || is_disposable(declaration) || queue.is_server_named() {
            return;
        }
        let (last_used, now) = (declared.last_used(), self.now());
        let reason = reason.as_str();
        let mut log = declared.discards.log.lock();
        let (is_due, next_warning) = (log.note(last_used, now), log.next_warning);
        drop(log);
        if !is_due {
            let (source, due) = (Source::Queue(queue.clone()), next_warning.unwrap_or(now));
            self.declared.unlogged.add(source, reason, due);
            return;
        }
        let dropped = declared.discards.dropped.load(Ordering::Relaxed);
        tracing::warn!(%queue, reason, dropped, "a queue is dropping messages; check its \
             consumers. To keep such messages, declare the queue with an x-dead-letter-exchange \
             that routes them to a queue");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_logged_once_per_interval() {
        let mut log = DropLog::default();
        let times = [0, 1, INTERVAL - 1, INTERVAL];
        let logged = times.map(|time| log.note(Timestamp(0), Timestamp(time)));
        assert_eq!(logged, [true, false, false, true]);
    }

    #[test]
    fn a_use_of_the_queue_restarts_the_count() {
        let mut log = DropLog::default();
        for (used, expected) in [(1, 1), (1, 2), (2, 1)] {
            log.note(Timestamp(used), Timestamp(5));
            assert_eq!(log.dropped_since(Timestamp(used)), expected);
        }
        assert_eq!(log.dropped_since(Timestamp(3)), 0);
    }
}
