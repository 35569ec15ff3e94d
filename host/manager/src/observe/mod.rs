//! What is kept for people and monitoring systems: metrics, traces, task records, failed units.
//!
//! Nothing that handles a message waits for any of it.

pub mod alarm_counts;
pub mod failed_units;
pub(crate) mod history;
pub(crate) mod masking;
pub mod metrics;
pub mod records;
pub mod snapshot;
pub(crate) mod stored_recordings;
pub mod traces;
