//! Raises the alarm `binding-missing`, which reports that the exchanges and bindings in effect
//! differ from a plugin's manifest. This module changes no routing.

use std::collections::BTreeSet;

use oncue_core::alarm::Alarm;
use oncue_core::exchange::{
    Binding, Creator, Destination, ExchangeDefinition, ExchangeTable, Plan,
};
use oncue_core::names::PluginName;
use oncue_core::time::Timestamp;

use super::manifests::dead_letters_to_any_queue;
use crate::contract::plugin::{PluginDefinitions, PluginRouting};
use crate::queues::ManagerState;
use crate::scheduler::alarms::Subject;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;

/// The maximum number of missing exchanges and bindings that an alarm describes.
const MAX_LISTED: usize = 5;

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

/// Returns whether a shell would read `text` as one literal word.
fn is_plain_word(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    !text.is_empty() && text.chars().all(is_plain)
}

/// Quotes `text` if a shell would not read it as one literal word.
fn shell_word(text: &str) -> String {
    match is_plain_word(text) {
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
            let exchange = Some(binding.source.as_str()).filter(|it| is_plain_word(it));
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
