//! The parts of the embedded store that only a [shared store](crate::cluster) uses.
//!
//! Every host keeps a local copy of the tables. A follower applies the shared log to its copy, and
//! opens the copy as a store when it wins the lease.

mod base_check;
pub(super) mod base_snapshot;
pub(super) mod copy;
pub(super) mod follower;
mod gap_check;
pub(super) mod owner;
pub(super) mod salvaged_copy;
mod salvaged_losses;
mod term_history;
