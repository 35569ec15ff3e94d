//! Describes a queue's pauses, limits, routes and plugin version, and compares them between the
//! source and the destination of a queue move. A move transfers none of them, so they must match.

use std::collections::BTreeSet;

use oncue_core::canary::canary;
use oncue_core::definition::{ProcessAttributes, QueueAttributes, TargetAttributes};
use oncue_core::home::{
    OutputHomes, Precautions, Safeguard, Safeguards, attribute_values, process_values,
    publish_routes, required_changes, required_process_changes,
};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::queue_table::QueueEntry;
use oncue_core::trigger::gate::Control;
use oncue_store::StoreError;

use super::backouts::{has_grouped_failures, overtaking_backouts};
use super::output_homes::output_homes;
use crate::contract::error::ApiError;
use crate::contract::home::MoveOrder;
use crate::contract::plugin::{PINNED, PluginState};
use crate::queues::ManagerState;
use crate::queues::channel::blocked_groups::any_outgoing_blocker;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::targets::Targets;

/// The maximum number of missing routes that the refusal of a queue move names.
const ROUTES_NAMED: usize = 5;

/// Returns the queue's attributes, with the limits that currently apply to its target (the external
/// service that its handler calls). Queues that call the same service share its limits, so the
/// values may come from another queue.
pub(super) fn effective_attributes(targets: &Targets, entry: &QueueEntry) -> QueueAttributes {
    let mut attributes = QueueAttributes::clone(&entry.attributes);
    if let Some(target) = targets.of_queue(&entry.name) {
        attributes.target = TargetAttributes {
            name: attributes.target.name.take(),
            ..target.lock().limits().clone()
        };
    }
    attributes
}

pub(super) fn process_of<'a>(
    catalog: &'a Catalog,
    entry: &QueueEntry,
) -> Option<&'a ProcessAttributes> {
    let process = catalog.processes.get(entry.attributes.process.as_ref()?)?;
    Some(&process.attributes)
}

fn routes_of(catalog: &Catalog, entry: &QueueEntry) -> BTreeSet<String> {
    process_of(catalog, entry)
        .map(|process| publish_routes(process, &catalog.shared.exchanges.read()))
        .unwrap_or_default()
}

/// Returns an instruction to the operator if the queue's handler lacks any of the routes that its
/// published messages can take at the source manager `from`.
fn missing_routes(
    catalog: &Catalog,
    entry: &QueueEntry,
    from: &ManagerName,
    wanted: &Precautions,
) -> Option<String> {
    let own = routes_of(catalog, entry);
    let mut missing = wanted.routes.difference(&own);
    let mut named: Vec<String> = missing.by_ref().take(ROUTES_NAMED).cloned().collect();
    let more = missing.count();
    named.extend((more > 0).then(|| format!("and {more} more")));
    (!named.is_empty()).then(|| {
        format!(
            "messages that the queue's handler publishes could be dropped. First add {routes}, \
             and allow the same exchanges in grants.publish, to match the source queue manager \
             \"{from}\". To bind a queue that exists only at the source, name it QUEUE@{from}",
            routes = named.join(", ")
        )
    })
}

pub(super) fn safeguards_of(
    catalog: &Catalog,
    targets: &Targets,
    entry: &QueueEntry,
) -> Safeguards {
    let attributes = effective_attributes(targets, entry);
    let limits = &attributes.target;
    let mut is_paused = entry.paused_by(&catalog.host, &catalog.processes).is_some();
    if canary("move-ends-pause") {
        is_paused = false;
    }
    let is_off = entry.gate.control() == Control::OffByOperator;
    let all = [
        (Safeguard::Pause, is_paused),
        (Safeguard::TriggerOff, is_off),
        (Safeguard::GetDisabled, !attributes.get),
        (Safeguard::PutDisabled, !attributes.put),
        (Safeguard::Breaker, limits.breaker),
        (Safeguard::RateLimit, limits.rate.is_some()),
        (Safeguard::TaskLimit, limits.max_tasks.is_some()),
        (Safeguard::Schedule, attributes.schedule.is_some()),
    ];
    all.into_iter()
        .filter_map(|(safeguard, is_set)| is_set.then_some(safeguard))
        .collect()
}

/// Returns the name of the queue's plugin if the plugin has stored key-value state on this manager.
pub(super) fn plugin_with_state<'a>(
    catalog: &'a Catalog,
    entry: &'a QueueEntry,
) -> Result<Option<&'a str>, StoreError> {
    // While no version is loaded, the process has the plugin's name.
    let process = entry.attributes.process.as_ref().map(|it| it.as_str());
    let plugin = catalog.handler_of(entry).map(|it| it.plugin.as_str());
    let Some(plugin) = plugin.or(process) else {
        return Ok(None);
    };
    let keys = catalog.shared.store.state_keys(plugin, None, 1)?;
    Ok((!keys.is_empty()).then_some(plugin))
}

