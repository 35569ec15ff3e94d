//! Targets as people see them, and what an operator may do to a circuit.

use oncue_core::names::{QueueName, TargetName};
use oncue_core::time::Timestamp;
use serde::Serialize;

/// Targets that are listed, and that have metrics.
pub const MAX_LISTED: usize = 1_000;

/// Queues of one target that are named.
pub const MAX_NAMED: usize = 100;

/// All targets.
#[derive(Clone, Debug, Serialize)]
pub struct TargetsView {
    /// How many there are, those included that are not listed.
    pub defined: usize,
    /// Open circuits first, then by name.
    pub targets: Vec<TargetView>,
}

/// A target with the limits that hold.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct TargetView {
    pub name: TargetName,
    /// The first of its queues.
    pub queues: Vec<QueueName>,
    /// Tasks in process.
    pub running: u64,
    pub max_tasks: Option<u32>,
    pub rate: Option<String>,
    /// Queues that wait to start a task.
    pub waiting: u64,
    /// `off`, `closed`, `open` or `probing`.
    pub circuit: &'static str,
    /// The circuit in words, unless it is off.
    pub detail: Option<String>,
    /// How often it has opened since the host started.
    pub opened: u64,
    /// From when on the next probe may start, while it is open.
    pub next_probe: Option<Timestamp>,
}

impl TargetView {
    /// Whether its circuit is open, with or without a probe under way.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.next_probe.is_some()
    }
}

/// What an operator does to a circuit.
#[derive(Clone, Copy, Debug)]
pub enum CircuitAction {
    /// End the pause before the next probe.
    Probe,
    /// Close it without a probe.
    Close,
}
