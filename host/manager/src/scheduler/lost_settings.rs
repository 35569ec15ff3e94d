//! Warns when a plugin's manifest stops setting an attribute, which then returns to its default.
//!
//! An edited manifest raises no alarm, because the change may be intended. A manifest that is
//! missing, blank or deleted may be an accident, so it must not remove or change anything that the
//! last manifest defined. The comparison uses the stored definitions, so it also works after a
//! restore.

use oncue_core::code::Code;
use oncue_core::definition::{
    Layered, Origin, Patch, ProcessAttributes, ProcessDefinition, QueueAttributes, QueueDefinition,
    Raw,
};
use oncue_core::names::{PluginName, ProcessName, QueueName};

use super::catalog::Catalog;
use super::context::Context;
use super::exchanges::routing_loss;
use crate::contract::error::ApiError;
use crate::contract::plugin::PluginDefinitions;

/// The attributes that are not reported. A removed schedule has a warning of its own.
const UNREPORTED: [&str; 2] = ["description", "schedule"];

/// The name and value of each attribute of a queue or process.
type Entries = Vec<(&'static str, Raw)>;

/// Fails if the plugin's manifest is lost, and applying `definitions` would remove or change
/// anything that the stored manifest defines. `processes` and `queues` hold the definitions that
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
    let of_processes = processes.iter().filter_map(|(name, new)| {
        let old = &cx.catalog.processes.get(name)?.definition;
        let lost = replaced_attributes(old, new, ProcessAttributes::entries, &[])?;
        Some(format!("process \"{name}\" would lose its {lost}"))
    });
    let of_queues = queues.iter().filter_map(|(name, new)| {
        let old = &cx.catalog.queues.get(name)?.definition;
        // A plugin may take over the queue of a removed plugin. It may also give up the queue of
        // its own name, which it gets even if its manifest lists no queue.
        let is_claimed = definitions.queues.iter().any(|(queue, _)| queue == name);
        let may_rebind = is_claimed || name.as_str() == plugin.as_str();
        let ignored: &[&str] = if may_rebind { &["process"] } else { &[] };
        let lost = replaced_attributes(old, new, QueueAttributes::entries, ignored)?;
        Some(format!("queue \"{name}\" would lose its {lost}"))
    });
    // The order of `queues` varies, and the reason must stay the same across retries.
    let loss = of_processes.chain(of_queues).min();
    let Some(loss) = loss.or_else(|| routing_loss(cx, plugin, &definitions.routing)) else {
        return Ok(());
    };
    let message = format!(
        "the manifest file of plugin \"{plugin}\" is missing or empty, so {loss}. Restore the \
         manifest. To make this change on purpose, write \"{plugin}.toml\" with the settings to \
         keep, or with only a comment line"
    );
    Err(ApiError::new(Code::PluginRefused, message))
}

/// Lists the attributes that the manifest of `old` sets, and that the manifest of `new` would give
/// another value. Returns `None` if there are none.
///
/// An operator's overrides are disregarded, because the manifest's values apply again after a
/// reset.
fn replaced_attributes<P: Patch>(
    old: &Layered<P>,
    new: &Layered<P>,
    entries: fn(&P::Attributes) -> Entries,
    ignored: &[&str],
) -> Option<String> {
    let values = |layer: &P| entries(&Layered::from_manifest(layer.clone()).resolve());
    let mut replaced = Vec::new();
    for ((name, was), (_, is)) in values(&old.base).into_iter().zip(values(&new.base)) {
        if was != is && old.base.sets(name) && !ignored.contains(&name) {
            replaced.push(name);
        }
    }
    (!replaced.is_empty()).then(|| replaced.join(", "))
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
