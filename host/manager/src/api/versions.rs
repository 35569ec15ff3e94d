//! An operator's word on which version of a plugin serves. A file that was just dropped is loaded
//! first: it would else undo the decision.

use std::collections::BTreeMap;

use bytes::Bytes;
use oncue_core::code::Code;
use oncue_core::names::PluginName;
use oncue_core::unit_of_work::Unit;
use tokio::sync::oneshot;

use super::Handle;
use super::loading::ROLLBACK_WAIT;
use crate::contract::command::Answer;
use crate::contract::error::ApiError;
use crate::contract::plugin::PluginCommand;

impl Handle {
    /// Takes back the next version of a rollout, or else serves the version before the present one.
    /// Answers with the digest of what serves.
    ///
    /// # Errors
    /// `unknown-plugin`, `no-previous-version`, `plugin-loading`, or no plugins directory.
    pub async fn rollback(&self, name: PluginName) -> Result<String, ApiError> {
        self.change_version(name, PluginCommand::Rollback).await
    }

    /// Gives all messages to the next version of a rollout, if its digest begins with `version`.
    /// Answers with that digest.
    ///
    /// # Errors
    /// `unknown-plugin`, `no-rollout`, `plugin-refused`, `plugin-loading`, or no plugins directory.
    pub async fn promote(&self, name: PluginName, version: String) -> Result<String, ApiError> {
        self.change_version(name, |name, answer| {
            PluginCommand::Promote(name, version, answer)
        })
        .await
    }

    /// Returns the rollbacks and rollouts that the store has, in the plugins directory's format.
    #[must_use]
    pub fn plugin_pins(&self) -> BTreeMap<PluginName, Bytes> {
        self.shared.plugin_pins.stored()
    }

    /// Sets or clears a plugin's pin. [`Self::save_plugin_pins`] makes the change durable.
    pub fn set_plugin_pin(&self, plugin: &PluginName, pin: Option<Bytes>) {
        self.shared.plugin_pins.set(plugin, pin);
    }

    /// Commits the pins that have changed, if any.
    ///
    /// # Errors
    /// The store cannot write. The next call tries again.
    pub async fn save_plugin_pins(&self) -> Result<(), ApiError> {
        let records = self.shared.plugin_pins.unsaved();
        if !records.is_empty() {
            let unit = Unit {
                records,
                ..Unit::default()
            };
            self.shared.store.commit(unit).await?;
            self.shared.plugin_pins.mark_saved();
        }
        Ok(())
    }

    async fn change_version(
        &self,
        name: PluginName,
        command: impl FnOnce(PluginName, Answer<Result<String, ApiError>>) -> PluginCommand,
    ) -> Result<String, ApiError> {
        self.plugins_loaded(Some(&name), ROLLBACK_WAIT).await?;
        let (answer, wait) = oneshot::channel();
        let none = || ApiError::new(Code::UnknownPlugin, "there is no plugins directory");
        let sent = self.plugins.send(command(name, answer)).await;
        sent.map_err(|_| none())?;
        wait.await.map_err(|_| none())?
    }
}
