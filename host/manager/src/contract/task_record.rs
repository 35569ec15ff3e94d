//! What a task did, as it is kept and shown.

use oncue_core::message::MessageId;
use oncue_core::names::{ProcessName, QueueName, WorkerName};
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::task::{TaskCost, TaskId};

/// What happened to one message in a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MessageOutcome {
    pub id: MessageId,
    /// How it ended.
    pub outcome: Outcome,
    /// The guest's words, or the trap's.
    pub detail: Option<String>,
}

/// How many messages a task put to one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PutCount {
    pub queue: QueueName,
    /// Messages that are committed there.
    pub messages: u64,
}

/// The tasks of one moment.
#[derive(Debug)]
pub struct RunningTasks {
    /// Of those that run, oldest first.
    pub records: Vec<TaskRecord>,
    /// Others have ended, and the loop will have their records before it answers again.
    pub is_any_ending: bool,
    /// No task has this id yet, or a higher one.
    pub next: TaskId,
}

/// A task, running or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TaskRecord {
    pub id: TaskId,
    /// The triggered queue.
    pub queue: QueueName,
    /// Its process definition.
    pub process: ProcessName,
    /// The plugin whose version ran.
    pub plugin: String,
    /// Digest of the component that ran.
    pub digest: String,
    /// Where it ran; `None` on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<WorkerName>,
    /// How it ended; `None` while it runs.
    pub outcome: Option<Outcome>,
    /// Why, in a sentence, when there is more to say than the outcome. While the task runs, its
    /// latest failure.
    pub detail: Option<String>,
    /// Backtrace of the last trap.
    pub backtrace: Option<String>,
    /// When it was started.
    pub started: Timestamp,
    /// When it ended.
    pub ended: Option<Timestamp>,
    /// Messages settled well.
    pub committed: u64,
    /// Messages that failed: charged, rejected, or deferred.
    pub failed: u64,
    /// The first messages, one by one.
    pub messages: Vec<MessageOutcome>,
    /// What it put, by queue.
    #[serde(default)]
    pub puts: Vec<PutCount>,
    /// Steps that led to its start.
    pub steps: Vec<u8>,
    /// Milliseconds from the event that fired the trigger to the start.
    pub start_latency: u64,
    /// The trace of its first recorded message: 32 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// What it cost.
    pub cost: TaskCost,
}

impl TaskRecord {
    /// Returns whether the task has failed (see [`Outcome::fails_task`]), or runs and has had a
    /// failure.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        match self.outcome {
            Some(outcome) => outcome.fails_task(self.failed),
            None => self.detail.is_some(),
        }
    }
}
