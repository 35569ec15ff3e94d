//! Counts the dropped messages whose warnings were suppressed, and logs the counts later.
//!
//! Only queues and exchanges with unlogged drops have an entry, so idle queues cost nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

/// The minimum time between two warnings about one queue or exchange, in milliseconds.
pub(crate) const INTERVAL: Millis = 60_000;

const SUMMARY: &str = "more messages were dropped since the last warning";

/// The queue or exchange that dropped a message.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Queue(QueueName),
    Exchange(ExchangeName),
}

#[derive(Debug)]
struct Pending {
    due: Timestamp,
    by_reason: BTreeMap<&'static str, u64>,
}

impl Pending {
    fn write(&self, source: &Source) {
        for (&reason, &count) in &self.by_reason {
            match source {
                Source::Queue(queue) => tracing::warn!(%queue, reason, count, "{SUMMARY}"),
                Source::Exchange(exchange) => tracing::warn!(%exchange, reason, count, "{SUMMARY}"),
            }
        }
    }
}

/// The drops that have not been logged yet.
#[derive(Debug, Default)]
pub(crate) struct UnloggedDrops(Mutex<BTreeMap<Source, Pending>>);

impl UnloggedDrops {
    /// Counts one drop. It is logged at `due`, or with the earlier unlogged drops of `source`.
    pub(crate) fn add(&self, source: Source, reason: &'static str, due: Timestamp) {
        let mut sources = self.0.lock();
        let pending = sources.entry(source).or_insert_with(|| Pending {
            due,
            by_reason: BTreeMap::new(),
        });
        *pending.by_reason.entry(reason).or_default() += 1;
    }

    /// Logs the counts whose interval has ended.
    pub(crate) fn write_due(&self, now: Timestamp) {
        self.0.lock().retain(|source, pending| {
            let is_due = pending.due <= now;
            if is_due {
                pending.write(source);
            }
            !is_due
        });
    }

    /// Logs the counts of `queue` without waiting for its interval to end.
    pub(crate) fn write_queue(&self, queue: &QueueName) {
        let source = Source::Queue(queue.clone());
        let pending = self.0.lock().remove(&source);
        if let Some(pending) = pending {
            pending.write(&source);
        }
    }
}

/// A guard that logs all remaining counts when the scheduler stops.
pub(crate) struct FinalSummary(pub(crate) Arc<UnloggedDrops>);

impl Drop for FinalSummary {
    fn drop(&mut self) {
        self.0.write_due(Timestamp(u64::MAX));
    }
}
