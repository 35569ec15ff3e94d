//! Recent failures of a queue, or of the queues of a plugin.

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::trigger::TaskId;

api_types! {
    /// Recent failures, and the dead letters that wait.
    pub struct FailuresView as Failures {
        /// Attempts failed lately, work is left, and messages have not been getting through since.
        pub failing: bool,
        /// Failed attempts of the last hour, since the host started.
        pub last_hour: u64,
        /// Its messages on the dead-letter queue and on backout queues.
        pub dead_letters: u64,
        /// There may be more: only the first 10 000 messages of such a queue are counted.
        pub more_dead_letters: bool,
        /// The latest failure.
        pub last: LastFailure,
    } internal {
        /// The queue that holds most of them.
        pub holder: Option<QueueName>,
    }

    /// The latest failed attempt.
    pub struct LastFailure {
        /// On which queue.
        pub queue: QueueName as String,
        /// An outcome, or a dead letter's reason.
        pub reason: &'static str as String,
        /// When.
        pub time: Timestamp as u64,
        /// In which task, if that is known.
        pub task: Option<TaskId> as Option<u64>,
        /// The handler's own words; only in answers to `GET`, with the right `browse` on the queue.
        pub cause: Option<String>,
    } internal {
        /// The handler's words. They may tell of a message, so no answer has them by default.
        pub words: String,
    }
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
