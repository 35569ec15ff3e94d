//! Creates the exchanges and bindings that plugins' manifests list.
//!
//! A binding is made only while its exchange admits the plugin as a subscriber. Until then the
//! plugin runs without it and an alarm is raised, so the exchange and the plugin can be deployed in
//! either order. Removing a plugin or its manifest keeps its bindings, as it keeps its queues.

use std::collections::BTreeSet;
use std::ops::Bound;

use oncue_core::alarm::Alarm;
use oncue_core::exchange::{
    Binding, Creator, Destination, ExchangeDefinition, ExchangeTable, Plan,
};
use oncue_core::names::PluginName;
use oncue_core::time::Timestamp;

use super::stage_edits;
use crate::contract::plugin::{PluginDefinitions, PluginRouting, PluginUpdate};
use crate::contract::routing::RoutingChange;
use crate::queues::ManagerState;
use crate::scheduler::alarms::Subject;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;
use crate::scheduler::staged::Staged;

/// The maximum number of missing exchanges and bindings that an alarm describes.
const MAX_LISTED: usize = 5;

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

/// Raises or clears each plugin's `binding-missing` alarm. The alarm reports that the plugin's
/// manifest lists an exchange or binding that does not exist, or that a removed plugin's routing
/// applies instead of the manifest's.
///
/// `except` names a plugin to skip. Its manifest is being replaced, and is checked after the
/// replacement.
pub(crate) fn check_all_subscriptions(
    cx: &mut Context,
    except: Option<&PluginName>,
    now: Timestamp,
) {
    let plugins = cx
        .catalog
        .plugins
        .values()
        .filter(|it| Some(&it.name) != except);
    for plugin in Vec::from_iter(plugins.map(|it| it.name.clone())) {
        check_subscriptions(cx, &plugin, now);
    }
}

/// Raises a plugin's `binding-missing` alarm if an exchange or binding in its manifest is not in
/// effect, or if a removed plugin's routing contradicts the manifest. Clears the alarm otherwise.
pub(crate) fn check_subscriptions(cx: &mut Context, plugin: &PluginName, now: Timestamp) {
    let known = cx.catalog.plugins.get(plugin);
    let manifest = known.and_then(|it| it.definitions.as_ref());
    let problem = manifest.and_then(|it| problem(cx, plugin, it));
    let problem = problem.map(|text| format!("plugin \"{plugin}\" {text}"));
    let subject = Subject::Plugin(plugin.clone());
    cx.set_alarm(subject, Alarm::BindingMissing, problem, now);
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
fn dead_letters_to_any_queue(shared: &ManagerState, binding: &Binding) -> bool {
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

/// Compares the exchanges and bindings in a plugin's manifest with the existing ones. Returns an
/// alarm text if any are missing or different.
fn problem(cx: &Context, plugin: &PluginName, manifest: &PluginDefinitions) -> Option<String> {
    let (shared, routing) = (&cx.shared, &manifest.routing);
    let table = shared.exchanges.read();
    let mut problems = Vec::new();
    for (name, attributes) in &routing.exchanges {
        let wanted = attributes.definition.kind;
        let fact = match table.get(name) {
            Some(it) => unmet_attribute(&it.entry.definition, &attributes.definition),
            None => Some("it is not defined".to_owned()),
        };
        let Some(fact) = fact else { continue };
        problems.push(format!(
            "lists the {wanted} exchange \"{name}\", but {fact}"
        ));
    }
    problems.extend(inherited_subscribers(&cx.catalog, &table, routing));
    problems.extend(inherited_bindings(&cx.catalog, &table, manifest));
    let bindings = routing.bindings.iter();
    let missing = Vec::from_iter(bindings.filter(|it| table.binding(it).is_none()));
    let total = problems.len() + missing.len();
    problems.extend(missing.into_iter().take(MAX_LISTED).map(|binding| {
        let cause = why_missing(shared, &table, plugin, binding);
        format!("gets no messages from {binding}: {cause}")
    }));
    problems.truncate(MAX_LISTED);
    if total > MAX_LISTED {
        let more = total - MAX_LISTED;
        problems.push(format!(
            "differs from its manifest in {more} more of its exchanges and bindings"
        ));
    }
    (total > 0).then(|| problems.join(". It also "))
}

/// Returns the plugin that `creator` names, if that plugin is no longer installed. Returns `None`
/// until the first scan of the plugins directory ends, because the plugin may still be found.
fn removed_plugin<'a>(catalog: &Catalog, creator: &'a Creator) -> Option<&'a PluginName> {
    let Creator::Manifest(plugin) = creator else {
        return None;
    };
    (!catalog.plugins_awaited && !catalog.plugins.contains_key(plugin)).then_some(plugin)
}

