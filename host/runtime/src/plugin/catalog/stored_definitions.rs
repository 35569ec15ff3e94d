//! Protects the queue and process definitions in the store from a file that does not serve.
//!
//! Schedules and expiry take effect even if no handler runs, so applying the wrong manifest for a
//! moment can lose messages. A plugin that is new to the store has nothing to lose, and gets its
//! queues before its component has loaded.

use std::collections::BTreeSet;

use oncue_core::names::PluginName;

use super::entry::PluginEntry;
use super::{Catalog, ServingState};

impl Catalog {
    /// Sets the plugin names for which the store has definitions at start-up.
    ///
    /// Call this before passing any plugin file to the catalog.
    pub(crate) fn set_defined(&mut self, plugins: BTreeSet<PluginName>) {
        self.inherited.clone_from(&plugins);
        self.defined = plugins;
    }
}

impl PluginEntry {
    /// Returns whether an update with `state` must leave the stored definitions unchanged.
    pub(super) fn keeps_stored(&self, plugin: &PluginName, state: &ServingState) -> bool {
        if self.lacks_pinned_manifest() {
            return true;
        }
        if !self.is_defined || state.serving().is_some() {
            return false;
        }
        match state {
            ServingState::Quarantined { .. } => true,
            // Without a component, even a blank manifest file must give up the plugin's queues.
            ServingState::Missing if self.has_manifest_file() => false,
            _ => !self.has_reliable_manifest(plugin),
        }
    }

    fn has_manifest_file(&self) -> bool {
        (self.wanted.as_ref()).is_some_and(|wanted| wanted.manifest_text.is_some())
    }

    /// Returns whether the effective manifest can apply before the component has loaded.
    ///
    /// That is true of the manifest that served last, and of a manifest file if no earlier version
    /// is known. Any other manifest would be replaced again if the load fails.
    fn has_reliable_manifest(&self, plugin: &PluginName) -> bool {
        let wanted = self.wanted.as_ref();
        let text = wanted.and_then(|wanted| wanted.manifest_text.as_deref());
        let pin = self.record.pin.as_ref();
        let mut versions = self.record.versions.iter();
        let last = versions.find(|kept| pin.is_none_or(|pin| pin.component == kept.component));
        if text.is_some_and(|text| !text.trim().is_empty()) {
            return last.is_none_or(|last| last.manifest.as_deref() == text);
        }
        last.zip(self.key(plugin)).is_some_and(|(last, key)| {
            last.component == key.component && last.manifest.as_deref() == text
        })
    }
}
