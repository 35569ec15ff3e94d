//! Triggering decides when a task is started for a queue. It is a procedure of numbered steps, and
//! the numbers also appear in logs and in the manual.
//!
//! [`rule`] decides from the current state whether another task should run. [`gate`] holds a
//! queue's state between evaluations. [`process`] performs steps 10 to 68, using
//! [`crate::admission`], [`crate::queue_table`] and [`crate::process_table`]. [`hold`] lists the
//! reasons for not starting a task.
//!
//! The caller starts the task between steps 64 and 66, and persists the trigger's control record.

use std::fmt;

use serde::{Deserialize, Serialize};

pub mod channel;
pub mod explain;
pub mod gate;
pub mod hold;
pub mod message;
pub mod process;
pub mod rule;
#[cfg(test)]
pub(crate) mod scene;
pub mod step;

pub use explain::{Condition, ConditionSource, Explanation, conditions, explain};
pub use gate::{
    BackOffState, Control, ControlRecord, Gate, HeldStart, InProcess, Pending, TaskEnd,
};
pub use hold::{HoldReason, PausedBy};
pub use message::{TriggerMessage, TriggerRecord};
pub use process::{Ask, End, Report, Start, finish, run};
pub use rule::{Cause, Facts, Verdict, evaluate};
pub use step::{Step, Trace};

/// A task id. Ids are unique within a host and increase over time.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct TaskId(pub u64);

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
