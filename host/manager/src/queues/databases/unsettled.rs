//! Remembers which of a queue's messages may have been `in-doubt` dead letters.
//!
//! A redrive removes the dead-letter record. The message is then protected only by its id, which a
//! queue move would change. The store keeps one sequence number per queue, so the records need no
//! cleanup.

use bytes::Bytes;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::StateWrite;
use oncue_store::StoreError;

use crate::queues::ManagerState;

/// The key-value namespace that records which of each queue's messages may have been dead-lettered
/// with the reason `in-doubt`. No plugin can have this name, so it cannot collide with a handler's
/// state.
const NAMESPACE: &str = "oncue/unsettled";

/// Returns the store write to commit when a message of `queue` is dead-lettered with the reason
/// `in-doubt`. The write saves the store's next sequence number. [`may_include`] then treats all
/// older messages of the queue as possibly affected.
pub(crate) fn mark(shared: &ManagerState, queue: &QueueName) -> StateWrite {
    let end = shared.store.next_id().sequence;
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        key: queue.to_string(),
        value: Some(Bytes::copy_from_slice(&end.0.to_be_bytes())),
    }
}

/// Returns whether a message may once have been dead-lettered because the outcome of its database
/// transaction was unknown (`in-doubt`).
///
/// The check is conservative. It returns true for every message that was put before the queue's
/// latest such incident.
pub(crate) fn may_include(
    shared: &ManagerState,
    queue: &QueueName,
    message: MessageId,
) -> Result<bool, StoreError> {
    let end = shared.store.state(NAMESPACE, queue.as_str())?;
    Ok(end.is_some_and(|(end, _)| message.sequence.0.to_be_bytes()[..] < end[..]))
}
