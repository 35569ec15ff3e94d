//! Plain data types that are passed between threads and crates: commands, views, errors and task
//! descriptions.
//!
//! This module imports no other module of the crate.

pub mod amqp;
pub mod channel;
pub mod command;
pub mod consumer;
pub mod database;
pub mod database_command;
pub(crate) mod death_history;
pub mod declared;
pub mod definition_set;
pub mod error;
pub mod failures;
pub mod home;
pub mod hosts;
pub mod idempotency;
pub mod link;
pub mod numbers;
pub(crate) mod original_put;
pub mod plugin;
pub mod port;
pub mod probe;
pub mod put;
pub mod recording;
pub mod replay;
pub mod reply;
pub mod rollout;
pub mod routing;
pub mod secrets;
pub mod state_value;
pub mod status;
pub mod target;
pub mod task;
pub mod task_record;
pub mod time;
pub(crate) mod trace_headers;
pub mod transfer;
mod transit;
pub(crate) mod waiting;
pub mod worker;
pub mod worker_protocol;

pub use oncue_store::{clock, cluster, random};
