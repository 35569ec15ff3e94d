//! The interface to whatever runs tasks: wasmtime, a worker, or a test's script.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::trigger::TaskId;

use super::session::TaskSession;

/// Runs tasks on its own threads. No method blocks.
pub trait TaskHost: Send + Sync + 'static {
    /// Returns how many tasks can execute in parallel. Further tasks share the threads.
    fn workers(&self) -> usize {
        usize::MAX
    }

    /// Returns how many tasks can exist at a time, if there is a limit. Trigger step 50 enforces
    /// it, so a task must release its instance before it finishes its session.
    fn instances(&self) -> Option<u32> {
        None
    }

    /// Returns the tasks that need no processor now, because they wait for a timer, a reply or the
    /// disk.
    fn waiting(&self) -> BTreeSet<TaskId> {
        BTreeSet::new()
    }

    /// Estimates the time from a message's arrival to the handler's call in a new task. A message
    /// is left to a running task that would reach it sooner.
    fn begins_in(&self) -> Duration {
        Duration::from_micros(200)
    }

    /// Ends a task immediately because its worker's token no longer permits the task. The task's
    /// work is rolled back without counting a failed attempt. This may be called twice, and is
    /// never called for the host's own sandbox.
    fn cut_off(&self, _task: TaskId) {}

    /// Starts the task that `session` describes (trigger step 64). The task lives until the session
    /// is finished. A session that is dropped unfinished is reported as a lost task.
    ///
    /// # Errors
    /// [`StartError`] if the task cannot start. The queue is then held with that reason.
    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError>;
}

/// The host could not start a task. This does not count as a failed attempt of any message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);
