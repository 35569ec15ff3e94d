//! The queues that take messages which cannot be handled: whether they have room, and which dead
//! letters have arrived since the last sweep.

use std::collections::BTreeMap;

use oncue_core::backout::Room;
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use parking_lot::Mutex;

use super::ManagerState;

/// Numbers of new dead letters, by the queue that holds them and the queue that they came from.
type Arrivals = BTreeMap<(QueueName, QueueName), u64>;

/// Dead letters that the loop has not seen yet. Each sweep takes them.
#[derive(Debug, Default)]
pub(crate) struct NewDeadLetters(Mutex<Arrivals>);

impl NewDeadLetters {
    #[cold]
    pub(super) fn add(&self, holder: &QueueName, origin: &QueueName) {
        let key = (holder.clone(), origin.clone());
        *self.0.lock().entry(key).or_default() += 1;
    }

    pub(crate) fn take(&self) -> Arrivals {
        std::mem::take(&mut *self.0.lock())
    }
}

/// Whether the backout queue exists, takes puts and has room. The dead-letter queue is bounded by
/// the disk only.
#[must_use]
pub fn room(shared: &ManagerState, attributes: &QueueAttributes) -> Room {
    let takes = |name: &QueueName| {
        shared.queue_state(name).is_some_and(|queue_state| {
            let target = queue_state.attributes.load();
            target.put && queue_state.depth() < target.max_depth
        })
    };
    Room {
        backout_queue: attributes.backout_queue.as_ref().is_some_and(takes),
        dead_letter_queue: shared.queue_state(&QueueName::dead_letter()).is_some(),
    }
}
