//! Observability data: metrics, traces, task records and failed units of work.
//!
//! Message handling never waits for this module.

pub mod alarm_counts;
pub mod failed_units;
pub(crate) mod history;
pub(crate) mod masking;
pub mod metrics;
pub mod records;
pub mod snapshot;
pub(crate) mod stored_recordings;
pub mod traces;
