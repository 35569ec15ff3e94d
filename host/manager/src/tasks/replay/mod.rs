//! Record and replay. Every input of a guest passes its session, which either notes it or, in a
//! replay, takes it from a recording.
//!
//! | Module | What |
//! |---|---|
//! | `recorder` | the inputs of the running call, within bounds |
//! | `failure` | makes a recording of them when the call fails |
//! | `player` | hands a recording out again, and notices differences |
//! | `queue_calls` | calls to queues and state, both ways |
//! | `sandbox_calls` | clocks, random numbers and HTTP, both ways |

mod failure;
mod player;
mod queue_calls;
mod recorder;
mod sandbox_calls;

pub(crate) use player::Player;
pub(crate) use recorder::Recorder;
pub use recorder::Slot;
