//! Matches a retried handler's requests with those of earlier attempts.
//!
//! A request's key contains its position among all requests of the call. If a retry adds or skips
//! a request, the positions shift. The retry must then use the earlier position, or it would send
//! the request again or get the reply to another request.

use oncue_core::names::QueueName;
use sha2::{Digest as _, Sha256};

/// The position, destination and content of a request that a handler has made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentRequest {
    /// The number in the request's idempotency key.
    pub(super) position: u32,
    /// A truncated hash of the destination queue's name.
    pub(super) queue: [u8; 6],
    /// A hash of the request's content.
    pub(super) fingerprint: [u8; 6],
    /// Whether the host refused the request, for example because its queue was full.
    pub(crate) is_refused: bool,
}

impl SentRequest {
    pub(crate) fn new(position: u32, queue: &QueueName, fingerprint: [u8; 6]) -> Self {
        let hash = Sha256::digest(queue.as_str().as_bytes());
        Self {
            position,
            queue: std::array::from_fn(|index| hash[index]),
            fingerprint,
            is_refused: false,
        }
    }

    /// Returns whether both requests have the same position and queue, and thus the same key.
    pub(crate) fn has_key_of(&self, other: &Self) -> bool {
        (self.position, self.queue) == (other.position, other.queue)
    }

    fn is_identical(&self, other: &Self) -> bool {
        (self.queue, self.fingerprint) == (other.queue, other.fingerprint)
    }
}

/// The maximum number of refused requests that are recorded for one message.
const MAX_REFUSED: usize = 16;

/// The requests of a handler's earlier attempts, and the progress of the current attempt.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestPositions {
    /// The requests that earlier attempts sent.
    earlier: Vec<SentRequest>,
    /// The requests of earlier attempts that the host refused.
    refused: Vec<SentRequest>,
    /// The current attempt's requests, with the positions that they were given.
    current: Vec<SentRequest>,
}

impl RequestPositions {
    pub(crate) fn after(recorded: Vec<SentRequest>) -> Self {
        let (refused, earlier) = recorded.into_iter().partition(|it| it.is_refused);
        Self {
            earlier,
            refused,
            current: Vec::new(),
        }
    }

    /// Returns whether an earlier attempt sent a request.
    pub(crate) fn is_retry(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// Returns the position of an identical earlier request that is not yet matched. A refused
    /// request counts too, unless another request has been sent with its key since.
    pub(crate) fn identical(&self, request: &SentRequest) -> Option<u32> {
        let is_free = |it: &&SentRequest| !self.earlier.iter().any(|sent| sent.has_key_of(it));
        let mut all = self
            .earlier
            .iter()
            .chain(self.refused.iter().filter(is_free));
        let found = all.find(|it| it.is_identical(request) && !self.is_matched(it));
        found.map(|it| it.position)
    }

    fn is_matched(&self, earlier: &SentRequest) -> bool {
        self.current.iter().any(|it| it.has_key_of(earlier))
    }

    /// Returns whether an identical earlier request was mistaken for a different request of this
    /// attempt. The handler has then received the wrong reply.
    pub(crate) fn was_mismatched(&self, request: &SentRequest) -> bool {
        let mut identical = self.earlier.iter().filter(|it| it.is_identical(request));
        identical.any(|earlier| {
            let mut matches = self.current.iter().filter(|it| it.has_key_of(earlier));
            matches.any(|it| !it.is_identical(earlier))
        })
    }

    /// Returns whether each request of this attempt got the position that equals its number.
    pub(crate) fn is_in_step(&self) -> bool {
        (self.current.iter().zip(1..)).all(|(request, number)| request.position == number)
    }

    /// Returns the highest position that this attempt has used on the queue of `request`, or 0.
    pub(crate) fn last(&self, request: &SentRequest) -> u32 {
        let same_queue = self.current.iter().filter(|it| it.queue == request.queue);
        same_queue.map(|it| it.position).max().unwrap_or(0)
    }

    /// Returns the position of the first earlier request to the queue of `request` that is not yet
    /// matched.
    pub(crate) fn first_unmatched(&self, request: &SentRequest) -> Option<u32> {
        let same_queue = self.earlier.iter().filter(|it| it.queue == request.queue);
        let unmatched = same_queue.filter(|it| !self.is_matched(it));
        unmatched.map(|it| it.position).min()
    }

    /// Returns the refused requests of this attempt that are missing from `recorded`. The latest
    /// request is excluded, because it is about to be sent.
    pub(crate) fn newly_refused(&self, recorded: &[SentRequest]) -> Vec<SentRequest> {
        let count = recorded.iter().filter(|it| it.is_refused).count();
        let before = &self.current[..self.current.len().saturating_sub(1)];
        let is_missing = |it: &&SentRequest| !recorded.iter().any(|known| known.has_key_of(it));
        let missing = before.iter().filter(is_missing);
        let refused = missing.map(|it| SentRequest {
            is_refused: true,
            ..*it
        });
        refused.take(MAX_REFUSED.saturating_sub(count)).collect()
    }

    /// Records a request of this attempt, at the position that it was given.
    pub(crate) fn push(&mut self, request: SentRequest, position: u32) {
        self.current.push(SentRequest {
            position,
            ..request
        });
    }
}
