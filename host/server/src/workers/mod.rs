//! The worker's end of its exchanges with a host.

mod client;

pub use self::client::OwnerClient;

pub(crate) const EXCHANGE: &str = "/v1/workers/exchange";

/// Bytes of a component in one answer.
pub(crate) const PIECE_BYTES: usize = 512 << 10;
