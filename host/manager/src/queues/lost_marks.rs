//! Remembers which messages may have lost the record of their handlers' requests, because they
//! predate a restore or a loss of commits. A first request for such a message may be a duplicate.
//!
//! The id normally identifies such a message, because a restore or a repair changes the origin of
//! new ids. A shared store can keep its origin, so a stored boundary separates the older ids there.
//! A message that gets a new id, for example at another queue manager, carries a property instead.

use oncue_core::message::{Header, MessageId};
use oncue_core::unit_of_work::StateWrite;
use oncue_store::{Store, StoreError};

use super::redriven::add_flag;

/// The property of a message that predates a restore or a repair, and has had another id.
pub(crate) const RESTORED: &str = "oncue-restored";

const NAMESPACE: &str = "oncue/manager";
const KEY: &str = "lost-marks";

/// Returns the write that sets the boundary behind every message that `store` has now.
pub(crate) fn cover_all(store: &dyn Store) -> StateWrite {
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        key: KEY.to_owned(),
        value: Some(store.next_id().to_string().into_bytes().into()),
    }
}

/// Returns whether `id` was issued before the latest restore or loss of commits.
pub(crate) fn predates_loss(store: &dyn Store, id: MessageId) -> Result<bool, StoreError> {
    if id.origin != store.next_id().origin {
        return Ok(true);
    }
    let stored = store.state(NAMESPACE, KEY)?;
    let end: Option<MessageId> = stored.and_then(|it| str::from_utf8(&it.0).ok()?.parse().ok());
    Ok(end.is_some_and(|end| end.origin == id.origin && id.sequence < end.sequence))
}

/// Returns whether a message predated a restore or a loss of commits under an earlier id.
pub(crate) fn is_flagged(header: &Header) -> bool {
    header.properties.iter().any(|(name, _)| name == RESTORED)
}

/// Adds the property [`RESTORED`] to `header` if its id predates a loss. Call this before the
/// message gets a new id.
pub(crate) fn carry_over(store: &dyn Store, header: &mut Header) -> Result<(), StoreError> {
    if !is_flagged(header) && predates_loss(store, header.id)? {
        add_flag(&mut header.properties, RESTORED);
    }
    Ok(())
}
