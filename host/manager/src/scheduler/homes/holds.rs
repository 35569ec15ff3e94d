//! Decides when task starts and definition changes must be blocked, because another queue manager
//! stores the queue or the queue is moving between managers.

use oncue_core::channel::envelope;
use oncue_core::definition::{Fault, QueueDefinition};
use oncue_core::home::{HomeChange, MovePhase};
use oncue_core::message::Header;
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::queue_table::QueueEntry;
use oncue_core::trigger::explain::{Condition, Explanation};
use oncue_core::trigger::{ConditionSource, HoldReason, Verdict};

use crate::contract::channel::BATCH_BYTES;
use crate::queues::ManagerState;
use crate::queues::channel::blocked_groups::any_outgoing_blocker;
use crate::queues::departed_keys::may_have_trusted_keys;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;
use crate::scheduler::schedules::Schedules;
use crate::scheduler::task_table::ActiveTask;

/// The maximum number of messages to examine in a transmission queue during a queue move.
///
/// To preserve order, a move waits for unsent messages that are addressed to the queue or were put
/// by its handler. If the search hits this limit, it assumes that such a message exists.
pub(super) const LOOKED_THROUGH: usize = 100;

/// Returns whether `task` uses `queue` in a way that blocks the given `phase` of the queue's move
/// to another manager.
pub(super) fn uses(task: &ActiveTask, queue: &QueueName, phase: MovePhase) -> bool {
    task.queue == *queue
        || (task.session.upgrade())
            .is_some_and(|it| phase.holds_process(&it.spec.attributes, queue))
}

pub(crate) fn home_hold(catalog: &Catalog, entry: &QueueEntry) -> Option<HoldReason> {
    let moves = catalog.shared.homes.moves.read();
    if moves.contains_key(&entry.name) {
        return Some(HoldReason::Moving);
    }
    if let Some(home) = entry.attributes.home_elsewhere(&catalog.shared.name) {
        return Some(HoldReason::HomeElsewhere(home.clone()));
    }
    let unconfirmed = catalog.shared.homes.unconfirmed.read();
    if unconfirmed.contains(&entry.name) {
        return Some(HoldReason::HomeUnconfirmed(entry.name.clone()));
    }
    let process = entry.attributes.process.as_ref()?;
    let process = &catalog.processes.get(process)?.attributes;
    if let Some(queue) = unconfirmed.iter().find(|it| process.grants.may_get(it)) {
        return Some(HoldReason::HomeUnconfirmed(queue.clone()));
    }
    let is_held = moves.iter().any(|(queue, it)| {
        it.record.phase.holds_process(process, queue) || it.askers.contains(&entry.name)
    });
    is_held.then_some(HoldReason::UsesMovingQueue)
}

pub(crate) fn explain_home(catalog: &Catalog, entry: &QueueEntry, explanation: &mut Explanation) {
    let hold = home_hold(catalog, entry);
    let value = match (&hold, catalog.shared.queue_state(&entry.name)) {
        (Some(reason @ (HoldReason::UsesMovingQueue | HoldReason::HomeUnconfirmed(_))), _) => {
            reason.to_string()
        }
        (_, Some(state)) if entry.attributes.home.is_some() => {
            catalog.shared.home_view(&state).sentence
        }
        _ => return,
    };
    let condition = Condition {
        name: "at-home",
        holds: hold.is_none(),
        value,
        source: ConditionSource::Attribute("home"),
        decides: hold.is_some(),
    };
    if let Some(reason) = hold {
        explanation.verdict = Verdict::hold(reason);
        for other in &mut explanation.conditions {
            other.decides = false;
        }
    }
    explanation.conditions.insert(0, condition);
}

/// Describes what is still using `queue` and delaying its move to another manager: either a running
/// task, or messages leased to consumers. Returns `None` if nothing is.
pub(super) fn users_of(cx: &Context, queue: &QueueName) -> Option<String> {
    let phase = cx.shared.homes.move_of(queue)?.phase;
    let (mut running, own) = (cx.tasks.running.iter(), &cx.shared.name);
    if let Some((task, _)) = running.find(|(_, task)| uses(task, queue, phase)) {
        return Some(format!(
            "the move is waiting for task {task} on queue manager \"{own}\" to \
         finish"
        ));
    }
    let leased = cx.catalog.queues.get(queue)?.counts.leased;
    (leased > 0).then(|| {
        format!(
            "the move is waiting for {leases} to end",
            leases = number_of(leased.unsigned_abs(), "lease")
        )
    })
}

