//! A pure state machine that decides which version of each plugin serves. Its inputs are settled
//! files, check results and the manager's responses. Its outputs are [`Action`]s. It does no I/O
//! and has no clock.
//!
//! It is level-triggered: every change re-evaluates all plugins, and an update is published only if
//! it differs from the last accepted one. These rules apply:
//!
//! - A version serves only after its check has passed. Until then, or if the check fails, the
//!   previous version keeps serving.
//! - Two plugins never serve one queue. The plugin that is already bound keeps the queue. If
//!   neither is bound, both are refused.
//! - A rollback pins a version until the file changes. A rollout pins it until promotion. If the
//!   pinned version cannot be loaded, the version in the file does not replace it.
//! - A component file that does not serve never replaces stored definitions.

mod actions;
mod candidate;
mod claims;
mod entry;
mod files;
mod lost_file;
mod lost_output;
mod retention;
mod retired;
mod rollback;
mod rollout;
mod stalled;
mod stored_definitions;
mod stored_pins;
mod target;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::names::{PluginName, QueueName};
pub(crate) use oncue_manager::contract::plugin::NEXT_VERSION;

use super::archive::{Pin, Record};
use super::refusal::Refusal;
pub(crate) use actions::{Action, CheckError, CheckJob, RollbackId, ServingState, Update, Version};
pub use candidate::Capacity;
pub(crate) use candidate::{
    Candidate, Component, FileState, Key, ManifestFile, attributes, derive,
};
pub(crate) use claims::both_claim;
pub(crate) use entry::Passed;
use entry::{PluginEntry, VersionCheck};
pub(crate) use lost_file::StoredFiles;
pub(crate) use lost_output::StoredOutputs;
pub(crate) use rollout::Next;

/// The name of the status field that marks a plugin as rolled back.
pub(crate) const PINNED: &str = oncue_manager::contract::plugin::PINNED;

/// The state of all plugins, and the logic that decides which version of each plugin is active.
#[derive(Debug)]
pub(crate) struct Catalog {
    capacity: Capacity,
    files: BTreeMap<String, FileState>,
    unsettled: BTreeSet<String>,
    entries: BTreeMap<PluginName, PluginEntry>,
    /// The saved version histories of the plugins that are not in `entries`, because their files
    /// are absent or have not been read yet.
    records: BTreeMap<PluginName, Record>,
    /// Each plugin's rollback or rollout state, as read from the message store at start-up. It is a
    /// backup in case the local version history has lost that state.
    ///
    /// An entry is consumed once the plugin's component file has been read.
    stored_pins: BTreeMap<PluginName, Pin>,
    /// The plugins that had definitions in the store at start-up, or have served since. A removed
    /// plugin stays in the set, because its queues stay in the store.
    defined: BTreeSet<PluginName>,
    /// The plugins that had definitions in the store at start-up, and have not been removed since.
    inherited: BTreeSet<PluginName>,
    /// The plugin whose manifest last claimed each queue in the store. It takes precedence over the
    /// version histories, which may be missing after a restore or out of date after a failover.
    owners: BTreeMap<QueueName, PluginName>,
    /// The files with invalid plugin names for which a warning has been logged.
    misnamed: BTreeSet<String>,
}

impl Catalog {
    /// Creates a catalog with the stored version histories and no files.
    pub(crate) fn new(capacity: Capacity, records: BTreeMap<PluginName, Record>) -> Self {
        Self {
            capacity,
            files: BTreeMap::new(),
            unsettled: BTreeSet::new(),
            entries: BTreeMap::new(),
            records,
            stored_pins: BTreeMap::new(),
            defined: BTreeSet::new(),
            inherited: BTreeSet::new(),
            owners: BTreeMap::new(),
            misnamed: BTreeSet::new(),
        }
    }

    /// Records the result of loading and smoke-testing a version.
    pub(crate) fn checked(
        &mut self,
        plugin: &PluginName,
        key: Key,
        result: Result<Passed, CheckError>,
    ) {
        // Ignore the result if the plugin or version has been removed since.
        let Some(entry) = self.entries.get_mut(plugin) else {
            return;
        };
        if let Some(check) = entry.checks.get_mut(&key) {
            *check = match result {
                Ok(passed) => VersionCheck::Passed(passed),
                Err(CheckError::Refused(reason)) => VersionCheck::Failed(reason),
                Err(CheckError::Host(reason)) => VersionCheck::Deferred {
                    reason,
                    is_due: false,
                },
            };
        }
    }

