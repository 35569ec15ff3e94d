//! The scheduler, a single-threaded loop that alone updates trigger state, the definition tables
//! and resource accounting.
//!
//! [`main_loop`] runs one iteration. Each feature (alarms, machines, targets, schedules, homes,
//! channels) is a type that owns its state and borrows the rest, usually the `Catalog` or the
//! `Context`. `Manager` coordinates those types during an iteration, a command or recovery.

pub(crate) mod alarm_queues;
pub mod alarms;
pub(crate) mod catalog;
pub(crate) mod channels;
pub(crate) mod checkpoint;
pub(crate) mod clock_steps;
pub(crate) mod commands;
pub mod commits;
pub(crate) mod consumed;
pub(crate) mod context;
pub(crate) mod databases;
pub(crate) mod dead_letter_alarms;
pub mod declared;
mod definition_set;
pub mod definitions;
pub mod due;
mod exchanges;
pub(crate) mod expired_state;
mod expiry_log;
mod expiry_scans;
mod failure_views;
pub(crate) mod homes;
pub(crate) mod host_alarms;
pub mod inheritance;
mod interrupted_tasks;
mod lost_settings;
pub(crate) mod machines;
pub mod main_loop;
pub(crate) mod notes;
mod overridden_tables;
mod overridden_trigger;
pub mod plugins;
pub(crate) mod progress_alarms;
pub(crate) mod recent_losses;
pub mod recovery;
pub(crate) mod restarts;
pub mod retention;
pub(crate) mod rollouts;
pub(crate) mod rows;
mod saved_alarms;
pub mod schedules;
mod staged;
pub(crate) mod stale_marks;
pub(crate) mod stats;
pub(crate) mod store_state;
mod stranded;
pub(crate) mod suspects;
pub mod sweep;
mod takeover;
pub(crate) mod targets;
pub(crate) mod task_ends;
pub(crate) mod task_table;
mod topology;
pub mod trigger_process;
pub(crate) mod unserved;
mod upgrade;
pub mod views;
