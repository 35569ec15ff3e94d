//! HTTP clients for other hosts. They all share the same connection pooling and failover logic.

mod failover;
mod mismatch;
mod peer;
mod peers;
mod pool;

pub use failover::{Attempt, Failover};
pub use mismatch::{CallError, Mismatch};
pub use peer::Peer;
pub use peers::{Peers, Reach, TRANSFERS_PATH};
pub use pool::{Connection, Pool};
