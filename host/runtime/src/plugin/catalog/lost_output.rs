//! Refuses a version whose output would be discarded because the plugin's manifest is gone.
//!
//! Without an `output` queue, a handler still consumes its messages, but its results only reach the
//! log. A manifest that is edited to drop `output` is a decision, and is accepted. A manifest that
//! disappears or becomes blank may be an accident.
//!
//! The same accident can remove the plugin altogether, or load its component under another name.
//! Each plugin's record therefore keeps its output queue until another version or plugin has served
//! its queues. If a host has no record of a plugin, it takes the output queue from the store.
//!
//! The manager protects everything else that a manifest defines from the same accident, because it
//! has the stored definitions. This module only tells it whether the manifest is lost.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::definition::Style;
use oncue_core::names::{PluginName, QueueName};

use super::super::archive::Record;
use super::super::bounds::MAX_REMOVED_OUTPUTS;
use super::super::manifest::Definitions;
use super::super::refusal::Refusal;
use super::candidate::{Candidate, attributes, queues};
use super::entry::{PluginEntry, VersionCheck};
use super::{Action, Catalog, ServingState};

/// The output queues of all plugins, as a map from plugin name to input queue to output queue.
pub(crate) type StoredOutputs = BTreeMap<PluginName, BTreeMap<QueueName, QueueName>>;

/// A plugin's last known output queue. It is used to reject a deployment that lacks a manifest and
/// would therefore discard its output.
#[derive(Clone, Copy)]
pub(super) struct LastOutput<'a> {
    /// The plugin whose manifest configured `queue` as its output queue.
    plugin: &'a PluginName,
    queue: &'a QueueName,
}

/// Returns whether the host puts this kind of handler's result on the queue named by the `output`
/// attribute.
fn has_output(style: Style) -> bool {
    matches!(style, Style::Command | Style::WasiHttp)
}

/// Returns whether the plugin has no manifest at all, or a manifest file with only white space.
pub(super) fn lacks_manifest(wanted: &Candidate) -> bool {
    let is_blank = |text: &str| text.trim_start_matches('\u{feff}').trim().is_empty();
    wanted.manifest.is_none() || wanted.manifest_text.as_deref().is_some_and(is_blank)
}

/// Returns whether a plugin's saved record has no versions and no rollback or rollout. The only
/// useful data left in such a record is the name of the plugin's output queue.
fn has_no_history(record: &Record) -> bool {
    record.versions.is_empty() && record.pin.is_none()
}

/// Returns whether a plugin's saved record mentions no queue that the plugin was the last to serve.
pub(super) fn has_no_queues(record: &Record) -> bool {
    record.outputs.is_empty() && record.named_files.is_empty() && record.served.is_empty()
}

/// Returns a map from each of the handler's input queues to the handler's output queue. The map is
/// empty if the handler has no output queue.
pub(super) fn outputs(definitions: &Definitions, style: Style) -> BTreeMap<QueueName, QueueName> {
    let Some(output) = attributes(definitions).output.filter(|_| has_output(style)) else {
        return BTreeMap::new();
    };
    let served = queues(definitions).into_iter();
    served.map(|queue| (queue, output.clone())).collect()
}

impl Catalog {
    /// Records the names of the plugins' output queues from `stored`, and returns the actions that
    /// save them. Plugins that already have a local record are skipped.
    ///
    /// This is needed after a backup is restored into a new data directory. Call it before passing
    /// any plugin file to the catalog.
    pub(crate) fn adopt_outputs(&mut self, stored: StoredOutputs) -> Vec<Action> {
        let mut actions = Vec::new();
        for (plugin, outputs) in stored {
            if let Entry::Vacant(vacant) = self.records.entry(plugin.clone()) {
                let record = vacant.insert(Record {
                    outputs,
                    ..Record::default()
                });
                actions.push(Action::Remember(plugin, record.clone()));
            }
        }
        actions
    }

