//! Pins in the store: a second copy of each rollback and rollout, which is part of every backup.
//!
//! The record beside the kept versions is normally as recent as the store's copy. After a restore,
//! or if the record is lost, the copy keeps a version that was rolled back from serving. The
//! components themselves are not in the store.

use std::collections::BTreeMap;

use oncue_core::names::PluginName;
use oncue_core::rollout::Tally;

use super::super::archive::Pin;
use super::super::digest::Digest;
use super::entry::PluginEntry;
use super::{Action, Catalog, attributes};

impl Catalog {
    /// Sets the version pins that were read from the message store at start-up. A pin keeps an
    /// older plugin version running after a rollback or during a gradual rollout.
    ///
    /// Call this before passing any plugin file to the catalog.
    pub(crate) fn set_stored_pins(&mut self, pins: BTreeMap<PluginName, Pin>) {
        self.stored_pins = pins;
    }

    /// Returns the plugin's rollback or rollout state, for saving in the message store.
    ///
    /// The rollout's counters are set to zero in the result, because they change too often to
    /// store.
    pub(super) fn pin_to_store(&self, plugin: &PluginName) -> Option<Pin> {
        let entry = self.entries.get(plugin)?;
        let mut pin = self
            .stored_pins
            .get(plugin)
            .or(entry.record.pin.as_ref())?
            .clone();
        if let Some(rollout) = &mut pin.rollout {
            rollout.tally = Tally::default();
        }
        Some(pin)
    }

    /// Restores the plugin's rollback or rollout state from the message store, if the state on this
    /// host's disk is missing or outdated. Returns the action that updates the disk.
    ///
    /// Does nothing until the plugin's component file has been read.
    pub(super) fn adopt_stored_pin(&mut self, plugin: &PluginName) -> Option<Action> {
        let entry = self.entries.get_mut(plugin)?;
        let file = entry.wanted.as_ref()?.digest()?;
        let stored = self.stored_pins.remove(plugin)?;
        if !entry.lacks(&stored, file) {
            return None;
        }
        entry.record.pin = Some(stored);
        Some(Action::Remember(plugin.clone(), entry.record.clone()))
    }
}

impl PluginEntry {
    /// Returns whether the manifest that should apply is unknown, because it belongs to a pinned
    /// version that is not in the version history, as after a restore. A manifest file applies to
    /// every version, so the manifest is known if there is such a file.
    pub(super) fn lacks_pinned_manifest(&self) -> bool {
        // `self.pin()` would miss a third version, which is not pinned until its check has passed.
        let (Some(pin), Some(wanted)) = (&self.record.pin, &self.wanted) else {
            return false;
        };
        let mut versions = self.record.versions.iter();
        wanted.manifest_text.is_none() && !versions.any(|kept| kept.component == pin.component)
    }

    /// Returns whether the plugin's file needs a gradual rollout although the plugin has no version
    /// history, as after a restore. Only the pin then names the version to compare the file with.
    pub(super) fn needs_pin_for_rollout(&self) -> bool {
        let wanted = self.wanted.as_ref();
        let definitions = wanted.and_then(|it| it.definitions.as_ref().ok());
        let in_manifest = definitions.map_or(0, |it| attributes(it).rollout.share);
        self.record.versions.is_empty() && self.share.unwrap_or(in_manifest) > 0
    }

    /// Returns whether this host is missing the rollback or rollout state in `stored`, as can
    /// happen after a restore from backup.
    ///
    /// `stored` comes from the message store. `file` is the digest of the plugin's current
    /// component file, which shows whether `stored` still applies.
    fn lacks(&self, stored: &Pin, file: &Digest) -> bool {
        let newest = self.record.versions.first();
        let has_served = newest.is_some_and(|version| version.component == *file);
        if stored.instead_of != *file {
            // Without a history, a third version needs the stored rollback to start its rollout.
            let is_needed = self.record.versions.is_empty() && stored.component != *file;
            let applies = stored.is_open_rollout() || is_needed;
            return applies && self.record.pin.is_none() && !has_served;
        }
        match self.pin() {
            Some(own) => own.is_open_rollout() && !stored.is_open_rollout(),
            // The next version of a rollout only becomes the newest by a promotion, which is later.
            None => !(has_served && stored.rollout.is_some()),
        }
    }
}
