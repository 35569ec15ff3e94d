//! The events that a host publishes to subscribers.

use oncue_core::message::MessageId;
use oncue_core::names::{ProcessName, QueueName, TargetName};
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use serde::Serialize;

use crate::contract::task::TaskId;

/// An event that a host publishes to subscribers.
#[derive(Clone, Debug, Serialize)]
#[serde(
    tag = "kind",
    rename_all = "kebab-case",
    rename_all_fields = "kebab-case"
)]
pub enum HostEvent {
    /// A task was started.
    TaskStarted {
        task: TaskId,
        /// The queue that triggered the task.
        queue: QueueName,
        /// The process definition that the task runs.
        process: ProcessName,
        /// The numbers of the steps that the scheduler went through to start the task. The steps
        /// are described under "The step numbers" in `host/docs/concepts.md`.
        steps: Vec<u8>,
        time: Timestamp,
    },
    /// A task ended.
    TaskEnded {
        task: TaskId,
        /// The queue that triggered the task.
        queue: QueueName,
        outcome: Outcome,
        /// The number of messages that the task committed.
        committed: u64,
        /// The number of messages on which the task failed.
        failed: u64,
        time: Timestamp,
    },
    /// A queue was blocked from starting tasks or has resumed. Also emitted when the reason for the
    /// block changes.
    Held {
        queue: QueueName,
        /// A code for the reason why the queue cannot start tasks, or `None` if the queue has
        /// resumed.
        reason: Option<&'static str>,
        time: Timestamp,
    },
    /// A failed message was parked on its own queue and needs an operator's attention.
    Parked {
        /// The queue that contains the message.
        queue: QueueName,
        message: MessageId,
        time: Timestamp,
    },
    /// A plugin changed.
    Plugin {
        name: String,
        /// The name of the plugin's state, such as `ready` or `quarantined`. While a new version
        /// compiles, the state is `compiling` even if the old version is still active.
        state: &'static str,
        /// The digest of the plugin version that currently handles messages, if any.
        digest: Option<String>,
        /// The reason for the quarantine, if the plugin is quarantined.
        reason: Option<String>,
        time: Timestamp,
    },
    /// A definition changed.
    Defined {
        /// The kind of definition, such as `queue` or `process`.
        what: &'static str,
        name: String,
        time: Timestamp,
    },
    /// An alarm was raised or cleared.
    Alarm {
        /// The alarm's stable name.
        alarm: &'static str,
        /// The queue that the alarm concerns, if any.
        queue: Option<QueueName>,
        /// The plugin that the alarm concerns, if any.
        plugin: Option<String>,
        /// The target that the alarm concerns, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<TargetName>,
        /// The time at which the alarm was raised.
        since: Timestamp,
        /// The latest description of the problem.
        detail: String,
        /// Whether the alarm has been cleared.
        cleared: bool,
        time: Timestamp,
    },
    /// The store stopped or resumed accepting writes.
    Store {
        /// The store's state: `ok`, `full`, `damaged`, `sync-failed`, `missing`, `closed`,
        /// `unconfirmed` or `moved`.
        state: &'static str,
        time: Timestamp,
    },
}
