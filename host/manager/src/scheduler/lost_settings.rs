//! Warns when a plugin's manifest stops setting an attribute, which then returns to its default.
//!
//! An edited manifest raises no alarm, because the change may be intended. A manifest that is
//! missing, blank or deleted may be an accident, so it must not reset a queue attribute or remove
//! a binding. The comparison uses the stored definitions, so it also works after a restore.

use oncue_core::code::Code;
use oncue_core::definition::{
    Layered, Origin, Patch, ProcessAttributes, ProcessDefinition, QueueAttributes, QueueDefinition,
    Raw,
};
use oncue_core::names::{PluginName, ProcessName, QueueName};

use super::catalog::Catalog;
use super::context::Context;
use super::exchanges::dropped_binding;
use crate::contract::error::ApiError;
use crate::contract::plugin::PluginDefinitions;

/// The attributes that are not reported. A removed schedule has a warning of its own.
const UNREPORTED: [&str; 2] = ["description", "schedule"];

/// The queue attributes that a lost manifest may reset. A queue without a process keeps its
/// messages.
const UNPROTECTED: [&str; 2] = ["description", "process"];

/// The name and value of each attribute of a queue or process.
type Entries = Vec<(&'static str, Raw)>;

/// Fails if the plugin's manifest is lost, and applying `definitions` would reset a queue attribute
/// or remove a binding. `queues` holds the queue definitions that would be stored.
pub(super) fn refuse_lost_manifest(
    cx: &Context,
    plugin: &PluginName,
    definitions: &PluginDefinitions,
    queues: &[(QueueName, QueueDefinition)],
) -> Result<(), ApiError> {
    if !definitions.routing.manifest_is_lost {
        return Ok(());
    }
    let of_queues = queues.iter().filter_map(|(name, new)| {
        let old = &cx.catalog.queues.get(name)?.definition;
        let lost = lost_attributes(old, new, QueueAttributes::entries, &UNPROTECTED)?;
        Some(format!("queue \"{name}\" would lose its {lost}"))
    });
    let of_bindings = || {
        let binding = dropped_binding(cx, plugin, &definitions.routing)?;
        Some(format!("the binding from {binding} would be removed"))
    };
    // The order of `queues` varies, and the reason must stay the same across retries.
    let Some(loss) = of_queues.min().or_else(of_bindings) else {
        return Ok(());
    };
    let message = format!(
        "the manifest file of plugin \"{plugin}\" is missing or empty, so {loss}. Restore the \
         manifest. To make this change on purpose, write \"{plugin}.toml\" with the settings to \
         keep, or with only a comment line"
    );
    Err(ApiError::new(Code::PluginRefused, message))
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
        let lost = lost_attributes(old, new, ProcessAttributes::entries, &UNREPORTED)?;
        Some(warning("process", name.as_str(), &lost))
    });
    let of_queues = queues.iter().filter_map(|(name, new)| {
        let old = &catalog.queues.get(name)?.definition;
        let lost = lost_attributes(old, new, QueueAttributes::entries, &UNREPORTED)?;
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
    ignored: &[&str],
) -> Option<String> {
    if old.base == new.base {
        return None;
    }
    let (before, after) = (entries(&old.resolve()), entries(&new.resolve()));
    let mut lost = Vec::new();
    for ((name, was), (_, is)) in before.into_iter().zip(after) {
        if was != is && new.origin(name) == Origin::Default && !ignored.contains(&name) {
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
