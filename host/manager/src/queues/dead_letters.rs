//! Where a message may go that cannot be handled: the room there is now, as core's decision wants
//! to know it.

use oncue_core::backout::Room;
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;

use super::ManagerState;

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
