//! Inspects plugins, receives updates from the plugins directory, and selects the version that
//! handles messages.
//!
//! A rollback or promotion first waits until any new plugin file has loaded, because loading that
//! file later would undo the change.

use std::collections::BTreeMap;

use bytes::Bytes;
use oncue_core::code::Code;
use oncue_core::names::PluginName;
use oncue_core::unit_of_work::Unit;
use tokio::sync::oneshot;

use super::handle::Plugins;
use crate::contract::command::{Answer, Command};
use crate::contract::error::ApiError;
use crate::contract::plugin::{
    IgnoredFile, PluginCommand, PluginRefusal, PluginUpdate, PluginView,
};

impl Plugins<'_> {
    /// Applies a change to a plugin, and waits until the change is durable and in effect.
    ///
    /// # Errors
    /// Returns a [`PluginRefusal`] if the change is rejected. The caller then quarantines the
    /// plugin with that reason.
    pub async fn update(self, update: PluginUpdate) -> Result<(), PluginRefusal> {
        self.ask(|answer| Command::Plugin(Box::new(update), answer))
            .await
            .unwrap_or_else(|error| Err(PluginRefusal::from(error)))
    }

    /// Tells the manager that the first scan of the plugins directory is complete. From then on,
    /// the manager treats a plugin that it does not know as missing. See
    /// [`awaits_plugins`](crate::ManagerConfig::awaits_plugins).
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn mark_read(self) -> Result<(), ApiError> {
        self.ask(Command::PluginsRead).await
    }

    /// Returns at most `max` plugins whose names come after `after`.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn list(
        self,
        after: Option<PluginName>,
        max: usize,
    ) -> Result<Vec<PluginView>, ApiError> {
        self.ask(|answer| Command::Plugins(after, max, answer))
            .await
    }

    /// Returns the files in the plugins directory whose names are not valid plugin names.
    #[must_use]
    pub fn ignored_files(self) -> Vec<IgnoredFile> {
        self.handle.ignored_files.lock().clone()
    }

    /// Replaces the list of ignored files.
    pub fn set_ignored_files(self, files: Vec<IgnoredFile>) {
        *self.handle.ignored_files.lock() = files;
    }

    /// Returns one plugin.
    ///
    /// # Errors
    /// `unknown-plugin`.
    pub async fn get(self, name: PluginName) -> Result<PluginView, ApiError> {
        self.try_ask(|answer| Command::PluginOne(name, answer))
            .await
    }

    /// Rolls a plugin back. If a rollout is in progress, the new version is withdrawn. Otherwise
    /// the previous version becomes active. Returns the digest of the version that is active
    /// afterwards.
    ///
    /// # Errors
    /// `unknown-plugin` (also if there is no plugins directory), `no-previous-version`,
    /// `plugin-loading`, `plugin-refused`, or `store-full` if the change cannot be saved.
    pub async fn rollback(self, name: PluginName) -> Result<String, ApiError> {
        self.change_version(name, PluginCommand::Rollback).await
    }

    /// Completes a gradual rollout, so that the plugin's new version handles all messages. The new
    /// version's digest must begin with `version`. Returns the full digest.
    ///
    /// # Errors
    /// `unknown-plugin`, `no-rollout`, `plugin-refused`, `plugin-loading`, or no plugins directory.
    pub async fn promote(self, name: PluginName, version: String) -> Result<String, ApiError> {
        self.change_version(name, |name, answer| {
            PluginCommand::Promote(name, version, answer)
        })
        .await
    }

    /// Returns each plugin's serialized version pin. A pin selects which version of the plugin runs
    /// after a rollback or during a rollout.
    ///
    /// The bytes have the same format as a pin in the plugins directory.
    #[must_use]
    pub fn pins(self) -> BTreeMap<PluginName, Bytes> {
        self.shared.plugin_pins.stored()
    }

    /// Sets or clears a plugin's version pin, which selects the version that runs after a rollback
    /// or during a rollout. `pin` is the serialized pin.
    ///
    /// Call [`Self::save_pins`] to make the change durable.
    pub fn set_pin(self, plugin: &PluginName, pin: Option<Bytes>) {
        self.shared.plugin_pins.set(plugin, pin);
    }

    /// Marks a plugin's rollback or rollout state (its pin) as changed, so that the next
    /// [`Self::save_pins`] writes it again.
    pub fn touch_pin(self, plugin: &PluginName) {
        self.shared.plugin_pins.touch(plugin);
    }

    /// Returns the serialized record of each removed plugin.
    #[must_use]
    pub fn removed(self) -> BTreeMap<PluginName, Bytes> {
        self.shared.removed_plugins.stored()
    }

    /// Replaces the records of removed plugins. Returns whether there is a new change, which
    /// [`Self::save_pins`] makes durable.
    #[must_use]
    pub fn set_removed(self, records: &BTreeMap<PluginName, Bytes>) -> bool {
        self.shared.removed_plugins.replace(records)
    }

    /// Writes the changed plugin version pins and records of removed plugins to the store. A pin
    /// selects the version that runs after a rollback or during a rollout.
    ///
    /// # Errors
    /// The write failed. The next call tries again.
    pub async fn save_pins(self) -> Result<(), ApiError> {
        let mut records = self.shared.plugin_pins.unsaved();
        records.extend(self.shared.removed_plugins.unsaved());
        if !records.is_empty() {
            let unit = Unit {
                records,
                ..Unit::default()
            };
            self.shared.store.commit(unit).await?;
            self.shared.plugin_pins.mark_saved();
            self.shared.removed_plugins.mark_saved();
        }
        Ok(())
    }

    async fn change_version(
        self,
        name: PluginName,
        command: impl FnOnce(PluginName, Answer<Result<String, ApiError>>) -> PluginCommand,
    ) -> Result<String, ApiError> {
        self.wait_before_rollback(&name).await?;
        let (answer, wait) = oneshot::channel();
        let none = || {
            ApiError::new(
                Code::UnknownPlugin,
                "the plugin cannot be changed, because \
            the host is stopping or has no plugins directory",
            )
        };
        let sent = self.handle.plugins.send(command(name, answer)).await;
        sent.map_err(|_| none())?;
        wait.await.map_err(|_| none())?
    }
}
