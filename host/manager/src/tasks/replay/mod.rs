//! A session that runs a handler again on the recorded inputs of a failed call. It reaches neither
//! a store nor the network.

mod missed_errors;
mod player;
pub(super) mod session;
mod transactions;

pub use super::recorder::Slot;
