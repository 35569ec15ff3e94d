//! Warns when a plugin's manifest stops setting an attribute, which then returns to its default.
//!
//! An edited manifest raises no alarm, because the change may be intended. A manifest that is
//! missing, blank or deleted may be an accident, so it must not change the last manifest's
//! definitions in any way. The comparison uses the stored definitions, so it also works after a
//! restore.

use oncue_core::code::Code;
use oncue_core::definition::{
    Change, Layered, Origin, Patch, ProcessAttributes, ProcessDefinition, QueueAttributes,
    QueueDefinition, Raw,
};
use oncue_core::names::{PluginName, ProcessName, QueueName};

use super::catalog::Catalog;
use super::context::Context;
use super::exchanges::{routing_addition, routing_loss};
use crate::contract::error::ApiError;
use crate::contract::plugin::PluginDefinitions;

/// The attributes that are not reported. A removed schedule has a warning of its own.
const UNREPORTED: [&str; 2] = ["description", "schedule"];

/// The name and value of each attribute of a queue or process.
type Entries = Vec<(&'static str, Raw)>;

/// Fails if the plugin's manifest is lost, and applying `definitions` would add to, change or
/// remove the stored manifest's definitions. `processes` and `queues` hold the definitions that
/// would be stored.
pub(super) fn refuse_lost_manifest(
    cx: &Context,
    plugin: &PluginName,
    definitions: &PluginDefinitions,
    processes: &[(ProcessName, ProcessDefinition)],
    queues: &[(QueueName, QueueDefinition)],
) -> Result<(), ApiError> {
    if !definitions.routing.manifest_is_lost {
        return Ok(());
    }
    // A new installation has no stored manifest to add to. It only must not change what an earlier
    // manifest set on the queues that it takes over.
    let is_installed = has_stored_manifest(&cx.catalog, &ProcessName::from(plugin));
    let of_processes = processes.iter().filter_map(|(name, new)| {
        let old = &cx.catalog.processes.get(name)?.definition;
        let change = attribute_change(old, new, ProcessAttributes::entries, is_installed)?;
        Some(format!("process \"{name}\" would {change}"))
    });
    let of_queues = queues.iter().filter_map(|(name, new)| {
        let Some(old) = cx.catalog.queues.get(name) else {
            return is_installed.then(|| format!("queue \"{name}\" would be created"));
        };
        let change = attribute_change(&old.definition, new, QueueAttributes::entries, is_installed);
        Some(format!("queue \"{name}\" would {}", change?))
    });
    let routing = &definitions.routing;
    // The order of `queues` varies, and the reason must stay the same across retries.
    let change = of_processes.chain(of_queues).min();
    let change = change.or_else(|| routing_loss(cx, plugin, routing));
    let addition = || routing_addition(cx, plugin, routing).filter(|_| is_installed);
    let Some(change) = change.or_else(addition) else {
        return Ok(());
    };
    let message = format!(
        "the manifest file of plugin \"{plugin}\" is missing or empty, so {change}. Restore the \
         manifest. To use an embedded manifest instead, first write \"{plugin}.toml\" with the \
         same settings. If the component embeds no manifest, write that file with the settings to \
         keep, or with only a comment line if the handler needs none"
    );
    Err(ApiError::new(Code::PluginRefused, message))
}

/// Returns whether `process` is defined, and a manifest has assigned a queue to it.
fn has_stored_manifest(catalog: &Catalog, process: &ProcessName) -> bool {
    catalog.processes.get(process).is_some()
        && catalog.queues.iter().any(|entry| {
            let base = &entry.definition.base;
            matches!(&base.process, Some(Change::Set(Some(bound))) if bound == process)
        })
}

/// Describes how the manifest of `new` differs from that of `old`, such as "lose its deadline".
/// Returns `None` if they have the same values.
///
/// Unless the plugin `is_installed`, it may add attributes and take over a queue. An operator's
/// overrides are disregarded, because the manifest's values apply again after a reset.
fn attribute_change<P: Patch>(
    old: &Layered<P>,
    new: &Layered<P>,
    entries: fn(&P::Attributes) -> Entries,
    is_installed: bool,
) -> Option<String> {
    let values = |layer: &P| entries(&Layered::from_manifest(layer.clone()).resolve());
    let (mut lost, mut added) = (Vec::new(), Vec::new());
    for ((name, was), (_, is)) in values(&old.base).into_iter().zip(values(&new.base)) {
        let is_takeover = !is_installed && name == "process" && new.base.sets(name);
        if was == is || is_takeover {
            continue;
        }
        if old.base.sets(name) {
            lost.push(name);
        } else if is_installed {
            added.push(name);
        }
    }
    if lost.is_empty() {
        return (!added.is_empty()).then(|| format!("change its {}", added.join(", ")));
    }
    Some(format!("lose its {}", lost.join(", ")))
}

/// Returns a warning for each process and queue that loses settings when its current definition is
/// replaced with the given one.
pub(super) fn lost_settings(
    catalog: &Catalog,
    processes: &[(ProcessName, ProcessDefinition)],
    queues: &[(QueueName, QueueDefinition)],
) -> Vec<String> {
    let of_processes = processes.iter().filter_map(|(name, new)| {
        let old = &catalog.processes.get(name)?.definition;
        let lost = lost_attributes(old, new, ProcessAttributes::entries)?;
        Some(warning("process", name.as_str(), &lost))
    });
    let of_queues = queues.iter().filter_map(|(name, new)| {
        let old = &catalog.queues.get(name)?.definition;
        let lost = lost_attributes(old, new, QueueAttributes::entries)?;
        Some(warning("queue", name.as_str(), &lost))
    });
    of_processes.chain(of_queues).collect()
}

/// Lists the attributes whose values change because the manifest no longer sets them. Returns
/// `None` if there are none. The values are omitted, because they may be confidential.
fn lost_attributes<P: Patch + PartialEq>(
    old: &Layered<P>,
    new: &Layered<P>,
    entries: fn(&P::Attributes) -> Entries,
) -> Option<String> {
    if old.base == new.base {
        return None;
    }
    let (before, after) = (entries(&old.resolve()), entries(&new.resolve()));
    let mut lost = Vec::new();
    for ((name, was), (_, is)) in before.into_iter().zip(after) {
        if was != is && new.origin(name) == Origin::Default && !UNREPORTED.contains(&name) {
            lost.push(name);
        }
    }
    (!lost.is_empty()).then(|| lost.join(", "))
}

fn warning(kind: &str, name: &str, lost: &str) -> String {
    format!(
        "{kind} \"{name}\" now uses the default for {lost}, which the plugin's manifest no longer \
         sets; if that was not intended, restore the manifest"
    )
}
