//! The layer between the protocols and the queue manager.
//!
//! A front end opens a [`Call`] for each request, and invokes typed operations on its [`Session`].
//! Every operation is authorised, limited, audited, redacted and routed to its queue's home here,
//! according to its [`Operation`].
//!
//! This crate knows no protocol: no URL, header or status code. It does not hand out the manager's
//! handle, so a front end cannot skip a check.

#![forbid(unsafe_code)]

mod blocking;
mod call;
mod change_lock;
mod connections;
mod doctor;
mod entrance;
mod error;
mod homes;
mod hosts;
mod journal;
mod key_reuse;
mod limits;
mod need;
mod operation;
pub mod operations;
mod redaction;
mod reply_to;
mod service;
mod session;

pub use blocking::run_blocking;
pub use call::{Call, Reply};
pub use connections::{ClientInfo, ConnectionCounters, Disconnect, Login, Registration};
pub use doctor::{CheckState, Doctor, Finding, diagnose};
pub use entrance::WorkerAssets;
pub use homes::{Home, HomeLink};
pub use hosts::view as hosts_view;
pub use limits::{Bounds, Limits};
pub use need::Need;
pub use oncue_manager::contract::error::NEEDS_OBSERVE;
pub use operation::{Admission, AnsweredBy, Effect, Operation};
pub use service::{Backend, Config, Service};
pub use session::{Session, Waiter};
