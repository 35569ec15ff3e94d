//! Tracks since when each queue has kept all of its idempotency keys for its current window.
//!
//! A missing key proves that a put was not repeated only if the put is newer than that. Nothing is
//! stored, because a restart can itself lose keys, such as those of non-persistent messages.

use std::collections::BTreeMap;

use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use parking_lot::Mutex;

/// The number of queues with a time of their own. One more resets the time of all queues.
const MAX_QUEUES: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct KeyHistory(Mutex<Resets>);

#[derive(Debug, Default)]
struct Resets {
    all: Timestamp,
    by_queue: BTreeMap<QueueName, Timestamp>,
}

impl KeyHistory {
    /// Records that any queue may lack keys from before `now`.
    pub(crate) fn reset_all(&self, now: Timestamp) {
        *self.0.lock() = Resets {
            all: now,
            ..Resets::default()
        };
    }

    /// Records that `queue` may lack keys from before `now`.
    pub(crate) fn reset(&self, queue: &QueueName, now: Timestamp) {
        // A generated name is never used again.
        if queue.is_server_named() {
            return;
        }
        let mut resets = self.0.lock();
        resets.by_queue.insert(queue.clone(), now);
        if resets.by_queue.len() > MAX_QUEUES {
            drop(resets);
            self.reset_all(now);
        }
    }

    /// Resets `queue` if its keys may have expired under another window or at another home.
    pub(crate) fn redefined(
        &self,
        queue: &QueueName,
        old: &QueueAttributes,
        new: &QueueAttributes,
        now: Timestamp,
    ) {
        if old.idempotency_window < new.idempotency_window || old.home != new.home {
            self.reset(queue, now);
        }
    }

    pub(crate) fn complete_since(&self, queue: &QueueName) -> Timestamp {
        let resets = self.0.lock();
        resets.by_queue.get(queue).copied().unwrap_or(resets.all)
    }
}
