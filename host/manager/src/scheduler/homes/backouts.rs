//! Keeps a move from reordering a message group on a backout queue.
//!
//! A group is delivered in order of id. A failed message keeps its id on a local backout queue, but
//! gets a new one if it comes from another manager. A later failure can therefore overtake it.

use oncue_core::home::{Move, PART_MESSAGES};
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::unit_of_work::Unit;
use oncue_store::StoreError;

use crate::contract::channel::BATCH_BYTES;
use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;

/// Returns whether `message` has a group and has failed on the queue `origin`.
fn is_grouped_failure_of(message: &Message, origin: &QueueName) -> bool {
    let record = message.dead_letter.as_ref();
    message.header.group.is_some() && record.is_some_and(|it| it.queue == *origin)
}

/// Returns whether one of the first messages of `queue` has failed and has a group. The destination
/// of a move finds any later one during the transfer.
pub(super) fn has_grouped_failures(
    shared: &ManagerState,
    queue: &QueueName,
) -> Result<bool, StoreError> {
    let first = shared.store.earliest(queue, PART_MESSAGES, BATCH_BYTES)?;
    let mut messages = first.iter().map(|it| &it.message);
    Ok(messages.any(|it| it.header.group.is_some() && it.dead_letter.is_some()))
}

/// Returns why the move of `entry` must wait, if messages that have failed on that queue may not
/// have reached the final home of its backout queue.
pub(super) fn wait_for_backouts(
    shared: &ManagerState,
    entry: &QueueEntry,
) -> Result<Option<String>, StoreError> {
    let Some(backout) = &entry.attributes.backout_queue else {
        return Ok(None);
    };
    if shared.homes.move_of(backout).is_some() {
        let why = format!("the move is waiting for the move of its backout queue \"{backout}\"");
        return Ok(Some(why));
    }
    if shared.home_elsewhere(backout).is_none() {
        return Ok(None);
    }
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

/// Returns why no failed messages with a group may move to the local `queue`, if messages that fail
/// here could overtake them.
pub(super) fn overtaking_backouts(catalog: &Catalog, queue: &QueueName) -> Option<String> {
    let shared = &catalog.shared;
    let origin = catalog.queues.iter().find(|it| {
        it.attributes.backout_queue.as_ref() == Some(queue)
            && (it.attributes.home_elsewhere(&shared.name).is_none()
                || shared.homes.move_of(&it.name).is_some())
    })?;
    Some(format!(
        "the queue has failed messages with a group, which later failures of queue \"{origin}\" \
         could overtake at the destination. Redrive or drain them first. If the move has begun, \
         cancel it with --allow-reorder, which reorders only the messages that have moved. If \
         their order does not matter, repeat the command with --allow-reorder",
        origin = origin.name
    ))
}

/// Returns why `part` of the incoming move `record` must wait, if it would lose its order here.
pub(super) fn misordering(
    catalog: &Catalog,
    queue: &QueueName,
    record: &Move,
    part: &Unit,
) -> Option<String> {
    let mut puts = part.puts.iter();
    let has_failures = puts.any(|it| it.header.group.is_some() && it.dead_letter.is_some());
    (record.keeps_order && has_failures).then(|| overtaking_backouts(catalog, queue))?
}
