//! What a worker and its owner send each other. The rules are in `host/docs/design/workers.md`.
//!
//! Exchanges carry two [`stream`]s of bytes, one each way, and those carry [`frames`].

use bytes::Bytes;
use oncue_core::names::WorkerName;
use oncue_core::time::Millis;
use serde::{Deserialize, Serialize};

use self::stream::{FIRST_SEGMENT_BYTES, SEGMENT_BYTES};
use super::worker::Offer;

pub mod frames;
pub mod stream;

/// The version of the protocol. Both ends must have the same.
pub const PROTOCOL: u32 = 1;

/// The longest request or response, in bytes. Larger messages go in pieces.
pub const MAX_EXCHANGE_BYTES: usize = 2 << 20;

/// The longest that the owner holds a request, where it gives up on a worker after `timeout`.
pub(crate) fn longest_hold(timeout: Millis) -> Millis {
    timeout / 5
}

/// Where a worker's requests come in. That of its join serves it for as long as it has the seat.
pub trait Entrance: Send + Sync {
    /// Decides whether another worker may join with this token. `own` workers are connected with
    /// the same identity, and `others` with other identities.
    ///
    /// # Errors
    /// The refusal that the worker receives.
    fn admit(&self, _own: usize, _others: usize) -> Result<(), super::error::ApiError> {
        Ok(())
    }

    /// The worker has got a new seat.
    fn joined(&self, worker: &WorkerName);

    /// The present value of a secret, for a task that is about to start there.
    ///
    /// # Errors
    /// Why the task cannot start.
    fn secret(&self, worker: &WorkerName, name: &str) -> Result<String, String>;
}

/// From the worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    Join(Join),
    Poll(Poll),
}

/// Asks for a seat. A repeat gets the same one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Join {
    pub protocol: u32,
    /// Drawn when the worker starts: tells two of one name apart.
    pub incarnation: u64,
    /// Counts its seats. It has stopped all tasks of earlier ones.
    pub term: u64,
    pub offer: Offer,
}

/// Brings bytes and asks for some.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Poll {
    pub seat: u64,
    /// Rises with each request. A higher one ends the wait of those before it.
    pub number: u64,
    /// The owner may hold it until there is something to send.
    pub may_wait: bool,
    /// The longest segment that its link is known to carry in time, either way.
    pub max_bytes: Option<usize>,
    pub segment: Segment,
}

impl Poll {
    /// The longest segment of the response, in bytes.
    pub(crate) fn segment_bytes(&self) -> usize {
        let wanted = self.max_bytes.unwrap_or(SEGMENT_BYTES);
        wanted.clamp(FIRST_SEGMENT_BYTES, SEGMENT_BYTES)
    }
}

/// A part of the sender's stream, and how much it has of the other one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Segment {
    pub offset: u64,
    pub bytes: Bytes,
    pub received: u64,
}

/// From the owner.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    Joined {
        seat: u64,
        manager: String,
        /// After so long a silence the seat is gone.
        timeout: Millis,
    },
    Segment(Segment),
    /// Why the seat is gone. The worker stops its tasks and joins anew.
    NoSeat(String),
}
