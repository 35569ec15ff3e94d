//! What a task did, as it is kept and shown.

pub use oncue_api_types::{MessageOutcome, PutCount, TaskRecord};

use super::task::TaskId;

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
