//! Changes exchanges and bindings. Each change is planned, written, and then applied to the table
//! that publishers read. A binding to a non-durable queue usually needs no write.

mod alarm;
mod manifests;
mod rows;

use oncue_core::exchange::{Destination, Plan};
use oncue_core::names::{PluginName, QueueName};

pub(super) use self::alarm::{check_all_subscriptions, check_subscriptions};
pub(super) use self::manifests::{
    manifest_definitions, routing_addition, routing_loss, stage_waiting_bindings,
    with_manifest_routing,
};
use self::manifests::{subscribe_new_queues, subscribe_waiting};
pub(super) use self::rows::recover_exchanges;
use super::context::Context;
use super::staged::{CommandQueue, Staged};
use crate::contract::command::Command;

/// The maximum number of commands that share one write.
const MAX_COMBINED: usize = 1000;

/// Prepares one commit for a batch of exchange and binding changes. The batch consists of `first`,
/// followed by any such changes at the front of `commands`.
pub(super) fn change_routing(
    cx: &Context,
    commands: &mut CommandQueue,
    first: Command,
) -> Staged<()> {
    let table = cx.shared.exchanges.read();
    let (mut plan, mut answers) = (Plan::new(&table), Vec::new());
    let mut next = Some(first);
    while let Some(Command::Routing(change, creator, answer)) = next {
        answers.push((answer, cx.shared.plan_change(&mut plan, &change, &creator)));
        let joins =
            |it: &mut Command| matches!(it, Command::Routing(..)) && answers.len() < MAX_COMBINED;
        next = commands.waiting.pop_front_if(joins);
    }
    let staged = with_plan(cx, Staged::nothing(), plan);
    staged.finally(|_, written, _| {
        for (answer, result) in answers {
            let _ = answer.send(written.clone().and(result));
        }
        Ok(())
    })
}

/// Adds the removal of all bindings to `queues` to the write that deletes those queues.
pub(super) fn with_unbound(cx: &Context, staged: Staged<()>, queues: &[QueueName]) -> Staged<()> {
    let table = cx.shared.exchanges.read();
    let mut plan = Plan::new(&table);
    for queue in queues {
        plan.unbind_all(&Destination::Queue(queue.clone()));
    }
    with_plan(cx, staged, plan)
}

/// Adds the exchange and binding changes in `plan` to the pending commit `staged`. They take effect
/// once the commit succeeds.
///
/// If a plugin's manifest lists bindings for an exchange or queue that is being defined, those
/// bindings are added too.
pub(super) fn with_plan(cx: &Context, staged: Staged<()>, mut plan: Plan<'_>) -> Staged<()> {
    subscribe_waiting(cx, &mut plan, None);
    let has_new_queues = subscribe_new_queues(cx, &mut plan);
    let staged = stage_edits(cx, staged, plan, None);
    match has_new_queues {
        // A binding that is still missing now has a different cause.
        true => staged.after(|manager, now| check_all_subscriptions(&mut manager.cx, None, now)),
        false => staged,
    }
}

/// Adds bindings for newly created queues to the pending commit `staged`. The bindings come from
/// plugin manifests.
pub(super) fn with_manifest_bindings(cx: &Context, staged: Staged<()>) -> Staged<()> {
    let table = cx.shared.exchanges.read();
    with_plan(cx, staged, Plan::new(&table))
}

fn stage_edits(
    cx: &Context,
    mut staged: Staged<()>,
    plan: Plan<'_>,
    reloaded: Option<PluginName>,
) -> Staged<()> {
    let table = plan.table();
    let edits = plan.finish();
    if edits.is_empty() {
        return staged;
    }
    let records = rows::of_edits(table, &edits);
    if !records.is_empty() {
        cx.shared.mark_for_amqp();
    }
    staged.unit.records.extend(records);
    staged.after(move |manager, now| {
        manager.shared.exchanges.write().apply(edits);
        check_all_subscriptions(&mut manager.cx, reloaded.as_ref(), now);
    })
}
