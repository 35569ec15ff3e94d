//! Defines, controls and inspects process definitions.

use oncue_core::definition::{Conditional, ProcessPatch};
use oncue_core::names::ProcessName;

use super::handle::Processes;
use crate::contract::command::{Command, PauseTarget};
use crate::contract::error::ApiError;
use crate::contract::status::ProcessView;

impl Processes<'_> {
    /// Returns at most `max` process definitions whose names come after `after`.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn list(
        self,
        after: Option<ProcessName>,
        max: usize,
    ) -> Result<Vec<ProcessView>, ApiError> {
        self.ask(|answer| Command::Processes(after, max, answer))
            .await
    }

    /// Returns one process definition.
    ///
    /// # Errors
    /// `unknown-process`.
    pub async fn get(self, name: ProcessName) -> Result<ProcessView, ApiError> {
        self.try_ask(|answer| Command::Process(name, answer)).await
    }

    /// Creates a process definition or alters an existing one. The returned flag is true if the
    /// definition was created.
    ///
    /// # Errors
    /// `invalid-definition` with all errors, `definitions-changed`, or a failed write.
    pub async fn define(
        self,
        name: ProcessName,
        patch: impl Into<Conditional<ProcessPatch>>,
    ) -> Result<(ProcessView, bool), ApiError> {
        let patch = patch.into();
        self.try_ask(|answer| Command::DefineProcess(name, patch, answer))
            .await
    }

    /// Alters a process definition.
    ///
    /// # Errors
    /// Same as [`Processes::define`], or `unknown-process`.
    pub async fn alter(
        self,
        name: ProcessName,
        patch: impl Into<Conditional<ProcessPatch>>,
    ) -> Result<ProcessView, ApiError> {
        let patch = patch.into();
        self.try_ask(|answer| Command::AlterProcess(name, patch, answer))
            .await
    }

    /// Deletes a process definition.
    ///
    /// # Errors
    /// `unknown-process`.
    pub async fn delete(self, name: ProcessName) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::DeleteProcess(name, answer))
            .await
    }

    /// Pauses or resumes every queue bound to a process definition.
    ///
    /// # Errors
    /// `unknown-process`.
    pub async fn pause(self, name: ProcessName, paused: bool) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Pause(PauseTarget::Process(name), paused, answer))
            .await
    }
}
