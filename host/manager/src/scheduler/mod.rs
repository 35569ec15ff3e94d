//! The loop. It alone writes gates, indicators, the tables and the ledger.
//!
//! [`main_loop`] has one turn; every other file is one job of that turn.

pub(crate) mod alarm_queues;
pub mod alarms;
pub(crate) mod channels;
pub(crate) mod checkpoint;
pub(crate) mod clock_steps;
pub mod commits;
mod dead_letter_alarms;
pub mod definition_set;
pub mod definitions;
pub mod due;
mod failure_views;
pub(crate) mod holders;
pub(crate) mod homes;
pub(crate) mod host_alarms;
pub mod inheritance;
mod interrupted_tasks;
pub(crate) mod machines;
pub mod main_loop;
pub mod numbers;
pub(crate) mod orders;
pub mod plugins;
mod progress_alarms;
pub mod recovery;
pub(crate) mod requesters;
pub mod retention;
pub(crate) mod rollouts;
pub(crate) mod rows;
pub mod schedules;
mod staged;
pub(crate) mod store_state;
pub(crate) mod suspects;
pub mod sweep;
pub(crate) mod targets;
pub(crate) mod task_ends;
pub mod trigger_process;
pub(crate) mod unserved;
mod upgrade;
pub mod views;
