//! What a task is given and what it reports: plain values between the manager and a sandbox.

use std::sync::Arc;

pub use oncue_api_types::{Refusal, TaskCost};
use oncue_core::definition::{ProcessAttributes, QueueAttributes};
use oncue_core::message::{Body, Message};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::outcome::CallEnd;
pub use oncue_core::process_table::ComponentVersion;
pub use oncue_core::trigger::TaskId;
use oncue_core::trigger::message::TriggerMessage;
use serde::{Deserialize, Serialize};

/// Everything settled at step 62 about a task that is about to start.
#[derive(Clone, Debug)]
pub struct TaskSpec {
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

/// A message in a task's hand.
#[derive(Clone, Debug)]
pub struct Delivered {
    /// Where it was taken from.
    pub queue: QueueName,
    /// The message, with its moments by the wall clock.
    pub message: Message,
    /// What was added to them for that; the clock may be set while the message is in flight.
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
        body + super::put::property_bytes(&self.message.header.properties)
    }
}

/// How one call ended, and what it cost.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CallReport {
    /// How it ended.
    pub end: CallEnd,
    /// Fuel burnt by this call, instantiation included.
    pub fuel: u64,
    /// The end of what the guest wrote so far: it goes into the dead-letter record.
    pub log_tail: String,
}
