//! What workers need of HTTP beside their routes: the host's files and secrets, bounds of their
//! own, and the client at their end.

mod client;
mod entrance;

use std::io;
use std::sync::{Arc, Once};

use axum::body::BodyDataStream;
use axum::http::request::Parts;
use oncue_access::quota::{Holder, Pool};
use oncue_access::throttle::IdentityThrottle;
use oncue_manager::contract::exchange::MAX_EXCHANGE_BYTES;
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::contract::worker::MAX_WORKERS;

pub use self::client::OwnerClient;
pub(crate) use self::entrance::AuditedEntrance;
use crate::app::ServerOptions;
use crate::error::Problem;
use crate::extract::Payload;

pub(crate) const EXCHANGE: &str = "/v1/workers/exchange";

/// Bytes of a component in one answer.
pub(crate) const PIECE_BYTES: usize = 512 << 10;

/// Requests that a worker has open: two exchanges, a component, and one that it gave up.
const REQUESTS: usize = 4;

/// Joins of one token before its rate limit applies: a full fleet can reconnect twice in a row.
const JOINS_BURST: usize = 2 * MAX_WORKERS;

/// Memory for the bodies of all exchanges, as a multiple of the longest.
const BODIES_AT_ONCE: usize = 64;

type ReadPiece = dyn Fn(&ComponentVersion, u64, u64) -> io::Result<Vec<u8>> + Send + Sync;
type ReadSignatures = dyn Fn(&ComponentVersion) -> Vec<String> + Send + Sync;
type ReadSecret = dyn Fn(&str) -> Result<String, String> + Send + Sync;

/// Reads what a host hands to its workers. Each function may block.
#[derive(Clone)]
pub struct Supplies {
    /// A piece of a version's file, by offset and greatest length.
    pub piece: Arc<ReadPiece>,
    pub signatures: Arc<ReadSignatures>,
    /// A secret's value, by its name.
    pub secret: Arc<ReadSecret>,
}

impl std::fmt::Debug for Supplies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Supplies")
    }
}

/// What the routes for workers share.
pub(crate) struct Workers {
    pub(crate) places: Arc<Pool>,
    pub(crate) bodies: ExchangeBodies,
    joins: Arc<IdentityThrottle>,
    /// Starts the manager's end of all exchanges, at the first.
    pub(crate) serving: Once,
}

impl Workers {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        Self {
            places: Pool::new(MAX_WORKERS * REQUESTS, "places for workers", None),
            bodies: ExchangeBodies::new(options),
            joins: Arc::new(IdentityThrottle::new(JOINS_BURST)),
            serving: Once::new(),
        }
    }
}

/// Memory apart from that of puts: `body-limit` does not bound what a handler writes, and a flood
/// of puts must not stop the work that empties the queues.
pub(crate) struct ExchangeBodies {
    options: ServerOptions,
    pool: Arc<Pool>,
}

impl ExchangeBodies {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        Self {
            options: ServerOptions {
                body_limit: MAX_EXCHANGE_BYTES,
                ..options.clone()
            },
            pool: Pool::new(
                MAX_EXCHANGE_BYTES * BODIES_AT_ONCE,
                "bytes for workers",
                None,
            ),
        }
    }

    pub(crate) async fn read(
        &self,
        holder: Holder,
        parts: &Parts,
        body: &mut BodyDataStream,
    ) -> Result<Payload, Problem> {
        Payload::buffer(&self.options, self.pool.share(holder), parts, body).await
    }
}