/// Returns the digest of the plugin version that handles the queue, if a newer version is installed
/// but not fully active. This happens after a rollback, during a rollout, or if the newer version
/// was rejected.
pub(super) fn held_version(catalog: &Catalog, entry: &QueueEntry) -> Option<String> {
    let serving = catalog.handler_of(entry)?;
    let plugin = catalog.plugins.get(&serving.plugin)?;
    let is_held = !matches!(plugin.state, PluginState::Ready(_))
        || plugin.facts.iter().any(|(name, _)| name == PINNED);
    is_held.then(|| serving.digest.clone())
}

fn is_declared(shared: &ManagerState, queue: &QueueName) -> bool {
    shared.look_up(queue, |it| it.declared.is_some()) == Some(true)
}

/// Returns whether moving `queue` to this manager could lose messages. `source` describes the queue
/// on the manager that it is leaving.
pub(super) fn would_discard(
    shared: &ManagerState,
    queue: &QueueName,
    source: Option<&Precautions>,
) -> bool {
    // A queue declared by an AMQP client can discard messages. The move adds that risk if the queue
    // is declared here but not on the source manager.
    is_declared(shared, queue) && !source.is_some_and(|it| it.is_declared)
}

/// Checks this manager against the requirements for moving a queue here, such as matching limits
/// and plugin version. Returns an instruction to the operator for each unmet requirement.
pub(super) fn unmet_precautions(
    catalog: &Catalog,
    targets: &Targets,
    entry: &QueueEntry,
    from: &ManagerName,
    wanted: &Precautions,
) -> Vec<String> {
    let own = safeguards_of(catalog, targets, entry);
    let missing = wanted.safeguards.difference(&own);
    let changes = required_changes(&wanted.attributes, &effective_attributes(targets, entry));
    let process_changes = process_of(catalog, entry)
        .map(|process| required_process_changes(&wanted.process, process))
        .unwrap_or_default();
    let mut unmet: Vec<_> = missing
        .map(|it| it.instruction().to_owned())
        .chain(changes)
        .chain(process_changes)
        .map(|change| {
            format!(
                "you must first {change}, to match the source queue manager \
                               \"{from}\""
            )
        })
        .collect();
    unmet.extend(missing_routes(catalog, entry, from, wanted));
    if wanted.has_ordered_failures {
        unmet.extend(overtaking_backouts(catalog, &entry.name));
    }
    let serving = catalog.handler_of(entry);
    if let Some(digest) = &wanted.version
        && serving.is_none_or(|it| it.digest != *digest)
    {
        unmet.push(format!(
            "the queue's plugin does not run the required version. First activate version \
             {digest:.64} there, to match the source queue manager \"{from}\""
        ));
    }
    match plugin_with_state(catalog, entry) {
        Ok(Some(plugin)) if !wanted.reuses_state => unmet.push(format!(
            "plugin \"{plugin}\" already has state (key-value data), which may be outdated. To use \
             that state anyway, repeat the move with --reuse-state"
        )),
        Ok(_) => {}
        Err(error) => unmet.push(error.to_string()),
    }
    // After the move, puts here no longer pass the channel that holds the group back.
    match any_outgoing_blocker(&catalog.shared, &entry.name) {
        Ok(Some(blocker)) => unmet.push(format!(
            "a message group of the queue is blocked, and the move would let later messages \
             overtake the blocker. First redrive or discard dead letter {blocker} there",
            blocker = blocker.id
        )),
        Ok(None) => {}
        Err(error) => unmet.push(error.to_string()),
    }
    unmet
}

/// Returns the settings of the queue `entry` that the destination of its move must match.
pub(super) fn describe(
    catalog: &Catalog,
    targets: &Targets,
    entry: &QueueEntry,
    order: &MoveOrder,
) -> Result<Precautions, ApiError> {
    Ok(Precautions {
        safeguards: safeguards_of(catalog, targets, entry),
        version: held_version(catalog, entry),
        reuses_state: order.reuse_state,
        has_ordered_failures: !order.allow_reorder
            && has_grouped_failures(&catalog.shared, &entry.name)?,
        output_homes: match order.allow_reorder {
            true => OutputHomes::new(),
            false => output_homes(catalog, entry)?,
        },
        is_declared: is_declared(&catalog.shared, &entry.name),
        attributes: attribute_values(&effective_attributes(targets, entry)),
        process: process_of(catalog, entry)
            .map(process_values)
            .unwrap_or_default(),
        routes: routes_of(catalog, entry),
    })
}
