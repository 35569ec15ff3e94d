//! The worker's end of its exchanges with a host.

mod client;

pub use self::client::OwnerClient;

pub(crate) const EXCHANGE: &str = "/v1/workers/exchange";

/// The number of bytes of a component that one response carries.
pub(crate) const PIECE_BYTES: usize = 512 << 10;
