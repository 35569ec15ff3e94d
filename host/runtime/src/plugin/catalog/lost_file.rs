//! Refuses a component that starts again without the manifest file that it ran with.
//!
//! This covers the two cases in which the plugin was removed, so that the manager has no process
//! definition to compare with:
//!
//! - The manifest named a component file, which now counts as a plugin of its own. That plugin
//!   would take over the queues with empty state. So would the files of earlier versions. A backup
//!   does not list those, so every plugin without a manifest file is refused.
//! - The same component is installed again, and its embedded manifest differs from the file.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::code::Code;
use oncue_core::names::{PluginName, QueueName};

use super::super::archive::ArchivedVersion;
use super::super::digest::Digest;
use super::super::refusal::Refusal;
use super::candidate::Candidate;
use super::entry::PluginEntry;
use super::lost_output::lacks_manifest;
use super::{Action, Catalog};

/// The plugin that serves each queue according to the store, and its component's file name.
pub(crate) type StoredFiles = BTreeMap<QueueName, (PluginName, String)>;

/// Returns whether `file` is the component file that `plugin` has by default.
fn is_own_file(plugin: &PluginName, file: &str) -> bool {
    file.strip_suffix(".wasm") == Some(plugin.as_str())
}

impl Catalog {
    /// Updates the queues' owners and the records of named component files from `stored`, and
    /// returns the actions that save the records. The store takes precedence, because a record may
    /// be missing after a restore, or out of date after a failover.
    ///
    /// Call this after [`Self::adopt_outputs`], and before passing any plugin file to the catalog.
    pub(crate) fn adopt_files(&mut self, stored: StoredFiles) -> Vec<Action> {
        let before = self.records.clone();
        for (plugin, record) in &mut self.records {
            let is_kept =
                |queue: &QueueName| stored.get(queue).is_none_or(|(owner, _)| owner == plugin);
            record.named_files.retain(|queue, _| is_kept(queue));
            record.served.retain(is_kept);
        }
        for (queue, (plugin, file)) in stored {
            self.owners.insert(queue.clone(), plugin.clone());
            if !is_own_file(&plugin, &file) {
                let record = self.records.entry(plugin).or_default();
                record.named_files.insert(queue, file);
            }
        }
        let records = self.records.iter();
        let changed = records.filter(|(plugin, record)| before.get(*plugin) != Some(*record));
        changed
            .map(|(plugin, record)| Action::Remember(plugin.clone(), record.clone()))
            .collect()
    }

    /// Returns an error if `plugin` has no manifest file, and one of `queues` was last served by
    /// another plugin whose manifest named a component file.
    pub(super) fn named_file_conflict(
        &self,
        plugin: &PluginName,
        queues: &BTreeSet<QueueName>,
    ) -> Option<Refusal> {
        let wanted = self.entries.get(plugin)?.wanted.as_ref()?;
        if wanted.manifest_text.is_some() && !lacks_manifest(wanted) {
            return None;
        }
        let file = &wanted.file;
        let present = self.entries.iter().map(|(name, it)| (name, &it.record));
        let (owner, queue) = present.chain(&self.records).find_map(|(owner, record)| {
            let is_named = |queue: &&QueueName| record.named_files.contains_key(*queue);
            let queue = queues.iter().find(is_named)?;
            (owner != plugin).then_some((owner, queue))
        })?;
        let text = format!(
            "\"{file}\" may be a version of plugin \"{owner}\", and would take over its queue \
             \"{queue}\" as plugin \"{plugin}\", without its state and settings. Restore \
             \"{owner}.toml\", or delete \"{file}\". To start the new plugin on purpose, write \
             \"{plugin}.toml\" with all the settings that the handler needs"
        );
        Some(Refusal::new(Code::PluginRefused, text))
    }
}

impl PluginEntry {
    /// Returns a map from each of the plugin's queues to the component file that its manifest
    /// names. If that file has the plugin's own name, the queues keep their earlier entries,
    /// because the earlier files may still be in the directory.
    pub(super) fn named_files(&self, plugin: &PluginName) -> BTreeMap<QueueName, String> {
        let file = self.wanted.as_ref().map(|wanted| &wanted.file);
        let Some(file) = file.filter(|file| !is_own_file(plugin, file)) else {
            let mut earlier = self.record.named_files.clone();
            earlier.retain(|queue, _| self.bound.contains(queue));
            return earlier;
        };
        let served = self.bound.iter();
        served.map(|queue| (queue.clone(), file.clone())).collect()
    }

    /// Returns the component that the plugin last ran, if a manifest file with other settings
    /// overrode its embedded manifest.
    pub(super) fn overridden_component(&self, plugin: &PluginName) -> Option<Digest> {
        let Some(last) = self.record.versions.first() else {
            return self.record.overridden.clone();
        };
        let alone = ArchivedVersion {
            manifest: None,
            ..last.clone()
        };
        let definitions = |version| Candidate::kept(plugin, version).definitions;
        let differs = last.embedded.is_some() && definitions(last) != definitions(&alone);
        differs.then(|| last.component.clone())
    }

    /// Returns an error if `wanted` reinstalls that component without a manifest file.
    pub(super) fn lost_override(&self, plugin: &PluginName, wanted: &Candidate) -> Option<Refusal> {
        let overridden = self.record.overridden.as_ref()?;
        if !wanted.is_packed() || wanted.digest() != Some(overridden) {
            return None;
        }
        let text = format!(
            "\"{file}\" last ran with \"{plugin}.toml\", which is missing, and its embedded \
             manifest has other settings. Restore \"{plugin}.toml\". To use the embedded manifest \
             instead, first write that file with the same settings",
            file = wanted.file
        );
        Some(Refusal::new(Code::PluginRefused, text))
    }
}
