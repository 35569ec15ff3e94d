//! Builds the put requests for a handler's output and for the messages that it forwards.
//!
//! Permissions and limits are checked later, in [`super::puts`].

use bytes::Bytes;
use oncue_core::amqp::{OWN_EXPIRY, OWN_PRIORITY, Publication};
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

use super::puts::correlation;
use super::task::Task;
use crate::contract::port::{PortError, PutOptions, PutRequest};
use crate::contract::reply::{REPLY_LIFETIME, is_reply_queue};
use crate::contract::task::Delivered;
use crate::queues::redriven::mark_properties;
use crate::queues::route::Route;

/// A handler's output queue, and the largest message that the queue accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputRoom {
    pub queue: QueueName,
    /// The largest message body that the output queue accepts, in bytes.
    pub most: u64,
}

impl Task {
    pub(super) fn output_request(
        &self,
        message: &Delivered,
        body: Bytes,
        mut options: PutOptions,
    ) -> Option<PutRequest> {
        let queue = self.output_queue(message)?;
        options.correlation_id = Some(correlation(&message.message.header));
        Some(PutRequest {
            queue,
            body,
            options,
        })
    }

    /// Returns whether the handler's output goes to the message's reply-to queue.
    #[must_use]
    pub fn output_is_reply(&self, message: &Delivered) -> bool {
        let reply_to = &message.message.header.reply_to;
        reply_to.is_some() && *reply_to == self.output_queue(message)
    }

    fn output_queue(&self, message: &Delivered) -> Option<QueueName> {
        let wanted = self.spec.attributes.output.as_ref();
        wanted.or(message.message.header.reply_to.as_ref()).cloned()
    }

    /// Returns the queue that receives the handler's output for `message`, and that queue's message
    /// size limit.
    ///
    /// `fallback` supplies the limit if the queue's definition is unavailable, as in a replay or on
    /// a remote worker.
    pub(super) fn room_for_output(
        &self,
        message: &Delivered,
        fallback: impl FnOnce() -> Option<u64>,
    ) -> Option<OutputRoom> {
        let queue = self.output_queue(message)?;
        // An undefined queue is no error yet, because the put will report it.
        let most = match self.shared.route(&queue) {
            Ok(route) => route.attributes.max_message_length,
            Err(_) => fallback().unwrap_or(QueueAttributes::default().max_message_length),
        };
        Some(OutputRoom { queue, most })
    }

    /// Builds the put of a copy of `message`, whose body is `body`, to `queue`.
    #[must_use]
    pub fn forward_request(
        &self,
        message: &Delivered,
        body: Bytes,
        queue: &QueueName,
    ) -> PutRequest {
        let header = &message.message.header;
        // The copy gets a new id, but the requester matches the reply by the original's id. An
        // AMQP publisher is the exception, because it never learns that id.
        let knows_id = |reply_to| is_reply_queue(reply_to) || header.amqp.is_none();
        let is_awaited = header.reply_to.as_ref().is_some_and(knows_id);
        let mut properties = header.properties.clone();
        // The host added these properties, so they could take the copy over the property limits.
        properties.retain(|(name, _)| name != OWN_EXPIRY && name != OWN_PRIORITY);
        let mut options = PutOptions {
            correlation_id: match is_awaited {
                true => Some(correlation(header)),
                false => header.correlation_id.clone(),
            },
            reply_to: header.reply_to.clone(),
            group: header.group.clone(),
            group_sequence: header.group_sequence,
            priority: Some(header.own_priority()),
            persistent: Some(header.persistent),
            content_type: header.content_type.clone(),
            properties,
            delay: None,
            expiry: None,
            idempotency_key: None,
            restarts_hops: false,
            inherits_expiry: false,
            is_repeat_only: false,
            allows_copy_key: false,
            is_edited_copy: false,
            copied_from: header.amqp.is_none().then(|| message.queue.clone()),
            amqp: header.amqp.as_ref().map(crate::contract::amqp::forwarded),
        };
        self.inherit_expiry(message, &mut options);
        PutRequest {
            queue: queue.clone(),
            body,
            options,
        }
    }

    /// Prepares `options` so that an edited copy of `message` comes back from a retry queue.
    pub fn keep_route(&self, message: &Delivered, options: &mut PutOptions) {
        let original = message.message.header.amqp.as_ref();
        options.is_edited_copy = original.is_some();
        options.copied_from = original.is_none().then(|| message.queue.clone());
        options.amqp = original.map(crate::contract::amqp::forwarded);
    }

    /// Sets the expiry in `options`, so that a copy of `message` cannot outlive the original.
    pub fn inherit_expiry(&self, message: &Delivered, options: &mut PutOptions) {
        let now = message.skew.to_wall(self.shared.now());
        options.expiry = (self
            .shared
            .inherited_expiry(&message.queue, &message.message.header))
        .filter(|at| !is_reply_lifetime(message, *at))
        .map(|at| at.since(now));
        options.inherits_expiry = options.expiry.is_some();
        // The host keeps a dead letter that expires, but the copy is an ordinary message.
        if options.inherits_expiry && message.message.dead_letter.is_some() {
            mark_properties(&mut options.properties);
        }
    }
}

/// Returns the route that an edited copy of `original` needs to come back from a retry queue. On
/// other queues it gets none, because edited content must not appear to come from an exchange.
#[cold]
pub(super) fn route_of_edited(
    original: &Publication,
    route: &Route,
) -> Result<Option<Publication>, PortError> {
    let declaration = route.queue.declaration();
    if declaration.is_none_or(|it| it.exchange_for_own_keys().is_none()) {
        return Ok(None);
    }
    if original.all_routing_keys().len() > 1 {
        return Err(PortError::Other(format!(
            "an edited message loses the routing keys in its CC and BCC headers, so it might not \
             come back from the retry queue \"{queue}\"; send the message unchanged, or give that \
             queue an x-dead-letter-routing-key [invalid-message]",
            queue = route.queue.name
        )));
    }
    Ok(Publication::routed(original.exchange(), original.routing_key()).ok())
}

/// Returns whether `message` is a reply and `expires` is just the default expiry time for replies.
///
/// That default exists to clean up uncollected replies, so it must not be copied when a handler
/// forwards the message.
fn is_reply_lifetime(message: &Delivered, expires: Timestamp) -> bool {
    /// The tolerated clock skew between queue managers, in milliseconds. A reply's put time may
    /// come from another manager's clock, which distorts the lifetime computed below.
    const CLOCK_TOLERANCE: u64 = 3_600_000;
    is_reply_queue(&message.queue)
        && expires.since(message.message.header.put_time) >= REPLY_LIFETIME - CLOCK_TOLERANCE
}
