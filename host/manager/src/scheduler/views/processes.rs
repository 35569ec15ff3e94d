//! Builds the views of process definitions and plugins.

use oncue_core::code::Code;
use oncue_core::definition::{PROCESS_ATTRIBUTES, Style};
use oncue_core::names::{PluginName, ProcessName};
use oncue_core::process_table::{ComponentState, ProcessEntry};

use super::origins;
use crate::contract::error::ApiError;
use crate::contract::plugin::PluginView;
use crate::contract::status::ProcessView;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;
use crate::scheduler::failure_views::with_failures;
use crate::scheduler::overridden_tables;

/// Returns the view of a process definition.
pub(in crate::scheduler) fn process_view(
    cx: &Context,
    name: &ProcessName,
) -> Result<ProcessView, ApiError> {
    let entry = cx.catalog.process(name)?;
    let (component, reason, digest) = match &entry.component {
        ComponentState::Ready(version, _) => ("ready", None, Some(version.digest.clone())),
        ComponentState::Compiling => ("compiling", None, None),
        ComponentState::Missing => ("missing", None, None),
        ComponentState::Quarantined(why) => ("quarantined", Some(why.clone()), None),
    };
    let queues = cx.catalog.queues.iter();
    let bound = queues.filter(|entry| entry.attributes.process.as_ref() == Some(name));
    let tasks = cx.tasks.running.values();
    let running = tasks.filter(|task| task.process == *name).count();
    let warnings = entry.definition.warnings();
    let warnings = warnings.iter().map(ToString::to_string);
    let warnings = warnings.chain(overridden_tables::of_process(name, &entry.definition));
    Ok(ProcessView {
        name: name.clone(),
        component,
        component_reason: reason,
        digest,
        paused: entry.paused,
        running: u32::try_from(running).unwrap_or(u32::MAX),
        queues: bound.map(|entry| entry.name.clone()).collect(),
        attributes: (*entry.attributes).clone(),
        origins: origins(&entry.definition, PROCESS_ATTRIBUTES.iter().map(|a| a.name)),
        warnings: warnings
            .chain(style_warning(entry))
            .chain(rollout_warning(&cx.catalog, name, entry))
            .collect(),
    })
}

/// Returns a warning if a process sets `rollout.share`, but runs another process's plugin.
fn rollout_warning(catalog: &Catalog, name: &ProcessName, entry: &ProcessEntry) -> Option<String> {
    let file = entry.attributes.component_for(name);
    let owner = match catalog.plugin_of(name) {
        Some(plugin) => plugin.name.as_str(),
        None => file.strip_suffix(".wasm").unwrap_or(&file),
    };
    (entry.attributes.rollout.share > 0 && owner != name.as_str()).then(|| {
        format!(
            "the rollout attributes of process \"{name}\" are ignored, so a new version may get \
             all messages at once. A rollout follows the process that has the plugin's name; set \
             them on process \"{owner}\""
        )
    })
}

/// Returns a warning if the `style` (calling convention) in a process definition differs from the
/// style with which the handler was loaded.
///
/// A new style takes effect only when the plugin is reloaded.
fn style_warning(entry: &ProcessEntry) -> Option<String> {
    let ComponentState::Ready(version, _) = &entry.component else {
        return None;
    };
    let (wanted, runs) = (entry.attributes.style, version.style);
    (wanted != Style::Auto && wanted != runs).then(|| {
        format!(
            "style \"{wanted}\" in the process definition is ignored, because the handler was \
             loaded with style \"{runs}\". To change how the handler is called, set style in the \
             plugin's manifest"
        )
    })
}

pub(super) fn plugin_view(catalog: &Catalog, name: &PluginName) -> Result<PluginView, ApiError> {
    if let Some(plugin) = catalog.plugins.get(name) {
        return Ok(with_failures(catalog)(catalog.rollouts.plugin_view(plugin)));
    }
    let fact = match catalog.plugins_awaited {
        true => "is not known yet: the plugins directory is still being read",
        false => "is not in the plugins directory",
    };
    let text = match name.as_str().rsplit_once('.') {
        Some((stem, "wasm" | "toml")) => {
            format!("plugin \"{name}\" {fact}; omit the file extension, as in \"{stem}\"")
        }
        _ => format!("plugin \"{name}\" {fact}"),
    };
    Err(ApiError::new(Code::UnknownPlugin, text))
}
