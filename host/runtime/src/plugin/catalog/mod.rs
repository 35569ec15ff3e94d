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

mod candidate;
mod entry;
mod lost_output;
mod rollback;
mod rollout;
mod stalled;
mod stored_pins;
mod target;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::definition::{ProcessAttributes, Style};
use oncue_core::names::{PluginName, QueueName};
pub(crate) use oncue_manager::contract::plugin::NEXT_VERSION;
use oncue_manager::contract::plugin::{IgnoredFile, LoadStage, Loading};

use super::archive::{Pin, Record};
use super::bounds::MAX_IGNORED;
use super::digest::Digest;
use super::manifest::Definitions;
use super::refusal::Refusal;
use super::scan::classify;
pub use candidate::Capacity;
pub(crate) use candidate::{
    Candidate, Component, FileState, Key, ManifestFile, attributes, derive,
};
pub(crate) use entry::Passed;
use entry::{PluginEntry, VersionCheck};
pub(crate) use rollout::Next;

/// Identifies a rollback request, so that its result reaches the right caller.
pub(crate) type RollbackId = u64;

/// A component's digest and the style in which its handler is called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) component: Digest,
    pub(crate) style: Style,
}

/// The state of a plugin, which determines whether a version of it can run tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServingState {
    Compiling,
    Ready(Version),
    Quarantined {
        reason: Refusal,
        serving: Option<Version>,
    },
    Missing,
    Removed,
}

impl ServingState {
    /// Returns the version that runs new tasks, if there is one.
    pub(crate) fn serving(&self) -> Option<&Version> {
        match self {
            Self::Ready(version) => Some(version),
            Self::Quarantined { serving, .. } => serving.as_ref(),
            Self::Compiling | Self::Missing | Self::Removed => None,
        }
    }
}

/// The new state of one plugin, to be published to the manager.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Update {
    pub(crate) plugin: PluginName,
    /// The component's file name.
    pub(crate) file: String,
    pub(crate) state: ServingState,
    /// During a rollout, the state of the new version that runs alongside the current version.
    pub(crate) next: Option<Next>,
    /// The plugin's definitions, or `None` to leave them unchanged.
    pub(crate) definitions: Option<Arc<Definitions>>,
    /// The versions that a rollback can go to, newest first.
    pub(crate) previous: Vec<Digest>,
    pub(crate) facts: Vec<(String, String)>,
    /// Whether this update only reports that a new version is being loaded and tested. The active
    /// version is unchanged.
    pub(crate) is_interim: bool,
    /// The record of the rollback or rollout that keeps an older version running, to be saved in
    /// the store. [`Catalog::with_record`] sets this field.
    pub(crate) pin: Option<Pin>,
}

/// The key of the status detail that shows that a rollback has pinned the plugin's version.
pub(crate) const PINNED: &str = oncue_manager::contract::plugin::PINNED;

/// A request to load and smoke-test one version of a plugin.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CheckJob {
    pub(crate) plugin: PluginName,
    pub(crate) key: Key,
    /// The component's file name, for error messages.
    pub(crate) file: String,
    /// The process attributes, which set the limits and the requested style.
    pub(crate) attributes: ProcessAttributes,
}

/// The reason why a version could not be loaded and smoke-tested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckError {
    /// The file is at fault, so a retry would fail too. The message names the file.
    Refused(Refusal),
    /// The host could not complete the check, and a retry may succeed.
    Host(Refusal),
}

impl CheckError {
    /// Creates a [`Self::Host`] error from a message that has no code.
    pub(crate) fn host(message: String) -> Self {
        Self::Host(message.into())
    }
}

/// An effect that the catalog asks its caller to perform. Actions must be performed in order.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// Load and smoke-test a version, then call [`Catalog::checked`].
    Check(Box<CheckJob>),
    /// Send the update to the manager, then call [`Catalog::published`].
    Publish(Box<Update>),
    /// Write the plugin's version history to disk.
    Remember(PluginName, Record),
    /// Delete the plugin's version history.
    Forget(PluginName),
    /// Reply to a rollback request with the digest of the version that is now active, or with an
    /// error.
    Answer(RollbackId, Result<Digest, (Code, Refusal)>),
    /// Log a warning for the operator.
    Warn(String),
}

