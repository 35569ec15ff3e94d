//! Task records. They are also stored and sent between machines, so a new field needs a default.

use oncue_core::message::MessageId;
use oncue_core::names::{ProcessName, QueueName, WorkerName};
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use oncue_core::trigger::TaskId;
use serde::Deserialize;

api_types! {
    /// A task, running or ended.
    #[derive(PartialEq, Eq, Deserialize)]
    pub struct TaskRecord as Task {
        /// Which task.
        pub id: TaskId as u64,
        /// The triggered queue.
        pub queue: QueueName as String,
        /// Its process definition.
        pub process: ProcessName as String,
        /// The plugin whose version ran.
        pub plugin: String,
        /// Digest of the component that ran.
        pub digest: String,
        /// The worker that ran it; absent for a task on the host.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub worker: Option<WorkerName> as Option<String>,
        /// How it ended; null while it runs.
        pub outcome: Option<Outcome> as Option<String>,
        /// Why, in a sentence.
        pub detail: Option<String>,
        /// Backtrace of the last trap.
        pub backtrace: Option<String>,
        /// When it was started.
        pub started: Timestamp as u64,
        /// When it ended.
        pub ended: Option<Timestamp> as Option<u64>,
        /// Messages settled well.
        pub committed: u64,
        /// Messages that failed.
        pub failed: u64,
        /// The first messages, one by one.
        pub messages: Vec<MessageOutcome>,
        /// What it put, by queue.
        #[serde(default)]
        #[schema(required = true)]
        pub puts: Vec<PutCount>,
        /// Steps that led to its start.
        pub steps: Vec<u8>,
        /// Milliseconds from the event that fired the trigger to the start.
        pub start_latency: u64,
        /// The trace of its first recorded message; absent when it is in none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub trace: Option<String>,
        /// What it cost.
        pub cost: TaskCost,
    }

    /// How one message ended in a task.
    #[derive(PartialEq, Eq, Deserialize)]
    pub struct MessageOutcome {
        /// Which message.
        pub id: MessageId as String,
        /// How it ended.
        pub outcome: Outcome as String,
        /// The handler's words, or the trap's.
        pub detail: Option<String>,
    }

    /// How many messages a task put to one queue.
    #[derive(PartialEq, Eq, Deserialize)]
    pub struct PutCount {
        /// Which queue.
        pub queue: QueueName as String,
        /// Messages that are committed there.
        pub messages: u64,
    }

    /// What a task cost.
    #[derive(Default, PartialEq, Eq, Deserialize)]
    pub struct TaskCost {
        /// Fuel burnt.
        pub fuel: u64,
        /// Largest linear memory of any instance, in bytes.
        pub peak_memory: u64,
        /// Time inside the guest, in microseconds.
        pub guest_micros: u64,
        /// The end of what it wrote.
        pub log_tail: String,
        /// Bytes of log that were cut.
        pub log_cut: u64,
        /// What was asked for without a grant.
        pub refused: Vec<Refusal>,
        /// What the host noticed that may explain the result.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub notes: Vec<String>,
    }

    /// Something asked for without a grant.
    #[derive(PartialEq, Eq, Deserialize)]
    pub struct Refusal {
        /// What was asked for.
        pub what: String,
        /// How often.
        pub times: u64,
    }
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
