//! Compares where the source and the destination of a move send the queue's outputs and failures.
//!
//! A manager with an outdated record sends them through an earlier home. If the other manager took
//! another route, later messages could overtake those that are still on their way.

use oncue_core::exchange::Destination;
use oncue_core::home::OutputHomes;
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;

use super::precautions::process_of;
use crate::contract::channel::SenderRights;
use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;

/// The maximum number of queues to compare, which bounds the size of a request.
const MAX_QUEUES: usize = 1_000;

/// Returns the recorded homes of the backout queue of `entry`, and of the queues that its handler
/// may put or publish to.
pub(super) fn output_homes(catalog: &Catalog, entry: &QueueEntry) -> OutputHomes {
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
    outputs
        .map(|(queue, home)| (queue.clone(), home.clone()))
        .collect()
}

/// Returns why a move must not continue, if this manager has recorded another home for one of the
/// queues in `theirs`.
pub(crate) fn other_route(
    shared: &ManagerState,
    rights: &SenderRights,
    theirs: &OutputHomes,
) -> Option<String> {
    // The response must reveal nothing about a queue that the sender has no right to.
    let mut visible = theirs.iter().filter(|it| rights.queues.has(it.0));
    visible.find_map(|(queue, theirs)| {
        let own = shared.look_up(queue, |it| it.attributes.load().home.clone())??;
        (own != *theirs).then(|| {
            format!(
                "the source has recorded \"{theirs}\" as the home of queue \"{queue}\", but the \
                 destination has not, so later outputs or failures could overtake earlier ones. \
                 While the channels are idle, correct the outdated home attribute. If their order \
                 does not matter, repeat the command with --allow-reorder"
            )
        })
    })
}
