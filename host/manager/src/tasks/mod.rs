//! Tasks, and the interface to the sandbox that runs them.
//!
//! A [`TaskHost`] runs a guest and passes its calls to a [`TaskSession`], which is the guest's only
//! access to queues and state. There are three kinds of session. They implement `mode::Mode`, and
//! each contains a [`Task`] with the state that all three need.
//!
//! | Module | Purpose |
//! |---|---|
//! | `live` | a session that works on the store |
//! | `replay` | a session that returns recorded results |
//! | `proxy` | a session on a worker, which forwards calls to the owner |
//! | `remote` | the owner's side of that: applies a worker's calls to a live session |
//! | `channel` | the task that sends a channel's batches; it has no guest and no session |

pub(crate) mod channel;
pub(crate) mod commit_errors;
pub mod drain;
mod grants;
mod handler;
mod host;
pub(crate) mod live;
mod memory;
mod mode;
mod notes;
mod open_unit;
pub mod output;
pub(crate) mod progress;
pub(crate) mod proxy;
mod publish;
mod publish_counts;
pub mod puts;
mod reads;
mod recorder;
pub(crate) mod remote;
pub mod replay;
pub(crate) mod request_marks;
mod request_positions;
pub(crate) mod rollout;
mod round_trips;
pub(crate) mod seats;
mod session;
pub mod state;
mod state_calls;
pub(crate) mod target;
mod task;
mod traces;
pub mod trigger_style;
pub(crate) mod worker_session;

pub use handler::Handler;
pub use host::{StartError, TaskHost};
pub use live::failures::MAX_BODY_BYTES;
pub use live::pipeline::PIPELINE_UNITS;
pub use round_trips::RoundTrips;
pub use seats::WorkerSeat;
pub use session::TaskSession;
pub use task::Task;
