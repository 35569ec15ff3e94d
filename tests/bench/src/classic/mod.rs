//! The classic triggering architecture, built on oncue's own store and runtime. The manager puts a
//! trigger message on an initiation queue, and a separate monitor reads it and starts the
//! application.
//!
//! The model follows the classic design, and favours it wherever the two differ:
//!
//! - Triggers fire for `first` and `every`, and again when the last task ends with messages left.
//!   The manager's own trigger rule decides this, with the classic conditions.
//! - Instead of starting a task, the host puts a non-persistent trigger message of the classic size
//!   on the initiation queue.
//! - The monitor is a child process that gets one trigger message at a time over a keep-alive HTTP
//!   connection. It acknowledges each message concurrently with its next step.
//! - A classic monitor starts a program, which connects, opens the queue and drains it. This
//!   monitor only sends a start number over an open connection. The host then runs the task in its
//!   pooled sandbox, with all of oncue's optimisations.
//! - Trigger messages accumulate on the initiation queue, up to `max-tasks` per queue. Further
//!   starts stay pending in the manager, so nothing overflows or is lost.
//!
//! The two sides therefore differ only in the path from the trigger rule to the task's start.

mod host;
mod load;
mod monitor;

pub(crate) use host::{Host, Initiation, Shape};
pub(crate) use load::{closed, open, outage};
pub(crate) use monitor::{MONITOR, Monitor, run as monitor};
