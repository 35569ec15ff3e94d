//! Keeps a move from reordering a message group on a backout queue.
//!
//! A group is delivered in order of id. A failed message keeps its id on a local backout queue, but
//! gets a new one if it comes from another manager. A later failure can therefore overtake it.

use oncue_core::home::{PART_MESSAGES, Precautions};
use oncue_core::message::Message;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::queue_table::QueueEntry;
use oncue_store::StoreError;

use super::holds::may_carry;
use crate::contract::channel::BATCH_BYTES;
use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;

/// Returns whether `message` has a group and has failed on the queue `origin`.
fn is_grouped_failure_of(message: &Message, origin: &QueueName) -> bool {
    let record = message.dead_letter.as_ref();
    message.header.group.is_some() && record.is_some_and(|it| it.queue == *origin)
}

/// Returns whether `queue` has a failed message with a group, or is too long to search.
pub(super) fn may_have_grouped_failures(
    shared: &ManagerState,
    queue: &QueueName,
) -> Result<bool, StoreError> {
    let first = shared.store.earliest(queue, PART_MESSAGES, BATCH_BYTES)?;
    let is_match = |it: &Message| it.header.group.is_some() && it.dead_letter.is_some();
    Ok(shared.depth(queue) > first.len() as u64 || first.iter().any(|it| is_match(&it.message)))
}

/// Returns why the move of `entry` must wait, if grouped messages that have failed on that queue
/// have yet to be passed to the channel to their backout queue's home.
pub(super) fn wait_for_backouts(
    shared: &ManagerState,
    entry: &QueueEntry,
) -> Result<Option<String>, StoreError> {
    let backout = entry.attributes.backout_queue.as_ref();
    let Some(backout) = backout.filter(|it| shared.home_elsewhere(it).is_some()) else {
        return Ok(None);
    };
    let first = shared.store.earliest(backout, PART_MESSAGES, BATCH_BYTES)?;
    let must_wait = shared.depth(backout) > first.len() as u64
        || (first.iter()).any(|it| is_grouped_failure_of(&it.message, &entry.name));
    Ok(must_wait.then(|| {
        format!(
            "the move is waiting for failed messages to be forwarded to the home of queue \
             \"{backout}\", so that later ones cannot overtake them"
        )
    }))
}

/// Returns why `queue` may not move here from the manager `from`, if messages that fail here could
/// then overtake those that it brings.
pub(super) fn overtaking_backouts(
    catalog: &Catalog,
    queue: &QueueName,
    from: &ManagerName,
    wanted: &Precautions,
) -> Option<String> {
    let shared = &catalog.shared;
    let origin = catalog.queues.iter().find(|it| {
        it.attributes.backout_queue.as_ref() == Some(queue)
            && it.attributes.home_elsewhere(&shared.name).is_none()
    })?;
    let is_in_transit = || {
        let channel = shared.channels.get(from);
        channel.is_some_and(|it| may_carry(shared, &it.queue, queue))
    };
    (!wanted.allows_reorder && (wanted.may_have_grouped_failures || is_in_transit())).then(|| {
        format!(
            "the queue is the backout queue of \"{origin}\", whose later failures could overtake \
             the moved messages of their group. First redrive or drain the queue's messages. If \
             their order does not matter, repeat the move with --allow-reorder",
            origin = origin.name
        )
    })
}
