//! `oncue run`, `oncue test` and `oncue replay`, which run a handler without a host.
//!
//! The plugin is loaded as a host would load it, and runs on a test [`bench`]: the real queue
//! manager and sandbox over an in-memory store. The result is judged by a [`ledger`] of the store's
//! commits. This module does not reimplement queues, tasks or units of work.
//!
//! | Module | Purpose |
//! |---|---|
//! | `plugin` | loads the plugin, using the user's compile cache |
//! | `case`, `body`, `numbers` | read and write golden test cases |
//! | `job` | converts a case's input into requests to the queue manager |
//! | `bench`, `ledger`, `probe` | run the handler, and record its commits and host calls |
//! | `responses`, `live` | record and play back HTTP and SQL, and connect real databases |
//! | `observed` | collects the results of a run |
//! | `diff` | compares the results with the expected ones |
//! | `refusals` | reports invalid queue names and missing grants |
//! | `faults`, `fuel`, `verdict` | inject faults and check the handler's reaction |
//! | `one_shot`, `suite` | implement `oncue run` and `oncue test` |
//! | `replay` | implements `oncue replay` |
//! | `trial`, `report`, `junit` | hold the results, and format them as text, JSON or JUnit XML |

mod bench;
mod body;
mod case;
mod diff;
mod fault_kind;
mod faults;
mod fuel;
#[doc(hidden)]
pub mod fuzzing;
mod ids;
mod job;
mod junit;
mod ledger;
mod live;
mod numbers;
mod observed;
mod one_shot;
mod plugin;
mod probe;
mod profile;
mod refusals;
mod reordering;
pub mod replay;
mod report;
mod responses;
mod saved;
mod suite;
mod trial;
mod verdict;

pub use fault_kind::FaultKind;
pub use one_shot::{empty_call, run};
pub use plugin::cache_folder;
pub use suite::test;
