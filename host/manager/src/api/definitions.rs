//! Orders to the loop: define, alter, delete, pause.

use oncue_core::code::Code;
use oncue_core::definition::{ProcessPatch, QueuePatch};
use oncue_core::message::MessageId;
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::quantity::number_of;

use super::{Handle, bulk};
use crate::contract::command::{Command, PauseTarget};
use crate::contract::definition_set::{DefinitionChange, DefinitionSet};
use crate::contract::error::ApiError;
use crate::contract::status::{ProcessView, QueueView};

/// How often a forced delete clears, each time what was put during the clear before.
const CLEARS_OF_A_DELETE: usize = 8;

impl Handle {
    /// Makes a queue, or alters one that is there; true when it was made.
    ///
    /// # Errors
    /// `invalid-definition` with all faults, `reserved-name`, or a store that does not write.
    pub async fn define_queue(
        &self,
        name: QueueName,
        patch: QueuePatch,
    ) -> Result<(QueueView, bool), ApiError> {
        self.try_ask(|answer| Command::DefineQueue(name, patch, answer))
            .await
    }

    /// Alters a queue.
    ///
    /// # Errors
    /// As [`Handle::define_queue`], and `unknown-queue`.
    pub async fn alter_queue(
        &self,
        name: QueueName,
        patch: QueuePatch,
    ) -> Result<QueueView, ApiError> {
        self.try_ask(|answer| Command::AlterQueue(name, patch, answer))
            .await
    }

    /// Puts the message of a queue's schedule now, and returns its id.
    ///
    /// # Errors
    /// `unknown-queue`, `not-found` if the queue has no schedule, or the put's refusal.
    pub async fn run_schedule(&self, name: QueueName) -> Result<MessageId, ApiError> {
        self.try_ask(|answer| Command::RunSchedule(name, answer))
            .await
    }

    /// Deletes a queue; with `force` its messages too, unless somebody holds one of them.
    /// Answers with how many were removed.
    ///
    /// # Errors
    /// `unknown-queue`, `reserved-name`, `queue-in-use`, `queue-not-empty`.
    pub async fn delete_queue(&self, name: QueueName, force: bool) -> Result<u64, ApiError> {
        let delete = |name| self.try_ask(|answer| Command::DeleteQueue(name, answer));
        let answer = delete(name.clone()).await;
        let not_empty = matches!(&answer, Err(error) if error.code == Code::QueueNotEmpty);
        if !(force && not_empty) {
            return answer.map(|()| 0);
        }
        // Only messages stand in the way. None is removed if the queue would stay all the same.
        let counts = self.queue(name.clone()).await?.counts;
        let in_flight = counts.in_unit + counts.leased;
        if in_flight > 0 {
            let text = format!(
                "queue \"{name}\" has {} in the hand of consumers; have what they got settled, \
                     or wait for the end of the leases",
                number_of(in_flight.unsigned_abs(), "message")
            );
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        let mut removed = 0;
        for _ in 0..CLEARS_OF_A_DELETE {
            let cleared = self.clear(&name).await;
            match cleared.map_err(|error| bulk::interrupted(error, &name, removed))? {
                0 => break,
                more => removed += more,
            }
        }
        let deleted = delete(name.clone()).await.map(|()| removed);
        deleted.map_err(|error| bulk::interrupted(error, &name, removed))
    }

    /// Makes a process definition, or alters one that is there; true when it was made.
    ///
    /// # Errors
    /// `invalid-definition` with all faults, or a store that does not write.
    pub async fn define_process(
        &self,
        name: ProcessName,
        patch: ProcessPatch,
    ) -> Result<(ProcessView, bool), ApiError> {
        self.try_ask(|answer| Command::DefineProcess(name, patch, answer))
            .await
    }

    /// Alters a process definition.
    ///
    /// # Errors
    /// As [`Handle::define_process`], and `unknown-process`.
    pub async fn alter_process(
        &self,
        name: ProcessName,
        patch: ProcessPatch,
    ) -> Result<ProcessView, ApiError> {
        self.try_ask(|answer| Command::AlterProcess(name, patch, answer))
            .await
    }

    /// Deletes a process definition.
    ///
    /// # Errors
    /// `unknown-process`.
    pub async fn delete_process(&self, name: ProcessName) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::DeleteProcess(name, answer))
            .await
    }

    /// What would change if definitions got exactly these layers of the operator's; nothing is
    /// done. What the set does not name stays.
    ///
    /// # Errors
    /// `invalid-definition` with the faults of all definitions.
    pub async fn look_at_definitions(
        &self,
        set: DefinitionSet,
    ) -> Result<Vec<DefinitionChange>, ApiError> {
        self.try_ask(|answer| Command::Apply(set, None, answer))
            .await
    }

    /// Gives definitions exactly these layers: all of them in one durable write, or none. Done only
    /// if the changes are those that were `agreed` to, which a look has told.
    ///
    /// # Errors
    /// As [`Handle::look_at_definitions`]; `definitions-changed` when it would change something
    /// else; a store that does not write.
    pub async fn apply_definitions(
        &self,
        set: DefinitionSet,
        agreed: Vec<DefinitionChange>,
    ) -> Result<Vec<DefinitionChange>, ApiError> {
        self.try_ask(|answer| Command::Apply(set, Some(agreed), answer))
            .await
    }

    /// Pauses or resumes a queue.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub async fn pause_queue(&self, name: QueueName, paused: bool) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Pause(PauseTarget::Queue(name), paused, answer))
            .await
    }

    /// Pauses or resumes every queue bound to a process definition.
    ///
    /// # Errors
    /// `unknown-process`.
    pub async fn pause_process(&self, name: ProcessName, paused: bool) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Pause(PauseTarget::Process(name), paused, answer))
            .await
    }

    /// Pauses or resumes all triggering.
    ///
    /// # Errors
    /// A store that does not write.
    pub async fn pause_host(&self, paused: bool) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Pause(PauseTarget::Host, paused, answer))
            .await
    }

    /// Turns a queue's trigger on or off.
    ///
    /// # Errors
    /// `unknown-queue`, or a store that does not write.
    pub async fn trigger(&self, name: QueueName, on: bool) -> Result<QueueView, ApiError> {
        self.try_ask(|answer| Command::Trigger(name, on, answer))
            .await
    }
}
