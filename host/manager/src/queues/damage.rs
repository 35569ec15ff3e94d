//! Reports damaged messages to readers that would otherwise see an incomplete or an empty queue.

use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_store::StoreError;

use super::ManagerState;

/// Returns a corruption error unless `damaged` is 0. `damaged` is the number of unreadable messages
/// that a read of `queue` skipped.
pub(crate) fn check_complete(queue: &QueueName, damaged: u64) -> Result<(), StoreError> {
    if damaged == 0 {
        return Ok(());
    }
    Err(StoreError::Corrupt(format!(
        "{messages} on queue \"{queue}\" cannot be read",
        messages = number_of(damaged, "message")
    )))
}

impl ManagerState {
    /// Fails if the queue is known to have a damaged message.
    ///
    /// Call this before telling a client that no message is available, because a damaged message
    /// also blocks the rest of its group. Call it too when a search by id or correlation id finds
    /// nothing, because the damaged message may be the match.
    pub(crate) fn check_undamaged(&self, queue: &QueueName) -> Result<(), StoreError> {
        check_complete(queue, self.store.damaged_messages(queue))
    }
}
