//! Reads request bodies that may exceed `body-limit`. Each kind has its own memory pool.

use std::sync::Arc;
use std::time::Duration;

use axum::body::BodyDataStream;
use axum::http::request::Parts;
use oncue_access::quota::{Holder, Pool};
use oncue_manager::contract::channel::MAX_REQUEST_BYTES;
use oncue_manager::contract::worker_protocol::MAX_EXCHANGE_BYTES;
use oncue_service::Operation;

use super::body::{Payload, named_length};
use crate::error::Problem;
use crate::options::ServerOptions;

/// The slowest upload rate that is tolerated for a large message batch from another queue manager,
/// in bytes per second. The request's timeout is extended by the time that the batch would take at
/// this rate.
const MIN_PACE: u64 = 256 << 10;

/// A separate memory budget for oversized message batches from other queue managers.
///
/// These batches must be accepted even though they exceed `body-limit`. The sender has already
/// accepted the messages and cannot drop them, so a rejection would block all its later messages
/// permanently.
pub(crate) struct LargeBatches(Arc<Pool>);

impl LargeBatches {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        Self(Pool::new(
            options.body_memory,
            "bytes for large batches",
            Some("body-limit"),
            options.security.access.overload(),
        ))
    }

    /// Returns whether a request qualifies as an oversized batch from another queue manager. It
    /// does if its length is above `body-limit` but within `MAX_REQUEST_BYTES`, and its sender is
    /// authorised to send batches.
    pub(crate) fn takes(options: &ServerOptions, parts: &Parts) -> bool {
        let is_large = |length| length > options.body_limit as u64 && length <= MAX_REQUEST_BYTES;
        let sender = || {
            options
                .security
                .access
                .peek(crate::credentials::bearer(&parts.headers))
        };
        named_length(&parts.headers).is_some_and(is_large)
            && sender().is_some_and(|sender| Operation::ReceiveBatch.is_open_to(&sender))
    }

    pub(crate) async fn read(
        &self,
        options: &ServerOptions,
        holder: Holder,
        parts: &Parts,
        body: &mut BodyDataStream,
    ) -> Result<Payload, Problem> {
        let length = named_length(&parts.headers).unwrap_or_default();
        let wider = ServerOptions {
            body_limit: usize::try_from(length).unwrap_or(options.body_limit),
            body_time: options.body_time + Duration::from_secs(length / MIN_PACE),
            ..options.clone()
        };
        Payload::buffer(&wider, self.0.share(holder), parts, body).await
    }
}

/// The size of the memory pool for requests from workers, as a multiple of the maximum size of one
/// such request.
const BODIES_AT_ONCE: usize = 64;

/// A separate memory budget for the requests in which remote workers return results and fetch new
/// work.
///
/// If they shared the budget for puts, a flood of puts could block the workers that empty the
/// queues. They also have their own size limit, because handlers' output may exceed `body-limit`.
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
                options.security.access.overload(),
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