    /// Returns the last known output queue of a plugin that has no manifest. Returns `None` if
    /// `plugin` has a manifest or no such queue is known.
    pub(super) fn last_output(&self, plugin: &PluginName) -> Option<LastOutput<'_>> {
        // If the plugin has no output queue on record, use that of an earlier plugin that consumed
        // from the same input queue.
        let (plugin, entry) = self.entries.get_key_value(plugin)?;
        let wanted = entry.effective(plugin)?;
        if !lacks_manifest(&wanted) {
            return None;
        }
        if let Some(queue) = entry.record.outputs.values().next() {
            return Some(LastOutput { plugin, queue });
        }
        // Without a manifest, a plugin serves only the queue of its own name.
        let served = QueueName::from(plugin);
        let present = self.entries.iter().map(|(name, it)| (name, &it.record));
        present.chain(&self.records).find_map(|(plugin, record)| {
            let queue = record.outputs.get(&served)?;
            Some(LastOutput { plugin, queue })
        })
    }

    /// Forgets the output queues and component files that other plugins used for the input queues
    /// of `plugin`, now that `plugin` has taken those over. Returns the actions that save this.
    pub(super) fn supersede_outputs(&mut self, plugin: &PluginName) -> Vec<Action> {
        let Some(served) = self.entries.get(plugin).map(|entry| entry.bound.clone()) else {
            return Vec::new();
        };
        let count = |it: &Record| it.outputs.len() + it.named_files.len() + it.served.len();
        let supersede = |record: &mut Record| {
            let before = count(record);
            record.outputs.retain(|queue, _| !served.contains(queue));
            (record.named_files).retain(|queue, _| !served.contains(queue));
            record.served.retain(|queue| !served.contains(queue));
            count(record) < before
        };
        let mut actions = Vec::new();
        for (name, entry) in &mut self.entries {
            if name != plugin && supersede(&mut entry.record) {
                actions.push(Action::Remember(name.clone(), entry.record.clone()));
            }
        }
        self.records.retain(|name, record| {
            if !supersede(record) {
                return true;
            }
            if has_no_queues(record) && !record.had_manifest_file && has_no_history(record) {
                actions.push(Action::Forget(name.clone()));
                return false;
            }
            actions.push(Action::Remember(name.clone(), record.clone()));
            true
        });
        actions
    }

    /// Enforces `MAX_REMOVED_OUTPUTS`, the limit on saved records of removed plugins. If the limit
    /// is reached, drops one record and returns the action that deletes it from disk.
    pub(super) fn forget_excess_outputs(&mut self) -> Option<Action> {
        let mut removed = Vec::from_iter(self.records.iter().filter(|(_, it)| has_no_history(it)));
        // Drop a record that protects nothing before any other.
        removed.sort_by_key(|(_, it)| {
            let has_files = it.had_manifest_file || !it.named_files.is_empty();
            it.outputs.is_empty() && it.retired.is_empty() && !has_files
        });
        let plugin = removed.get(MAX_REMOVED_OUTPUTS - 1..)?.last()?.0.clone();
        self.records.remove(&plugin);
        Some(Action::Forget(plugin))
    }
}

impl PluginEntry {
    /// Returns whether the manifest of `wanted` is missing or blank. A deleted manifest file also
    /// counts as lost, even if the component embeds a manifest.
    fn has_lost_manifest(&self, wanted: &Candidate) -> bool {
        lacks_manifest(wanted) || (self.had_manifest_file() && wanted.manifest_text.is_none())
    }

    /// Returns whether the plugin's stored definitions may have come from a manifest file.
    pub(super) fn had_manifest_file(&self) -> bool {
        // Without a history, as after a restore, their source is unknown. An uninstalled plugin's
        // process may remain in the store too, but only with the operator's settings.
        let is_unknown = self.is_inherited && !self.record.uninstalled;
        let may_have = is_unknown || self.record.had_manifest_file;
        let last = self.record.versions.first();
        last.map_or(may_have, |last| last.manifest.is_some())
    }

