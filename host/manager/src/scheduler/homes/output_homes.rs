//! Compares where the source and the destination of a move send the queue's outputs and failures.
//!
//! A manager with an outdated record sends them through an earlier home. If the other manager took
//! another route, later messages could overtake those that are still on their way. They could
//! also overtake a dead letter that blocks their group.

use oncue_core::exchange::Destination;
use oncue_core::home::OutputHomes;
use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::queue_table::QueueEntry;
use oncue_store::StoreError;

use super::precautions::process_of;
use super::safeguards::refused;
use crate::contract::channel::SenderRights;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::channel::blocked_groups::{any_blocker, any_outgoing_blocker};
use crate::scheduler::catalog::Catalog;

/// The maximum number of queues to compare, which bounds the size of a request.
const MAX_QUEUES: usize = 1_000;

const ALLOW_REORDER: &str = "If the order does not matter, repeat the command with --allow-reorder";

/// Returns the recorded homes of the backout queue of `entry`, and of the queues that its handler
/// may put or publish to.
///
/// # Errors
/// Fails if a dead letter blocks a group on the way to one of them. The block would stay behind.
pub(super) fn output_homes(catalog: &Catalog, entry: &QueueEntry) -> Result<OutputHomes, ApiError> {
    let process = process_of(catalog, entry);
    let is_bound = |queue: &QueueName| {
        let (table, to) = (
            catalog.shared.exchanges.read(),
            Destination::Queue(queue.clone()),
        );
        table.bindings_to(&to).next().is_some()
    };
    let is_output = |queue: &QueueName| {
        entry.attributes.backout_queue.as_ref() == Some(queue)
            || process.is_some_and(|it| {
                it.output.as_ref() == Some(queue)
                    || it.grants.may_put(queue)
                    || (!it.grants.publish.is_empty() && is_bound(queue))
            })
    };
    let others = catalog.queues.iter().filter(|it| it.name != entry.name);
    let homes = others.filter_map(|it| Some((&it.name, it.attributes.home.as_ref()?)));
    let outputs = homes.filter(|(queue, _)| is_output(queue)).take(MAX_QUEUES);
    let mut found = OutputHomes::new();
    for (queue, home) in outputs {
        if let Some(blocker) = any_outgoing_blocker(&catalog.shared, queue)? {
            return Err(refused(&entry.name, blocked(queue, blocker.id)));
        }
        found.insert(queue.clone(), home.clone());
    }
    Ok(found)
}

/// Returns why a move from the manager `from` must not continue, if later messages for one of the
/// queues in `theirs` could overtake earlier ones here.
pub(crate) fn overtaking_outputs(
    shared: &ManagerState,
    (from, rights): (&ManagerName, &SenderRights),
    theirs: &OutputHomes,
) -> Result<Option<String>, StoreError> {
    for (queue, home) in theirs {
        // The response must reveal nothing about a queue that the sender has no right to.
        if !rights.queues.has(queue) {
            if home != from && home.as_str() != shared.name {
                return Ok(Some(format!(
                    "the homes of queue \"{queue}\" cannot be compared, so later outputs or \
                     failures could overtake earlier ones. Grant the source's token the right \
                     \"transfer\" on that queue at the destination. {ALLOW_REORDER}"
                )));
            }
            continue;
        }
        let own = shared.look_up(queue, |it| it.attributes.load().home.clone());
        if let Some(own) = own.flatten().filter(|own| own != home) {
            return Ok(Some(format!(
                "the source has recorded \"{home}\" as the home of queue \"{queue}\", and the \
                 destination \"{own}\", so later outputs or failures could overtake earlier ones. \
                 While the channels are idle, correct the outdated home attribute. {ALLOW_REORDER}"
            )));
        }
        if let Some(blocker) = any_blocker(shared, queue)? {
            return Ok(Some(blocked(queue, blocker.id)));
        }
    }
    Ok(None)
}

fn blocked(queue: &QueueName, blocker: MessageId) -> String {
    format!(
        "dead letter {blocker} blocks a message group of queue \"{queue}\", and later outputs or \
         failures would overtake it. First redrive or discard it. {ALLOW_REORDER}"
    )
}
