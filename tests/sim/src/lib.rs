//! The simulator: the production manager, core and store in one thread, under faults drawn from a
//! seed. `tests/sim/README.md` says how to use it.
//!
//! | Part | Job |
//! |---|---|
//! | `mode`, `plan` | what a seed stands for: a setup and a list of steps |
//! | `run`, `world`, `cluster` | carry a plan out, on one host or on three |
//! | `database`, `fiber` | what those three share, and how they wait for it |
//! | `fleet` | managers and workers on a network |
//! | `spread`, `scale` | carry a plan out on a fleet and audit it; count what a large one costs |
//! | `payments` | carry a plan out on a manager whose handlers use a database, and audit it |
//! | `consumers` | carry a plan out on a manager with subscribed clients, and audit it |
//! | `machine` | what outlives a process: disk, tables, clock |
//! | `host` | one process: the product, with scripted handlers and clients |
//! | `oracle` | predicts, without calling a rule of the product |
//! | `auditor` | compares what the host does with the prediction |
//! | `shrink`, `report` | make a failure short and repeatable |

#![cfg(feature = "canaries")]

#[macro_use]
mod auditor;
pub mod canaries;
mod cluster;
mod consumers;
mod database;
mod fiber;
mod fleet;
mod host;
mod machine;
mod mode;
mod oracle;
mod payments;
mod plan;
pub mod report;
mod run;
pub mod scale;
mod shrink;
mod spread;
mod world;

pub use auditor::{Finding, Promise};
pub use mode::Mode;
pub use plan::Plan;
pub use run::{Run, run, run_traced};
pub use shrink::shrink;
