//! Assembles a host or a worker from its parts, runs it, and shuts it down in order.
//!
//! This crate parses no command line and is not a client of `/v1`. It receives settings as
//! [`config::Flags`].
//!
//! | Module | Purpose |
//! |---|---|
//! | [`serve`], [`worker`] | the entry points of `oncue serve` and `oncue worker` |
//! | `shared` | a host of a shared store, and its failover loop |
//! | [`host`], [`listener`], [`capacity`], [`network`] | a host's parts, built from the settings |
//! | [`ready_line`] | the line that a host prints when it is ready |
//! | `amqp` | the AMQP listener, if it is turned on |
//! | [`config`] | settings and their origins; the token and certificates that they name |
//! | [`home`], [`host_lock`] | the data directory |
//! | [`doctor`] | checks of the machine and the directories |
//! | [`log`], `otlp`, `notify`, [`signals`] | the log, traces, systemd and signals |

mod amqp;
pub mod build;
pub mod capacity;
pub mod config;
mod connections;
pub mod doctor;
mod exit;
mod for_workers;
pub mod home;
pub mod host;
pub mod host_lock;
pub mod listener;
pub mod log;
mod log_output;
mod log_targets;
mod machine;
pub mod network;
mod notify;
mod otlp;
mod panic_hook;
mod peers;
mod put_back;
pub mod ready_line;
mod security;
pub mod serve;
mod shared;
pub mod signals;
pub mod store_ids;
mod store_settings;
pub mod worker;

pub use shared::{mark_restore_begun, record_restore, saved_file_versions};
