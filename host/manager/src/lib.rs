//! The queue manager: one loop that evaluates queues and starts tasks, and the sessions that tasks
//! run in.
//!
//! Each folder imports only those below it; `tests/tidy` holds the order.
//!
//! | Folder | What |
//! |---|---|
//! | [`worker`] | runs another machine's tasks |
//! | [`queue_manager`] | opens, runs and ends it all |
//! | [`api`] | what front doors call |
//! | [`scheduler`] | the loop; only it writes gates, tables and the ledger |
//! | [`tasks`] | one task's unit of work, and the seam to the sandbox |
//! | [`queues`] | per-queue shared state, wake-ups, the loop's inbox |
//! | [`observe`] | metrics, traces, records |
//! | [`contract`] | plain types that cross threads; the seams to time and chance |
//!
//! Refuses to do: know wasmtime, HTTP, or files other than the in-flight file.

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
