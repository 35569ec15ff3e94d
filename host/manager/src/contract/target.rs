//! Targets as people see them, and what an operator may do to a circuit.

pub use oncue_api_types::{TargetView, TargetsView};

/// Targets that are listed, and that have metrics.
pub const MAX_LISTED: usize = 1_000;

/// Queues of one target that are named.
pub const MAX_NAMED: usize = 100;

/// What an operator does to a circuit.
#[derive(Clone, Copy, Debug)]
pub enum CircuitAction {
    /// End the pause before the next probe.
    Probe,
    /// Close it without a probe.
    Close,
}
