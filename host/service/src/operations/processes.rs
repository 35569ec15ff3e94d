//! Process definitions.

use oncue_core::definition::{Conditional, ProcessPatch};
use oncue_core::names::ProcessName;
use oncue_manager::contract::status::ProcessView;

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::redaction;
use crate::session::Subject::*;

facet!(Processes, processes, "process definitions");

impl Processes<'_> {
    /// Returns up to `max` process definitions, by name, starting after `after`.
    pub async fn list(self, after: Option<ProcessName>, max: usize) -> Result<Vec<ProcessView>> {
        let work = self.handle().processes().list(after, max);
        self.perform(ListProcesses, OnHost, work).await
    }

    /// Returns one process definition.
    pub async fn show(self, name: ProcessName) -> Result<ProcessView> {
        let work = self.handle().processes().get(name);
        self.perform(ShowProcess, OnHost, work).await
    }

    /// Creates a process definition or patches an existing one. Also returns whether it is new.
    pub async fn define(
        self,
        name: &ProcessName,
        patch: impl Into<Conditional<ProcessPatch>>,
    ) -> Result<(ProcessView, bool)> {
        let work = self.handle().processes().define(name.clone(), patch);
        self.perform(DefineProcess, OnObject(name.as_str()), work)
            .await
    }

    /// Patches an existing process definition.
    pub async fn alter(
        self,
        name: &ProcessName,
        patch: impl Into<Conditional<ProcessPatch>>,
    ) -> Result<ProcessView> {
        let work = self.handle().processes().alter(name.clone(), patch);
        self.perform(AlterProcess, OnObject(name.as_str()), work)
            .await
    }

    /// Deletes a process definition.
    pub async fn delete(self, name: &ProcessName) -> Result<()> {
        let work = self.handle().processes().delete(name.clone());
        self.perform(DeleteProcess, OnObject(name.as_str()), work)
            .await
    }

    /// Pauses or resumes a process.
    pub async fn pause(self, name: &ProcessName, paused: bool) -> Result<ProcessView> {
        let operation = if paused { PauseProcess } else { ResumeProcess };
        let work = async {
            if paused {
                self.check_process_stop(name)?;
            }
            self.handle()
                .processes()
                .pause(name.clone(), paused)
                .await?;
            self.handle().processes().get(name.clone()).await
        };
        let view = self
            .perform(operation, OnObject(name.as_str()), work)
            .await?;
        Ok(redaction::process(self.identity(), view))
    }
}
