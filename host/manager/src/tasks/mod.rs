//! The seam to the sandbox: what a task is, and who runs it.
//!
//! [`TaskHost`] has two implementations: the wasmtime one in `oncue-runtime`, and the scripted one
//! of the tests. Both drive a [`TaskSession`], which alone touches queues and state on a task's
//! behalf.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::definition::{ProcessAttributes, QueueAttributes};
use oncue_core::message::{Body, Message};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::outcome::CallEnd;
use oncue_core::trigger::message::TriggerMessage;
use serde::{Deserialize, Serialize};

pub(crate) mod at_hand;
pub mod drain;
pub mod failures;
pub(crate) mod linger;
mod masking;
mod memory;
pub mod open_unit;
pub mod pipeline;
pub mod probe;
pub mod puts;
pub mod record;
pub mod requests;
pub mod seen;
pub mod session;
pub mod settle;
pub mod state;
mod traced;
pub mod trigger_style;

pub use oncue_core::process_table::ComponentVersion;
pub use oncue_core::trigger::TaskId;
pub use session::TaskSession;

/// Everything settled at step 62 about a task that is about to start.
#[derive(Clone, Debug)]
pub struct TaskSpec {
    /// Its identity.
    pub id: TaskId,
    /// The triggered queue.
    pub queue: QueueName,
    /// That queue's attributes at the start.
    pub queue_attributes: Arc<QueueAttributes>,
    /// The process definition's name.
    pub process: ProcessName,
    /// Its attributes at the start: limits and grants.
    pub attributes: Arc<ProcessAttributes>,
    /// What to run.
    pub component: ComponentVersion,
    /// The trigger message.
    pub trigger: TriggerMessage,
}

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

    /// Resolves when a task that has emptied its queue has waited long enough for the next message:
    /// some milliseconds. At once, where nothing is gained by waiting.
    fn patience(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// A message in a task's hand.
#[derive(Clone, Debug)]
pub struct Delivered {
    /// Where it was taken from.
    pub queue: QueueName,
    /// The message, with its moments by the wall clock.
    pub message: Message,
    /// What was added to them for that; the clock may be set while the message is in hand.
    pub skew: oncue_core::time::Skew,
    /// Attempts left before it is moved to the backout queue, this one included.
    pub attempts_left: u32,
    /// True when this task has not had it before: a fresh message renews fuel and deadline in
    /// trigger style.
    pub fresh: bool,
}

impl Delivered {
    /// Bytes of its properties, and of its body unless that is read from the store on demand.
    #[must_use]
    pub fn bytes_in_memory(&self) -> u64 {
        let body = match &self.message.body {
            Body::Whole(bytes) => bytes.len() as u64,
            Body::Stored { .. } => 0,
        };
        body + crate::contract::put::property_bytes(&self.message.header.properties)
    }
}

/// How one call ended, and what it cost.
#[derive(Clone, Debug)]
pub struct CallReport {
    /// How it ended.
    pub end: CallEnd,
    /// Fuel burnt by this call, instantiation included.
    pub fuel: u64,
    /// The end of what the guest wrote so far: it goes into the dead-letter record.
    pub log_tail: String,
}

/// What a whole task cost, for its record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TaskCost {
    /// Fuel burnt.
    pub fuel: u64,
    /// Largest linear memory of any instance, in bytes.
    pub peak_memory: u64,
    /// Time inside the guest, in microseconds, waits in the host excluded where they can be told.
    pub guest_micros: u64,
    /// The end of standard output, standard error and log calls.
    pub log_tail: String,
    /// Bytes of log that were cut.
    pub log_cut: u64,
    /// What was asked for without a grant, each once, with how often.
    pub refused: Vec<Refusal>,
}

/// Something asked for without a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// `put orders`, `connect 10.0.0.1:80`, ...
    pub what: String,
    /// How often.
    pub times: u64,
}
