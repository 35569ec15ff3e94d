//! The events of a host.

use oncue_core::message::MessageId;
use oncue_core::names::{ProcessName, QueueName, TargetName};
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use serde::Serialize;

use crate::contract::task::TaskId;

/// Something that happened, for whoever watches.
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
        /// For which queue.
        queue: QueueName,
        /// Running what.
        process: ProcessName,
        /// The steps passed.
        steps: Vec<u8>,
        time: Timestamp,
    },
    /// A task ended.
    TaskEnded {
        task: TaskId,
        /// For which queue.
        queue: QueueName,
        outcome: Outcome,
        /// Messages settled well.
        committed: u64,
        /// Messages that failed.
        failed: u64,
        time: Timestamp,
    },
    /// A queue is held for another reason than before, or no longer.
    Held {
        queue: QueueName,
        /// The code of the reason; `None` when it fires.
        reason: Option<&'static str>,
        time: Timestamp,
    },
    /// A message was parked: an operator must act.
    Parked {
        /// On which queue.
        queue: QueueName,
        message: MessageId,
        time: Timestamp,
    },
    /// A plugin changed.
    Plugin {
        name: String,
        /// Its state; `compiling` also while the next version is compiled and one serves.
        state: &'static str,
        /// Digest of the version that serves now, if one does.
        digest: Option<String>,
        /// Why, when quarantined.
        reason: Option<String>,
        time: Timestamp,
    },
    /// A definition changed.
    Defined {
        /// `queue` or `process`.
        what: &'static str,
        name: String,
        time: Timestamp,
    },
    /// An alarm was raised or cleared.
    Alarm {
        /// Its permanent name.
        alarm: &'static str,
        /// The queue that it is about, if it is about one.
        queue: Option<QueueName>,
        /// The plugin, if it is about one.
        plugin: Option<String>,
        /// The target, if it is about one.
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<TargetName>,
        /// When it was raised.
        since: Timestamp,
        /// What was last seen, in a sentence.
        detail: String,
        /// It is over.
        cleared: bool,
        time: Timestamp,
    },
    /// The store stopped writing, or writes again.
    Store {
        /// `ok`, `full`, `sync-failed`, `missing`, `closed`, `unconfirmed`, `moved`.
        state: &'static str,
        time: Timestamp,
    },
}
