//! Full queues for which a channel has stopped waiting.
//!
//! While a sender waits for a full queue, its messages for all other queues wait too. After one
//! timeout the receiver therefore remembers the queue, and turns its overflow into dead letters at
//! once until it has drained. The receiver keeps this, so it applies to senders of any version.

use std::collections::BTreeMap;

use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

use crate::queues::ManagerState;

/// How long a queue stays marked as overflowing after its last overflow, in milliseconds. After
/// this time, a channel again waits for room on the full queue.
const REMEMBERED: Millis = 3_600_000;

/// The maximum number of overflowing queues tracked per sender. Each further queue costs one
/// timeout per batch.
const MAX_QUEUES: usize = 256;

/// The full queues whose excess channel messages become dead letters immediately, each with the
/// time of its latest overflow. The map is persisted.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Overflowing(BTreeMap<QueueName, Timestamp>);

impl Overflowing {
    /// Removes the overflow mark from queues that are at most half full. Removing it as soon as one
    /// message fits would make the channel wait for a timeout after each message that a slow
    /// consumer takes.
    pub(super) fn forget_drained(&mut self, shared: &ManagerState) {
        self.0.retain(|queue, latest| {
            let state = shared.queue_state(queue);
            shared.now().since(*latest) < REMEMBERED
                && state.is_some_and(|it| it.depth() > it.attributes.load().max_depth / 2)
        });
    }

    pub(super) fn contains(&self, queue: &QueueName) -> bool {
        self.0.contains_key(queue)
    }

    pub(super) fn insert(&mut self, queue: QueueName, now: Timestamp) {
        if self.0.len() < MAX_QUEUES || self.contains(&queue) {
            self.0.insert(queue, now);
        }
    }
}
