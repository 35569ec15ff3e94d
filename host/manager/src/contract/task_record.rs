//! The records that describe what each task did.

pub use oncue_api_types::{MessageOutcome, PutCount, TaskRecord};

use super::task::TaskId;

/// The denied operation that is listed in a task's record if the handler tries to open a socket
/// while it runs in a handler test.
pub const SOCKET_IN_TEST: &str = "open a socket in a test";

/// A snapshot of the running tasks.
#[derive(Debug)]
pub struct RunningTasks {
    /// The records of the running tasks, oldest first.
    pub records: Vec<TaskRecord>,
    /// Whether some tasks have ended but are not recorded yet. The scheduler records them before it
    /// replies to another command.
    pub is_any_ending: bool,
    /// The id that the next task will get. All existing tasks have lower ids.
    pub next: TaskId,
}
