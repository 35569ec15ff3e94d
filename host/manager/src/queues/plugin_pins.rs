//! Saves each plugin's rollback or rollout record (its pin) in the store, so that every backup
//! includes it. The records of removed plugins are saved in the same way.
//!
//! The plugins directory owns these records and their format. The manager only stores them.

use std::collections::BTreeMap;

use bytes::Bytes;
use oncue_core::names::PluginName;
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;
use parking_lot::Mutex;

pub(super) const PIN_PREFIX: &str = "plugin-pin/";
pub(super) const REMOVED_PREFIX: &str = "plugin-removed/";

#[derive(Default)]
struct Pins {
    stored: BTreeMap<PluginName, Bytes>,
    /// The rollback and rollout records that changed but are not durable yet, by plugin. `None`
    /// deletes the record.
    unsaved: BTreeMap<PluginName, Option<Bytes>>,
}

/// At most one stored record per plugin, and the prefix of those records' names.
pub(crate) struct PluginRows(Mutex<Pins>, &'static str);

impl PluginRows {
    pub(super) fn new(prefix: &'static str) -> Self {
        Self(Mutex::default(), prefix)
    }

    pub(crate) fn recover(&self, recovered: &Recovered) {
        let rows = recovered.records.iter().filter_map(|(kind, name, pin)| {
            let plugin = name.strip_prefix(self.1);
            let plugin = plugin.filter(|_| *kind == RecordKind::Host)?;
            Some((PluginName::new(plugin).ok()?, pin.clone()))
        });
        self.0.lock().stored = rows.collect();
    }

    pub(crate) fn stored(&self) -> BTreeMap<PluginName, Bytes> {
        self.0.lock().stored.clone()
    }

    pub(crate) fn contains(&self, plugin: &str) -> bool {
        let pins = self.0.lock();
        pins.stored.keys().any(|it| it.as_str() == plugin)
    }

    pub(crate) fn set(&self, plugin: &PluginName, pin: Option<Bytes>) {
        let mut pins = self.0.lock();
        if pins.stored.get(plugin) != pin.as_ref() || pins.unsaved.contains_key(plugin) {
            pins.unsaved.insert(plugin.clone(), pin);
        }
    }

    /// Replaces all records with `rows`. Returns whether this adds or alters a pending change.
    pub(crate) fn replace(&self, rows: &BTreeMap<PluginName, Bytes>) -> bool {
        let (stored, before) = (self.stored(), self.0.lock().unsaved.clone());
        for plugin in stored.keys().chain(before.keys()).chain(rows.keys()) {
            self.set(plugin, rows.get(plugin).cloned());
        }
        self.0.lock().unsaved != before
    }

    pub(crate) fn touch(&self, plugin: &PluginName) {
        let mut pins = self.0.lock();
        let stored = pins.stored.get(plugin).cloned();
        pins.unsaved.entry(plugin.clone()).or_insert(stored);
    }

    /// Returns the store writes that save the changes to plugins' rollback and rollout state since
    /// the last save.
    pub(crate) fn unsaved(&self) -> Vec<RecordChange> {
        let pins = self.0.lock();
        let rows = pins.unsaved.iter().map(|(plugin, pin)| RecordChange {
            kind: RecordKind::Host,
            name: format!("{}{plugin}", self.1),
            value: pin.clone(),
        });
        rows.collect()
    }

    /// Marks all pending changes as saved. Call this after committing the writes from
    /// [`Self::unsaved`].
    pub(crate) fn mark_saved(&self) {
        // No change can have been added since `unsaved`, because the plugin loader is the only
        // writer.
        let mut pins = self.0.lock();
        for (plugin, pin) in std::mem::take(&mut pins.unsaved) {
            match pin {
                Some(pin) => pins.stored.insert(plugin, pin),
                None => pins.stored.remove(&plugin),
            };
        }
    }
}
