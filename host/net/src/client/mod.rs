//! HTTP clients for other hosts, with the one connection pool and the one failover rule.

mod failover;
mod peer;
mod peers;
mod pool;

pub use failover::{Attempt, Failover};
pub use peer::Peer;
pub use peers::{Peers, Reach, TRANSFERS_PATH};
pub use pool::{Connection, Pool};
