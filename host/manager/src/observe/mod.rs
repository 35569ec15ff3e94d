//! What is kept for people and monitoring systems: metrics, traces, task records, failed units.
//!
//! Nothing that handles a message waits for any of it.

pub mod metrics;
pub mod traces;
