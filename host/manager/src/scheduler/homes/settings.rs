//! Detects a setting that changes at the source while a queue is moving. The destination was
//! checked only against the settings from before the move, so the change would be lost.

use oncue_core::home::{AttributeValues, attribute_values, process_values};
use oncue_core::message::MessageId;
use oncue_core::names::ManagerName;
use oncue_core::queue_table::QueueEntry;
use serde::{Deserialize, Serialize};

use super::precautions::{effective_attributes, held_version, plugin_with_state, process_of};
use super::safeguards::refused;
use crate::contract::error::ApiError;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::targets::Targets;

/// The attributes that may change during a move, besides the alarm thresholds. The pauses among
/// them are checked as safeguards.
const UNCOMPARED: [&str; 6] = [
    "description",
    "get",
    "home",
    "max-depth",
    "put",
    "trigger-control",
];

/// The settings of a queue and its handler at the start of a move.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MoveSettings {
    /// The digest of the plugin version that served the queue.
    version: Option<String>,
    queue: AttributeValues,
    process: AttributeValues,
    /// Whether the operator has confirmed that the plugin's state stays behind.
    pub(super) leaves_state: bool,
    /// Whether the transfer has begun. The destination may then have messages that it has not
    /// acknowledged.
    pub(super) has_begun: bool,
    /// The local id of a scheduled message that the move has transferred. It waits at the
    /// destination until the move ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sent_run: Option<MessageId>,
}

impl MoveSettings {
    pub(super) fn of(catalog: &Catalog, targets: &Targets, entry: &QueueEntry) -> Self {
        let mut queue = attribute_values(&effective_attributes(targets, entry));
        queue.retain(|name, _| !UNCOMPARED.contains(&name.as_str()) && !name.starts_with("alarm-"));
        let process = process_of(catalog, entry).map(process_values);
        Self {
            version: catalog.handler_of(entry).map(|it| it.digest.clone()),
            queue,
            process: process.unwrap_or_default(),
            leaves_state: false,
            has_begun: false,
            sent_run: None,
        }
    }

    /// Fails if the move to `destination` would leave a changed setting or new state behind.
    pub(super) fn check(
        &self,
        catalog: &Catalog,
        targets: &Targets,
        entry: &QueueEntry,
        destination: &ManagerName,
    ) -> Result<(), ApiError> {
        if let Some(what) = self.first_change(catalog, targets, entry) {
            let why = format!(
                "{what} changed at the source after the move began, and the move would not carry \
                 that change over. To continue the move, first make the change at \
                 \"{destination}\" too. Then undo it at the source"
            );
            return Err(refused(&entry.name, why));
        }
        // While the plugin is loading or absent, a rollback does not show.
        if self.version.is_some() && catalog.handler_of(entry).is_none() {
            let why = "the queue's plugin is not loaded at the source; wait for it to load, or \
                       install it again";
            return Err(refused(&entry.name, why));
        }
        if !self.leaves_state
            && let Some(plugin) = plugin_with_state(catalog, entry)?
        {
            let why = format!(
                "plugin \"{plugin}\" wrote key-value state after the move began, and a move does \
                 not copy state. To continue without it, repeat the command with --leave-state"
            );
            return Err(refused(&entry.name, why));
        }
        Ok(())
    }

    /// Returns the name of a setting that has changed since these were recorded, if any.
    fn first_change(
        &self,
        catalog: &Catalog,
        targets: &Targets,
        entry: &QueueEntry,
    ) -> Option<String> {
        let held = held_version(catalog, entry);
        if self.version.is_some() && held.is_some() && held != self.version {
            return Some("the plugin's version".to_owned());
        }
        let now = Self::of(catalog, targets, entry);
        let changed = |old: &AttributeValues, new: &AttributeValues| {
            let mut values = old.iter();
            let found = values.find(|(name, value)| new.get(*name).is_some_and(|it| it != *value));
            found.map(|(name, _)| format!("the attribute \"{name}\""))
        };
        changed(&self.queue, &now.queue).or_else(|| changed(&self.process, &now.process))
    }
}
