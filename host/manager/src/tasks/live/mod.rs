//! The live session, whose operations act on the real store. Its handler's queue and state changes
//! go into a unit of work, which is then committed or backed out. Requests are committed at once.

mod batch;
pub(super) mod call;
mod dead_letter_exchange;
mod drain;
pub(super) mod failures;
mod fetch_size;
mod gets;
mod idle_wait;
mod mode;
pub(super) mod pipeline;
pub(super) mod polling;
mod recording;
mod request_keys;
mod request_retries;
mod requests;
mod rollout;
pub(super) mod session;
mod settle;
mod shared_limits;
pub(super) mod sql;
mod submitted;
mod trigger_style;
mod unbatching;
