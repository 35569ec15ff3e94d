//! Keeps room on `oncue.replies` for the replies to handlers' requests.
//!
//! Any producer may name the queue as its reply-to, and the disk shares do not apply to the handler
//! that replies. A caller with a right on the queue is not limited, because it could take or forge
//! other callers' replies anyway.

use oncue_core::code::Code;
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Put;

use super::ManagerState;
use crate::contract::error::ApiError;
use crate::contract::reply::{NO_REQUEST, request_of};

/// The depth from which only callers with a right on `oncue.replies` may ask for replies there.
const OPEN_DEPTH: u64 = 100_000;

/// The total size of the bodies from which the same restriction applies.
const OPEN_BYTES: u64 = 64 << 20;

impl ManagerState {
    /// Fails if `reply_to` is this manager's `oncue.replies`, and that queue is too full for a
    /// caller that has no right on it.
    pub(crate) fn check_open_reply_room(&self, reply_to: &QueueName) -> Result<(), ApiError> {
        let queue = QueueName::replies();
        let is_named = self.localized(reply_to) == queue;
        let Some(state) = is_named.then(|| self.queue_state(&queue)).flatten() else {
            return Ok(());
        };
        let limit = OPEN_DEPTH.min(state.attributes.load().max_depth.div_ceil(2));
        if state.depth() < limit && state.bytes() < OPEN_BYTES {
            return Ok(());
        }
        // The caller may not see the queue, so the text gives only the limits.
        let text = format!(
            "reply-to queue \"{queue}\" is too full for a token without a right on it (the limit \
             is {limit} messages or {size} MiB); use another reply-to queue, ask for the right \
             \"get\" or \"transfer\" on it, or have it drained",
            size = OPEN_BYTES >> 20
        );
        Err(ApiError::new(Code::QueueFull, text))
    }
}

/// Returns the depth up to which the queue of `put` accepts it. A reply that no handler awaits may
/// use three quarters of `max-depth`, because a backlog of requests can ask for many such replies.
///
/// # Errors
/// `queue-full` if `put` is such a reply, and `depth` has reached that limit.
#[inline]
pub(crate) fn depth_limit(
    put: &Put,
    depth: u64,
    attributes: &QueueAttributes,
) -> Result<u64, ApiError> {
    let max_depth = attributes.max_depth;
    if request_of(&put.header) != Some(NO_REQUEST) || put.queue != QueueName::replies() {
        return Ok(max_depth);
    }
    let limit = max_depth - max_depth / 4;
    if depth < limit {
        return Ok(limit);
    }
    let text = format!(
        "queue \"{queue}\" is full for replies to applications (depth {depth} of {limit}), because \
         the rest is reserved for replies to handlers; raise max-depth or drain it",
        queue = put.queue
    );
    Err(ApiError::new(Code::QueueFull, text))
}
