//! Matches a retried handler's requests with those of earlier attempts.
//!
//! A request's key contains its position among all requests of the call. If a retry adds or skips
//! a request, the positions shift. The retry must then use the earlier position, or it would send
//! the request again or get the reply to another request.

use oncue_core::names::QueueName;
use sha2::{Digest as _, Sha256};

/// The position, destination and content of a request that a handler has sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentRequest {
    /// The number in the request's idempotency key.
    pub(super) position: u32,
    /// A truncated hash of the destination queue's name.
    pub(super) queue: [u8; 6],
    /// A hash of the request's content, and of the messages that the handler had fetched.
    pub(super) fingerprint: [u8; 6],
}

impl SentRequest {
    pub(crate) fn new(position: u32, queue: &QueueName, fingerprint: [u8; 6]) -> Self {
        let hash = Sha256::digest(queue.as_str().as_bytes());
        Self {
            position,
            queue: std::array::from_fn(|index| hash[index]),
            fingerprint,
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

/// The requests of a handler's earlier attempts, and the progress of the current attempt.
#[derive(Clone, Debug)]
pub(crate) struct RequestPositions {
    earlier: Vec<SentRequest>,
    /// The current attempt's requests, with the positions that they were given.
    current: Vec<SentRequest>,
}

impl RequestPositions {
    /// Returns `None` if no earlier attempt has sent a request.
    pub(crate) fn after(earlier: Vec<SentRequest>) -> Option<Box<Self>> {
        let current = Vec::new();
        (!earlier.is_empty()).then(|| Box::new(Self { earlier, current }))
    }

    /// Returns the position of an identical earlier request that is not yet matched.
    pub(crate) fn identical(&self, request: &SentRequest) -> Option<u32> {
        let is_open = |it: &&SentRequest| !self.current.iter().any(|used| used.has_key_of(it));
        let identical = self.earlier.iter().filter(|it| it.is_identical(request));
        identical.filter(is_open).map(|it| it.position).min()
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

    /// Returns the highest position that this attempt has used on the queue of `request`, or 0.
    pub(crate) fn last(&self, request: &SentRequest) -> u32 {
        let same_queue = self.current.iter().filter(|it| it.queue == request.queue);
        same_queue.map(|it| it.position).max().unwrap_or(0)
    }

    /// Returns the position of the earlier request that comes next on the queue of `request`.
    pub(crate) fn next_in_order(&self, request: &SentRequest) -> Option<u32> {
        let last = self.last(request);
        let same_queue = self.earlier.iter().filter(|it| it.queue == request.queue);
        let positions = same_queue.map(|it| it.position);
        positions.filter(|position| *position > last).min()
    }

    /// Returns whether an earlier attempt sent a request at `position`. If not, the host refused
    /// that request, or the attempt ended before it.
    pub(crate) fn was_used(&self, position: u32) -> bool {
        self.earlier.iter().any(|it| it.position == position)
    }

    /// Records a request of this attempt, at the position that it was given.
    pub(crate) fn push(&mut self, request: SentRequest, position: u32) {
        self.current.push(SentRequest {
            position,
            ..request
        });
    }
}
