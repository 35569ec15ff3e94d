//! The queue manager: a scheduler loop that evaluates queues and starts tasks, and the sessions in
//! which tasks run.
//!
//! Each module imports only the modules listed below it. `tests/tidy` enforces the order.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`worker`] | runs tasks for another machine |
//! | [`queue_manager`] | starts, runs and shuts down a queue manager |
//! | [`api`] | the interface that front ends call |
//! | [`scheduler`] | the loop that owns trigger state, definitions and resource accounting |
//! | [`tasks`] | a task's units of work, and the interface to the sandbox |
//! | [`queues`] | shared per-queue state, wake-ups and the scheduler's inbox |
//! | [`observe`] | metrics, traces and task records |
//! | [`contract`] | plain types that cross threads, and the clock and random interfaces |
//!
//! The crate does not depend on wasmtime or HTTP, and uses no file except the in-flight file.

pub mod api;
pub mod contract;
pub mod observe;
pub mod queue_manager;
pub mod queues;
pub mod scheduler;
pub mod tasks;
pub mod worker;

pub use api::Handle;
pub use contract::clock::{Clock, ManualClock, SystemClock};
pub use contract::error::ApiError;
pub use oncue_store::panics;
pub use queue_manager::{ManagerConfig, QueueManager};
pub use scheduler::main_loop::Manager;
