//! What has failed on a queue, or on the queues of a plugin, as lists show it.

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use serde::Serialize;

use super::task::TaskId;

/// Recent failures, and the dead letters that wait.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct FailuresView {
    /// By the rule of [`oncue_core::failing`].
    pub failing: bool,
    /// Failed attempts of the last hour.
    pub last_hour: u64,
    /// Its messages on the dead-letter queue and on backout queues.
    pub dead_letters: u64,
    /// Not all dead letters were counted.
    pub more_dead_letters: bool,
    /// The queue that holds most of them.
    #[serde(skip)]
    pub holder: Option<QueueName>,
    pub last: LastFailure,
}

/// The latest failed attempt.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct LastFailure {
    pub queue: QueueName,
    /// An outcome, or a dead letter's reason.
    pub reason: &'static str,
    pub time: Timestamp,
    pub task: Option<TaskId>,
    /// The handler's words. They may tell of a message, so no answer has them by default.
    #[serde(skip)]
    pub words: String,
    /// The same, once a front door has found that its caller may read them.
    pub cause: Option<String>,
}

impl FailuresView {
    /// Both together. The last failure is that of one that is failing, if only one is.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let is_other = (other.failing, other.last.time) > (self.failing, self.last.time);
        Self {
            failing: self.failing || other.failing,
            last_hour: self.last_hour + other.last_hour,
            dead_letters: self.dead_letters + other.dead_letters,
            more_dead_letters: self.more_dead_letters || other.more_dead_letters,
            holder: if other.dead_letters > self.dead_letters {
                other.holder
            } else {
                self.holder
            },
            last: if is_other { other.last } else { self.last },
        }
    }
}
