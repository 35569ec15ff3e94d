//! The interface to the executor that runs tasks: wasmtime, a remote worker, or a script in a test.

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

    /// Returns the maximum number of WebAssembly instances, and thus of tasks, or `None` for no
    /// limit. The scheduler may reuse a task's place as soon as its session finishes, so a task
    /// must drop its instance before that.
    fn instances(&self) -> Option<u32> {
        None
    }

    /// Returns the tasks that need no processor now, because they wait for a timer, a reply or the
    /// disk.
    fn waiting(&self) -> BTreeSet<TaskId> {
        BTreeSet::new()
    }

    /// Estimates how long it takes to start a new task and call its handler. No new task is started
    /// for a message if a running task would get to it sooner.
    fn begins_in(&self) -> Duration {
        Duration::from_micros(200)
    }

    /// Ends a task immediately because its worker's token no longer permits the task. The task's
    /// work is rolled back without counting a failed attempt. This may be called twice, and is
    /// never called for the host's own sandbox.
    fn cut_off(&self, _task: TaskId) {}

    /// Returns whether two secrets are stored in the same file, through any kind of link.
    fn is_same_secret_file(&self, _one: &str, _other: &str) -> bool {
        false
    }

    /// Starts the task that `session` describes. The task lives until the session is finished. If
    /// the session is dropped without being finished, the task is reported as lost.
    ///
    /// # Errors
    /// Returns [`StartError`] if the task cannot start. The error is then shown as the reason why
    /// the queue is not being processed.
    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError>;
}

/// The host could not start a task. This does not count as a failed attempt of any message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);
