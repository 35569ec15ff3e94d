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

/// The key-value namespace of the records. No plugin can have this name.
const NAMESPACE: &str = "oncue/unsettled";

/// Returns the write which records that one of the queue's messages is becoming an `in-doubt` dead
/// letter. It stores the next sequence number, which [`may_include`] compares with message ids.
pub(crate) fn mark(shared: &ManagerState, queue: &QueueName) -> StateWrite {
    let end = shared.store.next_id().sequence;
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        key: queue.to_string(),
        value: Some(Bytes::copy_from_slice(&end.0.to_be_bytes())),
    }
}

/// Returns whether a message may once have been an `in-doubt` dead letter. That is assumed for
/// every message that was put before the queue's most recent `in-doubt` dead letter was created.
pub(crate) fn may_include(
    shared: &ManagerState,
    queue: &QueueName,
    message: MessageId,
) -> Result<bool, StoreError> {
    let end = shared.store.state(NAMESPACE, queue.as_str())?;
    Ok(end.is_some_and(|(end, _)| message.sequence.0.to_be_bytes()[..] < end[..]))
}
