//! Plain types that cross threads and crates: commands, views, errors, and what a task is.
//!
//! The lowest folder: it imports no other.

pub mod clock;
pub mod command;
pub mod error;
pub mod idempotency;
pub mod plugin;
pub mod port;
pub mod put;
pub mod status;
pub mod time;
