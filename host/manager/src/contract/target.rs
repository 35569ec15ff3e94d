//! Views of targets (the external services that handlers call), and operator actions on their
//! circuit breakers.

pub use oncue_api_types::{TargetView, TargetsView};

/// The maximum number of targets in a listing and in the metrics.
pub const MAX_LISTED: usize = 1_000;

/// The maximum number of queue names listed for one target.
pub const MAX_NAMED: usize = 100;

/// An operator's action on a circuit breaker.
#[derive(Clone, Copy, Debug)]
pub enum CircuitAction {
    /// Tests the target now instead of waiting for the next scheduled probe.
    Probe,
    /// Closes the circuit breaker without testing the target.
    Close,
}
