//! The seam to the sandbox: what a task is, and who runs it.
//!
//! [`TaskHost`] is implemented with wasmtime in `oncue-runtime`, for a worker in `remote`, and by
//! scripts in tests. Each drives a [`TaskSession`], which alone touches queues and state on a
//! task's behalf.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::rollout::Side;
use oncue_core::trigger::TaskId;

use crate::contract::task::{CallReport, Delivered};

pub(crate) mod about_to_poll;
mod browse;
pub(crate) mod channel;
pub mod drain;
pub mod failures;
mod grants;
pub(crate) mod idle_wait;
mod memory;
mod notes;
pub mod open_unit;
pub mod pipeline;
pub mod probe;
pub mod progress;
pub mod puts;
pub(crate) mod remote;
pub mod replay;
pub mod requests;
pub(crate) mod rollout;
mod round_trips;
pub(crate) mod seats;
pub mod seen;
pub mod session;
pub mod settle;
pub(crate) mod shadow;
mod shared_limits;
pub mod state;
pub(crate) mod target;
mod traced;
pub mod trigger_style;

pub use round_trips::RoundTrips;
pub use seats::WorkerSeat;
pub use session::TaskSession;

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

/// A handler as the message-style drain calls it: one message, one call. Implemented by the runtime
/// (an instance of a component) and by scripted tests.
pub trait Handler: Send {
    /// Calls the handler for one message, under all its limits, and says how that ended. After
    /// anything but [`CallEnd::Ok`] the instance is not used again.
    fn call(&mut self, message: &Arc<Delivered>) -> impl Future<Output = CallReport> + Send;

    /// Asked before each call during a rollout: makes it a call of that version, with its whole
    /// deadline. False if the handler does not have [`TaskSession::next_version`].
    fn choose(&mut self, side: Side) -> bool {
        side == Side::Current
    }

    /// Resolves when a task that has emptied its queue has waited long enough for the next message:
    /// some milliseconds. At once, where nothing is gained by waiting.
    fn idle_timeout(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// The drain holds no message and is about to take some. A handler on another machine says how
    /// many it wants at once.
    fn before_fetch(&mut self) -> Option<usize> {
        None
    }

    /// How long the last call took, where that differs from how long the drain waited for it.
    fn last_call_time(&self) -> Option<Duration> {
        None
    }

    /// The next call needs a new instance: this one may remember a call that does not count.
    fn discard_instance(&mut self) {}
}
