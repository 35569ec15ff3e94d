//! Creates the exchanges and bindings that plugins' manifests list.
//!
//! A binding is made only while its exchange admits the plugin as a subscriber. Until then the
//! plugin runs without it and an alarm is raised, so the exchange and the plugin can be deployed in
//! either order. Removing a plugin or its manifest keeps its bindings, as it keeps its queues.

use std::ops::Bound;

use oncue_core::exchange::{Binding, Creator, Destination, ExchangeName, ExchangeTable, Plan};
use oncue_core::names::PluginName;

use super::stage_edits;
use crate::contract::plugin::{PluginDefinitions, PluginRouting, PluginUpdate};
use crate::contract::routing::ExchangeAttributes;
use crate::contract::routing::RoutingChange;
use crate::queues::ManagerState;
use crate::scheduler::context::Context;
use crate::scheduler::staged::Staged;

/// Adds the exchanges and bindings from a plugin's manifest to `staged`, the pending commit that
/// defines the plugin's queues.
pub(crate) fn with_manifest_routing(
    cx: &Context,
    staged: Staged<()>,
    plugin: &PluginName,
    routing: &PluginRouting,
) -> Staged<()> {
    let table = cx.shared.exchanges.read();
    let (mut plan, creator) = (Plan::new(&table), Creator::Manifest(plugin.clone()));
    for (name, attributes) in &routing.exchanges {
        // An exchange that an operator, a client or another manifest defined stays as it is.
        if plan.exchange(name).is_none_or(|it| it.creator == creator) {
            let (definition, subscribers) = (&attributes.definition, &attributes.subscribers);
            let change =
                RoutingChange::Define(name.clone(), definition.clone(), subscribers.clone());
            if let Err(error) = cx.shared.plan_change(&mut plan, &change, &creator) {
                tracing::warn!(%plugin,
                    "could not define an exchange from the plugin's manifest: {error}");
            }
        }
    }
    for binding in &routing.bindings {
        subscribe(&cx.shared, &mut plan, plugin, binding);
    }
    for binding in bindings_of(&table, &creator) {
        if !routing.keeps_bindings && !routing.bindings.contains(binding) {
            tracing::warn!(%plugin,
                "removing the binding from {binding}, because the plugin's manifest no longer \
                 lists it");
            plan.remove(binding);
        }
    }
    subscribe_waiting(cx, &mut plan, Some(plugin));
    stage_edits(cx, staged, plan, Some(plugin.clone()))
}

/// Prepares the commit for a manifest that waits for consent to a takeover. It adds only the
/// bindings of those queues that another manifest has given up, because that removed their bindings
/// and the queues would miss messages until an operator acts.
pub(crate) fn stage_waiting_bindings(
    cx: &Context,
    plugin: &PluginName,
    manifest: &PluginDefinitions,
) -> Staged<()> {
    let table = cx.shared.exchanges.read();
    let mut plan = Plan::new(&table);
    for binding in &manifest.routing.bindings {
        if let Destination::Queue(queue) = &binding.destination
            && cx.catalog.former_processes.contains(queue)
            && manifest.queues.iter().any(|(name, _)| name == queue)
            && table.binding(binding).is_none()
        {
            subscribe(&cx.shared, &mut plan, plugin, binding);
        }
    }
    stage_edits(cx, Staged::nothing(), plan, Some(plugin.clone()))
}

/// Describes one of the plugin's exchanges that applying `routing` would change, or one of its
/// bindings that would be removed. Returns `None` if there is neither.
pub(crate) fn routing_loss(
    cx: &Context,
    plugin: &PluginName,
    routing: &PluginRouting,
) -> Option<String> {
    let table = cx.shared.exchanges.read();
    let creator = Creator::Manifest(plugin.clone());
    // An exchange that `routing` omits stays as it is.
    for (name, new) in &routing.exchanges {
        if let Some(old) = table.get(name).map(|it| &it.entry)
            && old.creator == creator
            && (old.definition != new.definition || old.subscribers != new.subscribers)
        {
            return Some(format!("exchange \"{name}\" would be redefined"));
        }
    }
    if routing.keeps_bindings {
        return None;
    }
    let own = bindings_of(&table, &creator);
    let dropped = own.into_iter().find(|it| !routing.bindings.contains(it))?;
    Some(format!("the binding from {dropped} would be removed"))
}

