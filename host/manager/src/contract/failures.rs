//! What has failed on a queue, or on the queues of a plugin, as lists show it.

pub use oncue_api_types::{FailuresView, LastFailure};
