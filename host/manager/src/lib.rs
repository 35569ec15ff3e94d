//! The queue manager: one loop that evaluates queues and starts tasks, and the sessions that tasks
//! run in.
//!
//! Start at [`main_loop`] for what happens when, at [`trigger_process`] for steps 10 to 66, at
//! [`tasks`] for the seam to the sandbox, at [`handle`] for what applications and operators may do.
//! The loop owns gates, indicators, counts and the ledger; nothing else writes them.
//!
//! Refuses to do: know wasmtime, HTTP, or files other than the in-hand file.

pub mod api;
pub mod contract;
pub mod observe;
pub mod queue_manager;
pub mod queues;
pub mod scheduler;
pub mod tasks;

pub use api::Handle;
pub use contract::clock::{Clock, ManualClock, SystemClock};
pub use contract::error::ApiError;
pub use queue_manager::{ManagerConfig, QueueManager};
pub use scheduler::main_loop::Manager;
