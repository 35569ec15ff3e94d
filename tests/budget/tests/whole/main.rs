//! Counts the work that one message causes from put to commit, including the trigger and a task in
//! the real sandbox. No time is measured.
//!
//! Threads batch their work differently in each run, so the limits in `budget.toml` are upper
//! bounds that hold for every thread schedule.

#![deny(unsafe_op_in_unsafe_fn)]

mod allocations;
mod counts;
mod host;
mod idle;
mod idle_memory;