/// Describes each exchange in `routing` that a removed plugin created with other subscribers.
fn inherited_subscribers(
    catalog: &Catalog,
    table: &ExchangeTable,
    routing: &PluginRouting,
) -> Vec<String> {
    let described = routing.exchanges.iter().filter_map(|(name, attributes)| {
        let entry = &table.get(name)?.entry;
        let old = removed_plugin(catalog, &entry.creator)?;
        let [current, wanted] = [&entry.subscribers, &attributes.subscribers].map(|patterns| {
            let sorted = BTreeSet::from_iter(patterns.iter().map(|it| it.as_str()));
            Vec::from_iter(sorted).join(",")
        });
        (current != wanted).then(|| {
            format!(
                "lists the subscribers [{wanted}] for exchange \"{name}\", but the exchange keeps \
                 [{current}] from the removed plugin \"{old}\". To keep that list, copy it to the \
                 manifest. To apply the manifest's list, which unbinds the plugins that it omits, \
                 run \"oncue exchange define {} --subscribers {}\"",
                shell_word(name.as_str()),
                shell_word(&wanted)
            )
        })
    });
    described.collect()
}

/// Describes each binding that a removed plugin left on one of the queues in `manifest`, unless
/// `manifest` lists that binding too.
fn inherited_bindings(
    catalog: &Catalog,
    table: &ExchangeTable,
    manifest: &PluginDefinitions,
) -> Vec<String> {
    let mut problems = Vec::new();
    if manifest.routing.keeps_bindings {
        return problems;
    }
    for (queue, _) in &manifest.queues {
        for binding in table.bindings_to(&Destination::Queue(queue.clone())) {
            if let Some(entry) = table.binding(binding)
                && let Some(old) = removed_plugin(catalog, &entry.creator)
                && !manifest.routing.bindings.contains(binding)
            {
                let arguments = match binding.arguments.is_empty() {
                    true => "",
                    false => " with --argument NAME=VALUE for each argument",
                };
                problems.push(format!(
                    "still gets messages from {binding}, a binding of the removed plugin \
                     \"{old}\". Add the binding to the manifest, or run \"oncue exchange unbind \
                     {} {} --key={}\"{arguments}",
                    shell_word(binding.source.as_str()),
                    shell_word(queue.as_str()),
                    shell_word(&binding.key)
                ));
            }
        }
    }
    problems
}

/// Quotes `text` if a shell would not read it as one literal word.
fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

/// Compares the existing exchange `current` with the exchange that a plugin's manifest asks for.
/// Describes the first unmet requirement, such as "it is not internal", or returns `None` if all
/// are met.
fn unmet_attribute(current: &ExchangeDefinition, wanted: &ExchangeDefinition) -> Option<String> {
    if current.kind != wanted.kind {
        Some(format!("it is a {kind} exchange", kind = current.kind))
    } else if wanted.internal && !current.internal {
        Some("it is not internal".to_owned())
    } else {
        let alternate = wanted.alternate.as_ref()?;
        (current.alternate != wanted.alternate)
            .then(|| format!("its alternate is not \"{alternate}\""))
    }
}

fn why_missing(
    shared: &ManagerState,
    table: &ExchangeTable,
    plugin: &PluginName,
    binding: &Binding,
) -> String {
    match table.get(&binding.source) {
        None => "the exchange is not defined".to_owned(),
        Some(it) if !it.entry.admits(plugin) => {
            // An exchange name may contain characters that a shell would interpret.
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            let exchange = Some(binding.source.as_str()).filter(|it| it.chars().all(is_plain));
            let exchange = exchange.unwrap_or("<exchange>");
            let (current, note) = match it.entry.subscribers.is_empty() {
                true => ("", ""),
                false => (
                    "<current>,",
                    ", where <current> is the list in \"oncue exchange show\"",
                ),
            };
            format!(
                "the plugin is not allowed to subscribe to the exchange. To allow it, run \"oncue \
                 exchange define {exchange} --subscribers {current}{plugin}\"{note}"
            )
        }
        Some(_) if dead_letters_to_any_queue(shared, binding) => {
            "the binding is unsafe. The queue dead-letters to the default exchange with the \
             publisher's routing key, so publishers could reach any queue. Declare the queue with \
             an x-dead-letter-routing-key, or add the binding with a token that may put to every \
             queue (put on *)"
                .to_owned()
        }
        Some(_) => {
            let creator = Creator::Manifest(plugin.clone());
            match shared.plan_binding(&mut Plan::new(table), binding, &creator) {
                Ok(_) => "the binding was removed".to_owned(),
                Err(error) => error.message,
            }
        }
    }
}
