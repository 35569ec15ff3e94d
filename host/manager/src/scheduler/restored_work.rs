//! Tracks whether messages from before a restore or a repair are still being handled. Their output
//! has new ids, so any message that a channel sends in that time may be a duplicate.

use oncue_core::definition::Usage;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_store::StoreError;

use crate::queues::{ManagerState, lost_marks};

/// The time between two searches, in milliseconds. Reading blocks the scheduler's thread.
const INTERVAL: Millis = 60_000;

/// How long after the last restored message its descendants are expected, in milliseconds.
const AFTERMATH: Millis = 3_600_000;

#[derive(Default)]
pub(super) struct RestoredWork {
    next_search: Timestamp,
    /// The queue on which a restored message was last found, and when.
    found: Option<(QueueName, Timestamp)>,
}

impl RestoredWork {
    /// Returns whether a restored message is waiting, or was within the last hour.
    pub(super) fn is_recent(&mut self, shared: &ManagerState, now: Timestamp) -> bool {
        if now >= self.next_search {
            self.next_search = now.after(INTERVAL);
            // A store that cannot be read raises its own alarm.
            if let Ok(Some(queue)) = self.search(shared, now) {
                self.found = Some((queue, now));
            }
        }
        (self.found.as_ref()).is_some_and(|(_, time)| now.since(*time) < AFTERMATH)
    }

    /// Returns a queue that has a restored message for a handler or a consumer.
    fn search(
        &self,
        shared: &ManagerState,
        now: Timestamp,
    ) -> Result<Option<QueueName>, StoreError> {
        let store = &*shared.store;
        if lost_marks::recent_loss(store, now)?.is_none() {
            return Ok(None);
        }
        let mut queues = Vec::from_iter(self.found.iter().map(|(queue, _)| queue.clone()));
        shared.each_queue_state(|it| {
            let is_local = it.attributes.load().usage != Usage::Transmission;
            if it.depth() > 0 && is_local && !it.name.is_dead_letter() {
                queues.push(it.name.clone());
            }
        });
        for queue in queues.into_iter().filter(|it| shared.depth(it) > 0) {
            let oldest = store.earliest(&queue, 1, 0)?;
            if (oldest.iter()).any(|it| lost_marks::predates_loss(store, &it.message.header)) {
                return Ok(Some(queue));
            }
        }
        Ok(None)
    }
}
