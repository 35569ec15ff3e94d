//! Remembers which messages may have lost the record of their handlers' requests, because they
//! predate a restore or a loss of commits. A first request for such a message may be a duplicate.
//!
//! A restore or a repair of a local store changes the origin of new message ids, so the older
//! messages need no record. A stored boundary covers the other cases: a shared store keeps its
//! origin, and a queue move gives each message a new id.

use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::StateWrite;
use oncue_store::{Store, StoreError};

const NAMESPACE: &str = "oncue/manager";

/// The key of the boundary for all queues. A single queue's key adds a slash and its name.
const KEY: &str = "lost-marks";

/// Returns the write that covers every message that `store` has now.
pub(crate) fn cover_all(store: &dyn Store) -> StateWrite {
    boundary(KEY.to_owned(), store.next_id())
}

/// Returns the write that covers the messages of `queue` up to and including `last`.
pub(crate) fn cover_queue(queue: &QueueName, last: MessageId) -> StateWrite {
    let sequence = Sequence(last.sequence.0 + 1);
    boundary(format!("{KEY}/{queue}"), MessageId { sequence, ..last })
}

fn boundary(key: String, end: MessageId) -> StateWrite {
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        key,
        value: Some(end.to_string().into_bytes().into()),
    }
}

/// Returns whether the record of a request for the message `id` on `queue` may have been lost.
pub(crate) fn may_be_lost(
    store: &dyn Store,
    queue: &QueueName,
    id: MessageId,
) -> Result<bool, StoreError> {
    let is_covered = |key: &str| -> Result<bool, StoreError> {
        let stored = store.state(NAMESPACE, key)?;
        let end: Option<MessageId> = stored.and_then(|it| str::from_utf8(&it.0).ok()?.parse().ok());
        Ok(end.is_some_and(|end| end.origin == id.origin && id.sequence < end.sequence))
    };
    Ok(id.origin != store.next_id().origin
        || is_covered(KEY)?
        || is_covered(&format!("{KEY}/{queue}"))?)
}
