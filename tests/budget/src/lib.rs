//! Limits the work that a message may cost, using counts that do not depend on timing.
//!
//! `budget.toml` has an entry for each cost. The `oncue-budget` command counts the instructions of
//! the code paths in [`paths`]. The test `tests/whole` counts the syncs, allocations, copies and
//! trigger evaluations of a message from put to commit. Both use [`budget`] to check the results.
//!
//! This crate does not measure time; `tests/bench` does.

#![forbid(unsafe_code)]

pub mod budget;
pub mod paths;
pub mod rig;
mod values;
