//! Ties a reply on `oncue.replies` to the request that led to it.
//!
//! Any producer may name `oncue.replies` as its reply-to queue, and a correlation id can be
//! guessed. The manager therefore writes the property [`REQUEST`] on each message that asks for a
//! reply there, and copies the property when that message is forwarded or answered. The value is
//! the tag of a handler's `request`, or `none` for any other put. Producers cannot choose the
//! value. Another queue manager can, but it cannot guess a tag.
//!
//! A reply without the property is accepted, because it was put with permission for
//! `oncue.replies`, or by a manager of an older release. It must be newer than the request, because
//! an earlier request may have had the same correlation id.

use oncue_core::message::{Header, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::Millis;

use super::port::PutRequest;

/// The name of the message property that matches replies to requests.
///
/// When a handler sends a request, the queue manager sets this property to a tag that cannot be
/// guessed. Replies and forwarded copies of the request inherit the tag.
pub const REQUEST: &str = "oncue-request";

/// The value of the [`REQUEST`] property that means "not part of any handler's request". A handler
/// that awaits a reply ignores messages with this value.
///
/// It is set on ordinary messages that could be mistaken for a request or reply: those that a
/// handler puts on `oncue.replies`, and those that name `oncue.replies` as their reply-to queue.
pub(crate) const NO_REQUEST: &str = "none";

/// The value of the [`REQUEST`] property for a request that arrived from another queue manager
/// without a tag to match its reply.
///
/// For compatibility, a manager's own requests do not get this value, because older releases send
/// them without a tag.
pub(crate) const UNTAGGED: &str = "untagged";

/// The default time to live of a message on `oncue.replies`, in milliseconds.
///
/// It equals the period in which a retried request is deduplicated, so that the retry can still
/// find the original reply.
pub const REPLY_LIFETIME: Millis = 7 * 24 * 3_600_000;

/// Returns whether the queue is `oncue.replies` of any manager.
pub(crate) fn is_reply_queue(queue: &QueueName) -> bool {
    queue.local() == QueueName::replies()
}

pub(crate) fn request_of(header: &Header) -> Option<&str> {
    let found = header.properties.iter().find(|(name, _)| name == REQUEST);
    found.map(|(_, value)| value.as_str())
}

/// Sets the [`REQUEST`] property, which holds the tag that matches a reply to its request. Removes
/// the property if `request` is `None`.
pub(crate) fn set_request(properties: &mut Vec<(String, String)>, request: Option<&str>) {
    properties.retain(|(name, _)| name != REQUEST);
    properties.extend(request.map(|value| (REQUEST.to_owned(), value.to_owned())));
}

/// Returns whether `reply` answers the message with the id `request`. The caller must first check
/// that the correlation ids match.
///
/// Correlation ids can be reused, so each request also carries a unique tag that its reply echoes
/// (see [`REQUEST`]). Pass that tag as `tag`, or [`UNTAGGED`] if the request came from an older
/// release without tags. `origin` is the current origin of the local store's ids.
pub(crate) fn answers(reply: &Header, request: MessageId, tag: &str, origin: u32) -> bool {
    match request_of(reply) {
        Some(named) => named == tag,
        // Unlike put times, a store's ids keep their order across restarts, restores and clock
        // changes. The request's id may come from another store, with which there is no order.
        None => {
            reply.id.sequence > request.sequence
                || (reply.id.origin == origin && request.origin != origin)
        }
    }
}

/// Marks an application's request so that no handler mistakes the reply for its own.
///
/// This affects only puts that ask for a reply on `oncue.replies`, the queue where handlers also
/// wait for replies.
#[inline]
pub(crate) fn mark_client_put(put: &mut PutRequest) {
    if put.options.reply_to.as_ref().is_some_and(is_reply_queue) && !is_reply_queue(&put.queue) {
        set_request(&mut put.options.properties, Some(NO_REQUEST));
    }
}
