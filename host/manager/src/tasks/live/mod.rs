//! The live session, whose operations act on the real store. Everything that its handler does goes
//! into a unit of work, which is then committed or backed out.

pub(super) mod call;
mod drain;
pub(super) mod failures;
mod gets;
mod idle_wait;
mod mode;
pub(super) mod pipeline;
pub(super) mod polling;
mod recording;
mod requests;
mod rollout;
pub(super) mod session;
mod settle;
mod shared_limits;
pub(super) mod sql;
mod trigger_style;
