//! A start while a plugin's file is being written: the version that served before the start serves
//! until the file is whole, as it would have without the start.

use oncue_core::names::PluginName;

use super::super::kept::Record;
use super::{Candidate, Catalog, Component, PluginEntry};

impl Catalog {
    /// A restless file will not settle soon. Its plugins that were not read since the start are
    /// taken as they are remembered.
    pub(crate) fn stalled(&mut self, file: &str) {
        let unread = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.wanted.is_none());
        let records = unread.map(|(plugin, entry)| (plugin, &entry.record));
        let remembered: Vec<_> = records
            .chain(&self.records)
            .filter_map(|(plugin, record)| {
                Some((plugin.clone(), self.remembered(plugin, record, file)?))
            })
            .collect();
        for (plugin, candidate) in remembered {
            let record = self.records.remove(&plugin);
            let entry = self.entries.entry(plugin);
            let entry = entry.or_insert_with_key(|plugin| PluginEntry::new(plugin, record));
            entry.wanted = Some(candidate);
        }
    }

    /// What the plugin's files held before the start, if `file` is one of them.
    fn remembered(&self, plugin: &PluginName, record: &Record, file: &str) -> Option<Candidate> {
        let version = record.versions.first()?;
        let manifest = format!("{plugin}.toml");
        let is_named = file == version.file && self.files.contains_key(&manifest);
        if !(is_named || file == manifest || file == format!("{plugin}.wasm")) {
            return None;
        }
        let mut candidate = Candidate::kept(plugin, version);
        // Any other content would end the rollback.
        if let Some(pin) = &record.pin {
            candidate.component = Component::There(pin.instead_of.clone());
        }
        Some(candidate)
    }
}