/// Returns a validation error if `definition` changes the queue's `home` attribute unsafely. That
/// attribute names the queue manager that stores the queue's messages.
pub(crate) fn home_fault(
    cx: &Context,
    schedules: &Schedules,
    queue: &QueueName,
    definition: &QueueDefinition,
) -> Option<Fault> {
    let before = &cx.catalog.queues.get(queue)?.attributes;
    let after = definition.resolve();
    if before.home == after.home {
        return None;
    }
    let own = cx.shared.name.as_str();
    let channel = before
        .home_elsewhere(own)
        .and_then(|home| cx.shared.channels.get(home));
    let change = HomeChange {
        before: before.home_elsewhere(own),
        after: after.home_elsewhere(own),
        is_moving: cx.shared.homes.move_of(queue).is_some(),
        depth: cx.shared.queue_state(queue)?.depth(),
        is_connected: channel.is_some(),
        has_departed_keys: before.home_elsewhere(own).is_some()
            && may_have_trusted_keys(&cx.shared, queue),
        could_move: before.home.is_some()
            && (after.home.as_ref()).is_some_and(|home| cx.shared.channels.get(home).is_some()),
        has_puts_under_way: channel.is_some_and(|it| may_carry(cx, &it.queue, queue, |_| true)),
    };
    let refusal = change.refusal(queue, own).or_else(|| match change.before {
        Some(_) => blocked_group_refusal(&cx.shared, queue),
        None => {
            let is_leaving = change.after.is_some() && after.schedule.is_some();
            (is_leaving && schedules.overdue(queue, cx.shared.wall()).is_some()).then(|| {
                "cannot change while a scheduled run is overdue, because the new home would not \
                 make that run. Let the run be put and handled first, or remove the schedule"
                    .to_owned()
            })
        }
    });
    Some(Fault::new("home", refusal?))
}

/// Returns why `home` may not change if a dead letter blocks a group of outgoing messages for
/// `queue`. The block applies only to the old home, so puts to the new home would bypass it.
fn blocked_group_refusal(shared: &ManagerState, queue: &QueueName) -> Option<String> {
    match any_outgoing_blocker(shared, queue) {
        Ok(Some(blocker)) => Some(format!(
            "cannot change yet. A message group of the queue is blocked, and the change would let \
             later messages overtake the blocker. First redrive or discard dead letter {id}",
            id = blocker.id
        )),
        Ok(None) => None,
        Err(error) => Some(format!(
            "cannot change, because the check for blocked message groups failed: {error}"
        )),
    }
}

/// Returns why the queue `entry` may not be deleted, or `None` if it may. Defining the queue again
/// with another `home` would let new messages of a group overtake its outgoing messages.
pub(crate) fn deletion_refusal(cx: &Context, entry: &QueueEntry) -> Option<String> {
    let shared = &cx.shared;
    let home = entry.attributes.home_elsewhere(&shared.name)?;
    let queue = &entry.name;
    let is_grouped = |header: &Header| envelope::group(header).is_some();
    if let Some(channel) = shared.channels.get(home)
        && may_carry(cx, &channel.queue, queue, is_grouped)
    {
        return Some(format!(
            "queue \"{queue}\" cannot be deleted yet. Grouped messages for it may be waiting for \
             channel \"{home}\", and a new queue of that name could let later messages overtake \
             them. Pause the handlers that may put to the queue, and wait until the channel has \
             sent its messages; see \"oncue channel list\""
        ));
    }
    Some(match any_outgoing_blocker(shared, queue).transpose()? {
        Ok(blocker) => format!(
            "queue \"{queue}\" cannot be deleted yet. One of its message groups is blocked, and a \
             new queue of that name could let later messages overtake the blocker. First redrive \
             or discard dead letter {id}",
            id = blocker.id
        ),
        Err(error) => format!(
            "queue \"{queue}\" cannot be deleted, because the check for blocked message groups \
             failed: {error}"
        ),
    })
}

/// Returns whether the transmission queue `transmission` may hold a message for `queue` that
/// `matches`, or may get one from a running task.
fn may_carry(
    cx: &Context,
    transmission: &QueueName,
    queue: &QueueName,
    matches: impl Fn(&Header) -> bool,
) -> bool {
    // A put is routed when it is made, so an uncommitted put would still use the old route.
    let mut running = cx.tasks.running.values();
    if running.any(|task| uses(task, queue, MovePhase::Pausing)) {
        return true;
    }
    let depth = cx.shared.depth(transmission);
    let store = &cx.shared.store;
    let first = store.earliest(transmission, LOOKED_THROUGH, BATCH_BYTES);
    let first = first.unwrap_or_default();
    let headers = first.iter().map(|it| &it.message.header);
    let mut targets = headers
        .filter(|it| matches(it))
        .filter_map(envelope::target);
    depth > first.len() as u64 || targets.any(|to| to.local() == *queue)
}
