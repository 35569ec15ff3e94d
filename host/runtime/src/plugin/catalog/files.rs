//! Tracks the plugin files, and derives each plugin's desired state from them.

use std::collections::BTreeSet;

use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::{IgnoredFile, LoadStage, Loading};

use super::super::bounds::MAX_IGNORED;
use super::super::scan::classify;
use super::candidate::{self, Component, FileState};
use super::entry::{PluginEntry, VersionCheck};
use super::{Action, Catalog, ServingState};

impl Catalog {
    /// Records the contents of a file in the plugins directory once it has been completely written.
    /// A `state` of `None` means that the file was deleted.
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

    /// Recomputes each plugin's component and settings from the files read so far. Returns actions
    /// that log warnings, for example about an invalid file name.
    pub(super) fn refresh(&mut self) -> Vec<Action> {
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
                if let Ok(definitions) = &candidate.definitions {
                    let warn = |text| Action::Warn(format!("plugin \"{plugin}\": {text}"));
                    actions.extend(definitions.load_warnings().into_iter().map(warn));
                }
                let text = candidate.manifest_text.as_deref();
                if text.is_some_and(|text| text.trim().is_empty()) {
                    let hint = match candidate.embedded_text {
                        Some(_) => "To use the embedded manifest, copy its settings into the file",
                        None => {
                            "If it is empty on purpose, add a comment line to silence this warning"
                        }
                    };
                    actions.push(Action::Warn(format!(
                        "manifest \"{plugin}.toml\" is empty, so the plugin gets no attributes or \
                         grants from it or from any embedded manifest. Restore the file's \
                         contents. {hint}"
                    )));
                }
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

    pub(super) fn is_unsettled(&self, plugin: &PluginName, component: Option<&str>) -> bool {
        self.unsettled.contains(&format!("{plugin}.toml"))
            || self.unsettled.contains(&format!("{plugin}.wasm"))
            || component.is_some_and(|file| self.unsettled.contains(file))
    }

    /// Returns whether the plugin has no version yet and its files are still being written.
    pub(super) fn is_arriving(&self, plugin: &PluginName, entry: &PluginEntry) -> bool {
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
}
