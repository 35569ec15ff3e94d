//! Summaries of the failures on a queue or on a plugin's queues.

pub use oncue_api_types::{FailuresView, LastFailure};
