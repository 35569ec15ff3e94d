//! An operator's word on which version of a plugin serves. A file that was just dropped is loaded
//! first: it would else undo the decision.

use oncue_core::code::Code;
use oncue_core::names::PluginName;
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
