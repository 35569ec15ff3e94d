//! Decides which components stay archived or loaded, and records the removal of plugins that have a
//! stored history but no files.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::names::PluginName;

use super::super::archive::Record;
use super::super::digest::Digest;
use super::entry::{PluginEntry, VersionCheck};
use super::lost_output::has_no_queues;
use super::retired::retired_components;
use super::{Action, Catalog, FileState};

impl Catalog {
    /// Removes a plugin whose files were deleted. Returns an action that saves the state needed for
    /// a later reinstall, if there is any.
    pub(super) fn uninstall(&mut self, plugin: &PluginName) -> Option<Action> {
        self.inherited.remove(plugin);
        // The output queue's name is kept to detect a reinstall without the manifest, which would
        // discard the output. The version history is kept if a rollback or rollout was in effect,
        // so that it resumes if the same files return.
        let entry = self.entries.remove(plugin)?;
        let had_manifest_file = entry.had_manifest_file();
        let overridden = entry.overridden_component(plugin);
        let mut record = entry.record;
        record.overridden = overridden;
        record.had_manifest_file = had_manifest_file;
        record.retired = retired_components(&record);
        if record.pin.is_none() {
            if has_no_queues(&record) && !had_manifest_file {
                return None;
            }
            record.versions.clear();
        } else {
            // After a restore, the pinned version may never have served on this host.
            let owned = self.owners.iter().filter(|(_, owner)| *owner == plugin);
            record.served.extend(owned.map(|(queue, _)| queue.clone()));
        }
        record.removed = true;
        record.uninstalled = true;
        self.records.insert(plugin.clone(), record.clone());
        Some(Action::Remember(plugin.clone(), record))
    }

    /// Marks plugins as removed if their files were deleted while the host was down. Their saved
    /// state is kept in case the files come back.
    ///
    /// Call this only after [`Self::decide`] has processed the whole plugins directory. Until then,
    /// a file that has not been read yet looks deleted.
    pub(crate) fn mark_absent_as_removed(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (plugin, record) in &mut self.records {
            if self.unsettled.is_empty() && !record.removed {
                record.removed = true;
                actions.push(Action::Warn(format!(
                    "plugin \"{plugin}\" is no longer in the plugins directory. The plugin now \
                     counts as removed, so the host will not run its earlier versions. If you did \
                     not remove the plugin, check the setting \"plugins-dir\" and restore the \
                     plugin's files"
                )));
                actions.push(Action::Remember(plugin.clone(), record.clone()));
            }
        }
        actions
    }

    /// Marks plugins as removed if the shared database records the deletion of their files.
    /// `with_removals` names those plugins. This catches deletions that no host was watching for.
    ///
    /// Call [`Self::decide`] first, so that plugins that still have files are skipped.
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

    /// Returns the records of the plugins that have not served since their removal, for saving in
    /// the store. Versions are omitted, because a backup has no components, and so is the pin.
    pub(crate) fn removed_records(&self) -> impl Iterator<Item = (&PluginName, Record)> {
        let present = self.entries.iter().map(|(name, it)| (name, &it.record));
        let all = present.chain(&self.records);
        let removed = all.filter(|(_, it)| it.removed || it.uninstalled);
        removed.map(|(plugin, record)| {
            let mut small = record.clone();
            if let Some(last) = std::mem::take(&mut small.versions).first() {
                small.had_manifest_file = last.manifest.is_some();
            }
            small.retired = retired_components(record);
            small.pin = None;
            (plugin, small)
        })
    }

    /// Adds the store's records of removed plugins, except for plugins that already have a record.
    pub(crate) fn adopt_removed(&mut self, stored: BTreeMap<PluginName, Record>) {
        for (plugin, record) in stored {
            self.records.entry(plugin).or_insert(record);
        }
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

    /// Drops an old plugin version from the version history, and returns the action that frees its
    /// disk space. Returns `None` if every version is still needed.
    pub(crate) fn evict_oldest(&mut self) -> Option<Action> {
        // Prefer the oldest version of the plugin with the most versions. If no installed plugin
        // can spare one, drop the whole history of a removed plugin.
        let entries = self
            .entries
            .iter_mut()
            .filter(|(_, entry)| entry.can_evict());
        if let Some((plugin, entry)) = entries.max_by_key(|(_, it)| it.record.versions.len()) {
            entry.record.versions.pop();
            return Some(Action::Remember(plugin.clone(), entry.record.clone()));
        }
        let mut records = self.records.iter();
        let (plugin, _) = records.find(|(_, it)| !it.versions.is_empty() || it.pin.is_some())?;
        let plugin = plugin.clone();
        self.records.remove(&plugin);
        Some(Action::Forget(plugin))
    }
}
