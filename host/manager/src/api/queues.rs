//! Defines, controls and inspects queues.

use oncue_core::code::Code;
use oncue_core::definition::{Conditional, QueueDefinition, QueuePatch};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;

use super::bulk;
use super::handle::Queues;
use crate::contract::command::{Command, PauseTarget};
use crate::contract::error::ApiError;
use crate::contract::status::{Explanation, QueueFilter, QueuePage, QueueView, VisibleQueues};

/// The maximum number of attempts to empty a queue during a forced delete. One attempt may not be
/// enough, because new messages can arrive in the meantime.
const CLEARS_OF_A_DELETE: usize = 8;

impl Queues<'_> {
    /// Returns a page of the queues, and their total number.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn list(self, filter: QueueFilter) -> Result<QueuePage, ApiError> {
        self.ask(|answer| Command::Queues(filter, answer)).await
    }

    /// Returns each queue's depth and its numbers of puts and failures since the host started. The
    /// list is unsorted, and the scheduler is not queried.
    #[must_use]
    pub fn flows(self) -> Vec<QueueFlow> {
        let mut flows = Vec::new();
        self.shared.each_queue_state(|queue_state| {
            flows.push(QueueFlow {
                queue: queue_state.name.clone(),
                puts: queue_state.puts(),
                failed: self.shared.failing.total(&queue_state.name),
                depth: queue_state.depth(),
            });
        });
        flows
    }

    /// Returns one queue.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub async fn get(self, name: QueueName) -> Result<QueueView, ApiError> {
        self.try_ask(|answer| Command::Queue(name, answer)).await
    }

    /// Returns a queue's definition, which keeps the manifest's values separate from their
    /// overrides. Returns `None` if the queue does not exist.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn definition(self, name: QueueName) -> Result<Option<QueueDefinition>, ApiError> {
        self.ask(|answer| Command::QueueDefinition(name, answer))
            .await
    }

    /// Returns the age of a queue's oldest message that is ready, leased, retrying, parked or
    /// blocked by its group, in milliseconds. This reads the store, so it may block.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn oldest_message_age(self, queue: &QueueName) -> Result<Option<u64>, ApiError> {
        let oldest = self.shared.store.oldest_in_backlog(queue)?;
        Ok(oldest.map(|put_time| self.shared.now().since(put_time)))
    }

    /// Explains why a queue's trigger does or does not fire. `seen` is the set of queues that the
    /// caller may see, and the explanation names no others.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub async fn explain(
        self,
        name: QueueName,
        seen: VisibleQueues,
    ) -> Result<Explanation, ApiError> {
        self.try_ask(|answer| Command::Explain(name, seen, answer))
            .await
    }

    /// Creates a queue or alters an existing one. The returned flag is true if the queue was
    /// created.
    ///
    /// # Errors
    /// `invalid-definition` with all faults, `reserved-name`, `definitions-changed`, or a failed
    /// write.
    pub async fn define(
        self,
        name: QueueName,
        patch: impl Into<Conditional<QueuePatch>>,
    ) -> Result<(QueueView, bool), ApiError> {
        let patch = patch.into();
        self.try_ask(|answer| Command::DefineQueue(name, patch, answer))
            .await
    }

    /// Alters a queue.
    ///
    /// # Errors
    /// Same as [`Queues::define`], or `unknown-queue`.
    pub async fn alter(
        self,
        name: QueueName,
        patch: impl Into<Conditional<QueuePatch>>,
    ) -> Result<QueueView, ApiError> {
        let patch = patch.into();
        self.try_ask(|answer| Command::AlterQueue(name, patch, answer))
            .await
    }

    /// Puts a queue's scheduled message immediately and returns the message id.
    ///
    /// # Errors
    /// `unknown-queue`, `not-found` if the queue has no schedule, or the error of the put.
    pub async fn run_schedule(self, name: QueueName) -> Result<MessageId, ApiError> {
        self.try_ask(|answer| Command::RunSchedule(name, answer))
            .await
    }

    /// Deletes a queue. With `force`, also deletes the queue's messages, provided that none is in
    /// flight. Returns the number of deleted messages.
    ///
    /// # Errors
    /// `unknown-queue`, `reserved-name`, `queue-in-use`, `queue-not-empty`.
    pub async fn delete(self, name: QueueName, force: bool) -> Result<u64, ApiError> {
        let delete = |name| self.try_ask(|answer| Command::DeleteQueue(name, answer));
        let answer = delete(name.clone()).await;
        let not_empty = matches!(&answer, Err(error) if error.code == Code::QueueNotEmpty);
        if !(force && not_empty) {
            return answer.map(|()| 0);
        }
        // Only the messages prevent the deletion. Remove none of them if it would fail anyway.
        let counts = self.get(name.clone()).await?.counts;
        let in_flight = counts.in_unit + counts.leased;
        if in_flight > 0 {
            let text = format!(
                "queue \"{name}\" was not deleted. It has {messages} in use by consumers or in \
                 doubt (awaiting a database commit's result). Wait until the messages are settled \
                 or their leases expire. Or close the AMQP connections that hold them. See \"oncue \
                 explain {name}\" and \"oncue connection list\"",
                messages = number_of(in_flight.unsigned_abs(), "message")
            );
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        let mut removed = 0;
        for _ in 0..CLEARS_OF_A_DELETE {
            let cleared = self.handle.messages().clear(&name).await;
            match cleared.map_err(|error| bulk::interrupted(error, &name, removed))? {
                0 => break,
                more => removed += more,
            }
        }
        let deleted = delete(name.clone()).await.map(|()| removed);
        deleted.map_err(|error| bulk::interrupted(error, &name, removed))
    }

    /// Pauses or resumes a queue.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub async fn pause(self, name: QueueName, paused: bool) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Pause(PauseTarget::Queue(name), paused, answer))
            .await
    }

    /// Turns a queue's trigger on or off.
    ///
    /// # Errors
    /// `unknown-queue`, or a failed write.
    pub async fn set_trigger(self, name: QueueName, on: bool) -> Result<QueueView, ApiError> {
        self.try_ask(|answer| Command::Trigger(name, on, answer))
            .await
    }
}

/// A queue's put count, failure count and depth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueFlow {
    pub queue: QueueName,
    /// The number of messages that applications and handlers have put since the host started.
    pub puts: u64,
    /// The number of failed attempts since the host started.
    pub failed: u64,
    /// The number of messages on the queue.
    pub depth: u64,
}