    /// Records in `definitions` whether the plugin's manifest is lost, and returns them.
    pub(super) fn mark_if_lost(&self, mut definitions: Arc<Definitions>) -> Arc<Definitions> {
        // The plugin's files decide, because a rollback to a version without a manifest is
        // deliberate.
        let is_lost = (self.wanted.as_ref()).is_some_and(|it| self.has_lost_manifest(it));
        if definitions.routing.manifest_is_lost != is_lost {
            Arc::make_mut(&mut definitions).routing.manifest_is_lost = is_lost;
        }
        definitions
    }

    /// Returns the manager's reason if it has refused the plugin's files while the manifest is
    /// lost. Promoting those files would replace the manifest in the version history.
    pub(super) fn lost_manifest_refusal(&self) -> Option<Refusal> {
        let ServingState::Quarantined { reason, .. } = &self.published.as_ref()?.state else {
            return None;
        };
        let is_denied = self.last_denial.as_ref() == Some(reason);
        (is_denied && self.has_lost_manifest(self.wanted.as_ref()?)).then(|| reason.clone())
    }

    /// Returns an error if the new version `wanted` has lost its output queue because its manifest
    /// is missing or blank. Running that version would discard the handler's output.
    ///
    /// If the plugin's previous version had no output queue, the check uses `last_output` (see
    /// [`Catalog::last_output`]).
    pub(super) fn lost_output(
        &self,
        plugin: &PluginName,
        wanted: &Candidate,
        style: Style,
        last_output: Option<LastOutput<'_>>,
    ) -> Option<Refusal> {
        // Only command and HTTP handlers are affected. They write to the queue in the manifest's
        // `output` attribute.
        let kept = attributes(wanted.definitions.as_ref().ok()?).output;
        if kept.is_some() || !has_output(style) {
            return None;
        }
        let previous = self.previous_output(plugin, wanted);
        let own = previous.as_ref().map(|queue| LastOutput { plugin, queue });
        let lost = own.or(last_output)?;
        let contents = match wanted.embedded_text {
            Some(_) => "the embedded manifest's settings and no \"output\"",
            None => "the settings to keep, or with only a comment line if the handler needs none",
        };
        let text = format!(
            "the manifest of \"{file}\" is missing or empty, so output that previously went to \
             queue \"{output}\" would be discarded. Restore \"{owner}.toml\" or the embedded \
             manifest. To discard the output on purpose, write \"{plugin}.toml\" with {contents}",
            file = wanted.file,
            output = lost.queue,
            owner = lost.plugin
        );
        Some(Refusal::new(Code::PluginRefused, text))
    }

    /// Returns the previous version's output queue if the new version, `wanted`, has lost its
    /// manifest. Otherwise returns `None`.
    fn previous_output(&self, plugin: &PluginName, wanted: &Candidate) -> Option<QueueName> {
        let last = self.record.versions.first()?;
        if !self.has_lost_manifest(wanted) {
            return None;
        }
        if let Some(good) = &self.good {
            return attributes(good.definitions.as_ref()?).output;
        }
        let definitions = Candidate::kept(plugin, last).definitions.ok()?;
        attributes(&definitions).output
    }

    /// Returns an error if the version in the plugins directory would discard its output because
    /// its manifest is missing (see [`Self::lost_output`]).
    ///
    /// That version is checked even while an older one is running. Returns `None` until it has
    /// passed its smoke test.
    pub(super) fn lost_output_of_file(&self, plugin: &PluginName) -> Option<Refusal> {
        let VersionCheck::Passed(passed) = self.checks.get(&self.file_key()?)? else {
            return None;
        };
        self.lost_output(plugin, self.wanted.as_ref()?, passed.style, None)
    }
}
