//! Marks a queue's idempotency keys as doubtful before the queue returns to this manager, or when
//! its move is cancelled or the move's destination may have lost messages.
//!
//! The old home keeps the keys of the messages that it has moved away. If the other manager has
//! lost those messages, the keys would confirm each resend as a repeat, and store nothing.

use oncue_core::channel::StopCause;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Adopted, DOUBTFUL_DIGEST, Unit, UsedKey};

use super::ManagerState;
use crate::contract::error::ApiError;
use crate::contract::home::PART_KEYS;

/// Returns whether a put with the key `used` would be confirmed as a repeat.
fn is_trusted(used: &UsedKey, now: Timestamp) -> bool {
    used.key.until > now && used.key.body_digest != Some(DOUBTFUL_DIGEST)
}

/// Returns false only if `queue` certainly has no trusted key. Reads one page, so that the
/// scheduler can call it.
pub(crate) fn may_have_trusted_keys(shared: &ManagerState, queue: &QueueName) -> bool {
    let (page, now) = (shared.store.keys(queue, "", PART_KEYS), shared.now());
    !page.is_ok_and(|page| page.len() < PART_KEYS && !page.iter().any(|it| is_trusted(it, now)))
}

/// Marks the keys of the messages that unfinished moves have sent to `manager`, if `cause` is a
/// mismatch between the two stores. If both were restored, `cause` names only the local one.
pub(crate) async fn doubt_keys_sent_to(
    shared: &ManagerState,
    manager: &ManagerName,
    cause: StopCause,
) -> Result<(), ApiError> {
    if matches!(
        cause,
        StopCause::Operator | StopCause::WrongManager | StopCause::NameTaken
    ) {
        return Ok(());
    }
    let moves = shared.homes.moves.read().clone();
    for (queue, moving) in moves {
        if moving.record.other == *manager && shared.home_elsewhere(&queue).is_none() {
            doubt_keys_of_departed(shared, &queue).await?;
        }
    }
    Ok(())
}

/// Marks each unexpired key whose message is not on `queue`, one page at a time. Does nothing if
/// this manager is the queue's home and has moved no message away.
pub(crate) async fn doubt_keys_of_departed(
    shared: &ManagerState,
    queue: &QueueName,
) -> Result<(), ApiError> {
    let has_sent = (shared.homes.move_of(queue)).is_some_and(|it| it.messages > 0);
    if !has_sent && shared.home_elsewhere(queue).is_none() {
        return Ok(());
    }
    let mut after = Some(String::new());
    while let Some(cursor) = after {
        let page = shared.store.keys(queue, &cursor, PART_KEYS)?;
        after = page.get(PART_KEYS - 1).map(|used| used.key.key.clone());
        let (now, mut adopted) = (shared.now(), Adopted::default());
        for mut used in page {
            if is_trusted(&used, now) && shared.store.find(queue, used.id)?.is_none() {
                used.key.body_digest = Some(DOUBTFUL_DIGEST);
                adopted.keys.push((queue.clone(), used));
            }
        }
        if !adopted.keys.is_empty() {
            let unit = Unit {
                adopted: Some(Box::new(adopted)),
                ..Unit::default()
            };
            shared.store.commit(unit).await?;
        }
    }
    Ok(())
}