    /// Returns whether the catalog is still waiting for the plugin version `key` to be loaded and
    /// tested.
    pub(crate) fn awaits(&self, plugin: &PluginName, key: &Key) -> bool {
        let entry = self.entries.get(plugin);
        entry.is_some_and(|entry| matches!(entry.checks.get(key), Some(VersionCheck::Asked { .. })))
    }

    /// Records whether the queue manager accepted a plugin's status update. Returns the follow-up
    /// actions for the caller, such as saving the version history or logging a warning.
    pub(crate) fn published(&mut self, update: Update, answer: Result<(), Refusal>) -> Vec<Action> {
        let plugin = update.plugin.clone();
        let Some(entry) = self.entries.get_mut(&plugin) else {
            return Vec::new();
        };
        let mut actions = Vec::new();
        match answer {
            _ if update.state == ServingState::Removed => {
                // The files are gone even if the manager refused the update.
                actions.extend(self.forget_excess_outputs());
                actions.push(self.uninstall(&plugin).unwrap_or(Action::Forget(plugin)));
                actions.extend(answer.err().map(|why| Action::Warn(why.to_string())));
            }
            Ok(()) => {
                let before = entry.record.clone();
                let is_ready = matches!(update.state, ServingState::Ready(_)) && !update.is_interim;
                actions.extend(entry.skipped_rollout(&update));
                let redefines = update.definitions.is_some();
                entry.accepted(update);
                if redefines {
                    self.owners.retain(|_, owner| *owner != plugin);
                    let bound = entry.bound.iter();
                    (self.owners).extend(bound.map(|queue| (queue.clone(), plugin.clone())));
                }
                actions.extend(entry.answer_waiting());
                if entry.record != before {
                    actions.push(Action::Remember(plugin.clone(), entry.record.clone()));
                }
                if is_ready {
                    self.defined.insert(plugin.clone());
                    actions.extend(self.supersede_outputs(&plugin));
                }
            }
            Err(reason) => actions.extend(entry.denied(&plugin, update, reason)),
        }
        actions
    }

    /// Schedules a retry of two kinds of failure, for all plugins:
    ///
    /// - Status updates that the queue manager rejected.
    /// - Loads that failed through no fault of the plugin.
    pub(crate) fn retry(&mut self) {
        self.entries.values_mut().for_each(PluginEntry::retry);
    }

    /// Returns the next actions needed to bring all plugins to their desired state. The list is
    /// empty if nothing needs to change.
    pub(crate) fn decide(&mut self) -> Vec<Action> {
        let mut actions = self.refresh();
        for (plugin, entry) in &mut self.entries {
            entry.is_defined = self.defined.contains(plugin);
            entry.is_inherited = self.inherited.contains(plugin);
        }
        let names: Vec<PluginName> = self.entries.keys().cloned().collect();
        for plugin in &names {
            let entry = self.entries.get(plugin);
            // Until the file has been read, it is unknown whether it ends the pin.
            if entry.is_some_and(|entry| self.is_arriving(plugin, entry)) {
                continue;
            }
            actions.extend(self.adopt_stored_pin(plugin));
            if let Some(entry) = self.entries.get_mut(plugin) {
                actions.extend(entry.settle_pin(plugin));
                actions.extend(entry.begin_rollout(plugin));
            }
        }
        for plugin in &names {
            let Some(entry) = self.entries.get(plugin) else {
                continue;
            };
            if self.is_arriving(plugin, entry) {
                actions.extend(entry.arriving(plugin).map(Box::new).map(Action::Publish));
                continue;
            }
            let conflict = |queues: &BTreeSet<QueueName>| {
                self.conflict(plugin, queues)
                    .or_else(|| self.retired_conflict(plugin, queues))
                    .or_else(|| self.named_file_conflict(plugin, queues))
            };
            let last_output = self.last_output(plugin);
            let target = entry.target(plugin, &self.capacity, last_output, conflict);
            let Some(entry) = self.entries.get_mut(plugin) else {
                continue;
            };
            for job in target.jobs {
                if entry.ask(&job.key) {
                    actions.push(Action::Check(Box::new(job)));
                }
            }
            match target.update {
                Some(update) if entry.is_new_state(&update) => {
                    actions.push(Action::Publish(Box::new(update)));
                }
                Some(update) if update.state == ServingState::Removed => {
                    // The manager never knew this plugin, so its removal need not be published.
                    actions.extend(self.uninstall(plugin));
                }
                _ => entry.prune(plugin),
            }
        }
        actions
    }
}