/// Describes an exchange or binding that `routing` would add to those of the plugin's current
/// manifest. Returns `None` if there is none.
pub(crate) fn routing_addition(
    cx: &Context,
    plugin: &PluginName,
    routing: &PluginRouting,
) -> Option<String> {
    let table = cx.shared.exchanges.read();
    let current = cx.catalog.plugins.get(plugin).and_then(routing_of);
    for (name, _) in &routing.exchanges {
        let is_listed = current.is_some_and(|it| it.exchanges.iter().any(|(old, _)| old == name));
        if !is_listed && table.get(name).is_none() {
            return Some(format!("exchange \"{name}\" would be created"));
        }
    }
    let mut missing = (routing.bindings.iter()).filter(|it| table.binding(it).is_none());
    let added = missing.find(|binding| match current {
        Some(current) => !current.bindings.contains(binding),
        // A binding that waits for its exchange is not stored, so it may have been listed before.
        None => (table.get(&binding.source)).is_some_and(|it| it.entry.admits(plugin)),
    })?;
    Some(format!("the binding from {added} would be added"))
}

/// Adds to `plan` the bindings listed in plugin manifests whose source exchange is being defined by
/// `plan`.
///
/// `except` names a plugin to skip, because its manifest is being replaced.
pub(super) fn subscribe_waiting(cx: &Context, plan: &mut Plan<'_>, except: Option<&PluginName>) {
    if !plan.defines_exchanges() {
        return;
    }
    let plugins = cx.catalog.plugins.values();
    for update in plugins.filter(|it| Some(&it.name) != except) {
        for binding in routing_of(update).into_iter().flat_map(|it| &it.bindings) {
            if plan.defines(&binding.source) {
                subscribe(&cx.shared, plan, &update.name, binding);
            }
        }
    }
}

/// For each queue that is being created, adds to `plan` the bindings that plugin manifests request
/// for that queue. Returns whether any were requested.
pub(super) fn subscribe_new_queues(cx: &Context, plan: &mut Plan<'_>) -> bool {
    let mut is_listed = false;
    for update in cx.catalog.plugins.values() {
        for binding in routing_of(update).into_iter().flat_map(|it| &it.bindings) {
            // A new queue has its shared state before it enters the catalog.
            if let Destination::Queue(name) = &binding.destination
                && cx.catalog.queues.get(name).is_none()
                && let Some(queue) = cx.shared.queue_state(name)
            {
                is_listed = true;
                // A client needs a grant on the exchange to bind a queue that can fail publishes.
                if (queue.declaration()).is_none_or(|it| !it.arguments.rejects_publishes()) {
                    subscribe(&cx.shared, plan, &update.name, binding);
                }
            }
        }
    }
    is_listed
}

/// Returns each definition that a plugin's manifest has for the exchange `name`.
pub(crate) fn manifest_definitions(cx: &Context, name: &ExchangeName) -> Vec<ExchangeAttributes> {
    let routings = cx.catalog.plugins.values().filter_map(routing_of);
    let exchanges = routings.flat_map(|it| &it.exchanges);
    let named = exchanges.filter(|(listed, _)| listed == name);
    named.map(|(_, attributes)| attributes.clone()).collect()
}

fn routing_of(update: &PluginUpdate) -> Option<&PluginRouting> {
    update.definitions.as_ref().map(|it| &it.routing)
}

/// Adds a binding from a plugin's manifest to the pending routing changes in `plan`, if the
/// exchange lists the plugin as an allowed subscriber.
///
/// Errors are ignored, because the `binding-missing` alarm reports them.
fn subscribe(shared: &ManagerState, plan: &mut Plan<'_>, plugin: &PluginName, binding: &Binding) {
    if plan
        .exchange(&binding.source)
        .is_some_and(|it| it.admits(plugin))
        && !dead_letters_to_any_queue(shared, binding)
    {
        let _ = shared.plan_binding(plan, binding, &Creator::Manifest(plugin.clone()));
    }
}

/// Returns whether `binding` would let publishers reach arbitrary queues through dead-lettering.
///
/// Creating such a binding requires permission to put to every queue, so a plugin's manifest cannot
/// add it.
pub(super) fn dead_letters_to_any_queue(shared: &ManagerState, binding: &Binding) -> bool {
    // If the bound queue dead-letters to the default exchange with the original routing key, a
    // publisher can pick the destination by using a queue's name as the key.
    let Destination::Queue(name) = &binding.destination else {
        return false;
    };
    shared.queue_state(name).is_some_and(|queue| {
        queue
            .declaration()
            .is_some_and(|it| it.exchange_for_own_keys() == Some(""))
    })
}

fn bindings_of<'a>(table: &'a ExchangeTable, creator: &Creator) -> Vec<&'a Binding> {
    if !table.has_objects_of(creator) {
        return Vec::new();
    }
    let all = table
        .range(Bound::Unbounded)
        .flat_map(|(_, it)| it.bindings());
    let own = all.filter(|(_, entry)| entry.creator == *creator);
    own.map(|(binding, _)| binding).collect()
}