/// Returns the error message for two plugins that claim one queue. The order of `one` and `other`
/// does not matter.
pub(crate) fn both_claim(one: &str, other: &str, queue: &QueueName) -> Refusal {
    let (first, second) = if one < other {
        (one, other)
    } else {
        (other, one)
    };
    let text = format!(
        "\"{first}\" and \"{second}\" both claim queue \"{queue}\"; remove one of the plugins, or \
         name another queue in its manifest"
    );
    Refusal::new(Code::QueueClaimed, text)
}

/// The state of all plugins, and the logic that decides which version of each plugin is active.
#[derive(Debug)]
pub(crate) struct Catalog {
    capacity: Capacity,
    files: BTreeMap<String, FileState>,
    unsettled: BTreeSet<String>,
    entries: BTreeMap<PluginName, PluginEntry>,
    /// The stored histories of plugins whose files have not been seen since start-up.
    records: BTreeMap<PluginName, Record>,
    /// The rollbacks and rollouts that were read from the store at start-up. Each waits here until
    /// its plugin's file has been read.
    stored_pins: BTreeMap<PluginName, Pin>,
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
            misnamed: BTreeSet::new(),
        }
    }

    /// Records the contents of a completely written file, or its removal if `state` is `None`.
    pub(crate) fn settled(&mut self, file: &str, state: Option<FileState>) {
        match state {
            Some(state) => self.files.insert(file.to_owned(), state),
            None => self.files.remove(file),
        };
    }

    /// Sets the files that are still being written. Their plugins stay unchanged in the meantime.
    pub(crate) fn set_unsettled(&mut self, files: BTreeSet<String>) {
        self.unsettled = files;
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

    /// Returns whether the result of checking this version is still needed.
    pub(crate) fn awaits(&self, plugin: &PluginName, key: &Key) -> bool {
        let entry = self.entries.get(plugin);
        entry.is_some_and(|entry| matches!(entry.checks.get(key), Some(VersionCheck::Asked { .. })))
    }

    /// Returns the plugins whose files are still being written or compiled.
    pub(crate) fn loading(&self) -> Loading {
        let stems = self.unsettled.iter().filter_map(|file| classify(file));
        let written = stems.filter_map(|(stem, _)| PluginName::new(stem).ok());
        let mut loading: Loading = written.map(|name| (name, LoadStage::Writing)).collect();
        for (plugin, entry) in &self.entries {
            let file = entry.wanted.as_ref().map(|wanted| wanted.file.as_str());
            let is_asked = |check: &VersionCheck| matches!(check, VersionCheck::Asked { .. });
            if self.is_unsettled(plugin, file) {
                loading.insert(plugin.clone(), LoadStage::Writing);
            } else if entry.waiting.is_none() && entry.checks.values().any(is_asked) {
                // A rollback's check is left out, so that a second rollback is refused instead of
                // waiting.
                loading.insert(plugin.clone(), LoadStage::Compiling);
            }
        }
        loading
    }

    /// Returns the files that are ignored because their names are not valid plugin names.
    pub(crate) fn ignored(&self) -> Vec<IgnoredFile> {
        let ignored = self.misnamed.iter().filter_map(|file| {
            let error = PluginName::new(classify(file)?.0).err()?;
            Some(IgnoredFile {
                file: file.clone(),
                reason: format!("rename it: its name {} [{}]", error.fact(), error.code()),
            })
        });
        ignored.take(MAX_IGNORED).collect()
    }

    /// Records the manager's response to an update, and returns the resulting actions.
    pub(crate) fn published(&mut self, update: Update, answer: Result<(), Refusal>) -> Vec<Action> {
        let plugin = update.plugin.clone();
        let Some(entry) = self.entries.get_mut(&plugin) else {
            return Vec::new();
        };
        let mut actions = Vec::new();
        match answer {
            _ if update.state == ServingState::Removed => {
                // The files are gone even if the manager refused the update.
                self.entries.remove(&plugin);
                self.stored_pins.remove(&plugin);
                actions.push(Action::Forget(plugin));
                actions.extend(answer.err().map(|why| Action::Warn(why.to_string())));
            }
            Ok(()) => {
                let before = entry.record.clone();
                actions.extend(entry.skipped_rollout(&update));
                entry.accepted(update);
                actions.extend(entry.answer_waiting());
                if entry.record != before {
                    actions.push(Action::Remember(plugin, entry.record.clone()));
                }
            }
            Err(reason) => actions.extend(entry.denied(&plugin, update, reason)),
        }
        actions
    }

    /// Schedules a retry of the updates that the manager refused, and of the version checks that
    /// failed because of a host problem.
    pub(crate) fn retry(&mut self) {
        self.entries.values_mut().for_each(PluginEntry::retry);
    }

    /// Returns the next actions needed to bring all plugins to their desired state. The list is
    /// empty if nothing needs to change.
    pub(crate) fn decide(&mut self) -> Vec<Action> {
        let mut actions = self.refresh();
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
            let conflict = |queues: &BTreeSet<QueueName>| self.conflict(plugin, queues);
            let target = entry.target(plugin, &self.capacity, conflict);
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
                    self.entries.remove(plugin);
                }
                _ => entry.prune(plugin),
            }
        }
        actions
    }

    /// Records the removal of the plugins whose files were deleted while the host was down. Their
    /// histories and rollbacks are kept, because the same files may come back. Call this only after
    /// [`Self::decide`] has seen a complete listing of the plugins directory.
    pub(crate) fn mark_absent_as_removed(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (plugin, record) in &mut self.records {
            if self.unsettled.is_empty() && !record.removed {
                record.removed = true;
                actions.push(Action::Warn(format!(
                    "plugin \"{plugin}\" is no longer in the plugins directory, so it counts as \
                     removed and its earlier versions will not serve as a fallback; if you did \
                     not remove it, check the setting \"plugins-dir\" and restore its files"
                )));
                actions.push(Action::Remember(plugin.clone(), record.clone()));
            }
        }
        actions
    }

    /// Records the removal of the plugins that were uninstalled from a shared store while no owner
    /// saw it. `with_removals` names the plugins of which the store lists a removed file. Call this
    /// after [`Self::decide`], which takes the histories of the plugins that still have files.
    pub(crate) fn mark_uninstalled(&mut self, with_removals: &BTreeSet<String>) -> Vec<Action> {
        let mut actions = Vec::new();
        for (plugin, record) in &mut self.records {
            if !record.removed && with_removals.contains(plugin.as_str()) {
                record.removed = true;
                actions.push(Action::Remember(plugin.clone(), record.clone()));
            }
        }
        actions
    }

    /// Updates each plugin's desired state from the current files.
    fn refresh(&mut self) -> Vec<Action> {
        let derived = candidate::derive(&self.files, &self.unsettled);
        let mut actions = Vec::new();
        for (file, reason) in &derived.misnamed {
            if self.misnamed.insert(file.clone()) {
                actions.push(Action::Warn(format!("\"{file}\" is ignored: {reason}")));
            }
        }
        self.misnamed
            .retain(|file| derived.misnamed.contains_key(file));
        for (plugin, candidate) in &derived.candidates {
            if self.is_unsettled(plugin, Some(&candidate.file)) {
                continue;
            }
            let records = &mut self.records;
            let entry = self
                .entries
                .entry(plugin.clone())
                .or_insert_with(|| PluginEntry::new(plugin, records.remove(plugin)));
            if entry.wanted.as_ref() != Some(candidate) {
                entry.wanted = Some(candidate.clone());
            }
        }
        for plugin in &derived.arriving {
            let records = &mut self.records;
            self.entries
                .entry(plugin.clone())
                .or_insert_with(|| PluginEntry::new(plugin, records.remove(plugin)));
        }
        let gone: Vec<PluginName> = self.entries.keys().cloned().collect();
        for plugin in gone {
            let file = self
                .entries
                .get(&plugin)
                .and_then(|entry| entry.wanted.as_ref());
            let file = file.map(|wanted| wanted.file.clone());
            let is_there = derived.candidates.contains_key(&plugin);
            if !is_there
                && !self.is_unsettled(&plugin, file.as_deref())
                && let Some(entry) = self.entries.get_mut(&plugin)
            {
                entry.wanted = None;
            }
        }
        actions
    }

    fn is_unsettled(&self, plugin: &PluginName, component: Option<&str>) -> bool {
        self.unsettled.contains(&format!("{plugin}.toml"))
            || self.unsettled.contains(&format!("{plugin}.wasm"))
            || component.is_some_and(|file| self.unsettled.contains(file))
    }

    /// Returns whether the plugin has no version yet and its files are still being written.
    fn is_arriving(&self, plugin: &PluginName, entry: &PluginEntry) -> bool {
        let is_new = match entry.published.as_ref().map(|published| &published.state) {
            None | Some(ServingState::Missing | ServingState::Compiling) => entry.good.is_none(),
            Some(_) => false,
        };
        let wanted = entry.wanted.as_ref();
        is_new
            && wanted.is_none_or(|wanted| wanted.component == Component::Absent)
            && match wanted {
                Some(wanted) => self.unsettled.contains(&wanted.file),
                None => self.is_unsettled(plugin, None),
            }
    }

    /// Returns an error message if another plugin serves or claims one of `queues`.
    fn conflict(&self, plugin: &PluginName, queues: &BTreeSet<QueueName>) -> Option<Refusal> {
        let own = self.entries.get(plugin)?;
        let file = own
            .wanted
            .as_ref()
            .map(|wanted| wanted.source_name.as_str())
            .unwrap_or_default();
        let others = || self.entries.iter().filter(|(name, _)| *name != plugin);
        for queue in queues.difference(&own.bound) {
            if let Some((name, other)) = others().find(|(_, other)| other.bound.contains(queue)) {
                let holder = match &other.wanted {
                    Some(wanted) => wanted.source_name.clone(),
                    None => name.to_string(),
                };
                let text = format!(
                    "\"{file}\" claims queue \"{queue}\", which \"{holder}\" already serves; \
                     remove one of the plugins, or name another queue in its manifest"
                );
                return Some(Refusal::new(Code::QueueClaimed, text));
            }
            let rival = others().find_map(|(name, other)| {
                let wanted = other.effective(name)?;
                let claims = wanted.queues().contains(queue);
                claims.then(|| wanted.source_name.clone())
            });
            if let Some(rival) = rival {
                return Some(both_claim(file, &rival, queue));
            }
        }
        None
    }

    /// Returns the digests of all components that must stay in the archive.
    pub(crate) fn components(&self) -> BTreeSet<Digest> {
        let entries = self
            .entries
            .values()
            .flat_map(PluginEntry::components)
            .cloned();
        let records = self.records.values().flat_map(|record| {
            let versions = record.versions.iter().map(|version| &version.component);
            versions
                .chain(record.pin.iter().map(|pin| &pin.component))
                .cloned()
        });
        // Include files whose plugin is waiting for another file.
        let files = self.files.values().filter_map(|state| match state {
            FileState::Component(digest, _) => Some(digest.clone()),
            FileState::Manifest(_) | FileState::Unreadable(_) => None,
        });
        // If a record is damaged, only the store still names the pinned version.
        let pinned = self.stored_pins.values().map(|pin| pin.component.clone());
        entries.chain(records).chain(files).chain(pinned).collect()
    }

    /// Returns the digests of the components that must stay loaded in the sandbox.
    pub(crate) fn loaded(&self) -> BTreeSet<Digest> {
        let checks = self.entries.values().flat_map(|entry| entry.checks.iter());
        let loaded = checks.filter(|(_, check)| {
            matches!(check, VersionCheck::Asked { .. } | VersionCheck::Passed(_))
        });
        let serving = self
            .entries
            .values()
            .filter_map(|entry| entry.good.as_ref());
        let serving = serving.map(|good| good.version.component.clone());
        loaded
            .map(|(key, _)| key.component.clone())
            .chain(serving)
            .collect()
    }

    /// Removes one item from the archive of old plugin versions to free disk space. Returns `None`
    /// if nothing can be removed.
    ///
    /// The first choice is the oldest version of the plugin that has the most versions. The second
    /// is the whole history of a plugin whose files have not been seen since start-up.
    pub(crate) fn evict_oldest(&mut self) -> Option<Action> {
        let entries = self
            .entries
            .iter_mut()
            .filter(|(_, entry)| entry.can_evict());
        if let Some((plugin, entry)) = entries.max_by_key(|(_, it)| it.record.versions.len()) {
            entry.record.versions.pop();
            return Some(Action::Remember(plugin.clone(), entry.record.clone()));
        }
        let (plugin, _) = self.records.pop_first()?;
        Some(Action::Forget(plugin))
    }
}
