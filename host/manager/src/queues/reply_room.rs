//! Keeps room on `oncue.replies` for the replies to handlers' requests.
//!
//! Any producer may name the queue as its reply-to. Such a put is never refused because the queue
//! is crowded, since one producer could then lock out the others.

use oncue_core::code::Code;
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Put;

use crate::contract::error::ApiError;
use crate::contract::reply::{NO_REQUEST, request_of};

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
