//! The interface to whatever runs tasks: wasmtime, a worker, or a test's script.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::trigger::TaskId;

use super::session::TaskSession;

/// Starts tasks. Never blocks: a task runs on the host's own workers.
pub trait TaskHost: Send + Sync + 'static {
    /// Tasks that run at the same time, at most; more of them take turns.
    fn workers(&self) -> usize {
        usize::MAX
    }

    /// Tasks that can be alive at a time, if there is a bound. Step 50 keeps to it, so a task must
    /// have given up its instance when it finishes its session.
    fn instances(&self) -> Option<u32> {
        None
    }

    /// The tasks that need no processor at this moment: they wait for a timer, a reply or the disk.
    fn waiting(&self) -> BTreeSet<TaskId> {
        BTreeSet::new()
    }

    /// About how long it takes from a message that wakes the manager to the call of a handler in a
    /// task that is started for it. A task that is done with the message sooner is left it.
    fn begins_in(&self) -> Duration {
        Duration::from_micros(200)
    }

    /// Ends a task now, undone and uncharged: the token of the worker that it runs on does not
    /// cover it any more. May be said twice, and is never said to the host's own sandbox.
    fn cut_off(&self, _task: TaskId) {}

    /// Step 64: initiates the task that `session` describes. The task lives until `session` is
    /// finished; a host that drops it unfinished has lost the task, which is reported as such.
    ///
    /// # Errors
    /// [`StartError`] when it cannot begin; the queue is then held with that reason.
    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError>;
}

/// A task could not be started, for a reason of the host's. No message is charged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);
