//! Messages that are published to exchanges, and the commands that change exchanges and bindings.

use bytes::Bytes;
pub use oncue_api_types::{
    BindingView, ExchangeAttributes, ExchangeView, RouteStep, RouteTrace, parse_binding,
};
use oncue_core::code::Code;
use oncue_core::definition::Pattern;
use oncue_core::exchange::{
    Binding, Destination, ExchangeDefinition, ExchangeName, ExchangeNameError, RoutingError,
};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::declared::Loss;
use super::error::ApiError;
use super::port::PutOptions;

/// The maximum number of queues that one message may reach.
pub const MAX_FAN_OUT: usize = 10_000;

/// The maximum total size of the copies of a message that reaches several queues, in bytes.
pub const MAX_FAN_OUT_BYTES: u64 = 256 << 20;

/// The error text for a definitions file that defines an exchange as durable, which is the default,
/// although a client has declared it as non-durable. The text includes the fix.
pub const NON_DURABLE_EXCHANGE: &str = "it already exists as a non-durable exchange, and its \
    clients must keep declaring it that way. Set durable = false; the exchange and its bindings \
    to durable queues still survive a restart";

/// A callback that takes an access token's name and an exchange. It returns true if the token
/// exists but has no permission to publish to the exchange or to define it.
pub type SubscriberCheck = Box<dyn Fn(&str, &ExchangeName) -> bool + Send + Sync>;

/// A message to publish to an exchange.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Publish {
    pub exchange: ExchangeName,
    /// The routing key, of at most 255 bytes.
    pub key: String,
    pub body: Bytes,
    /// The put options to use on each destination queue. Unset fields take that queue's defaults.
    pub options: PutOptions,
}

impl Publish {
    /// Returns the size of one copy's body and properties, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let amqp = self.options.amqp.as_ref();
        let encoded = amqp.map_or(0, |it| it.as_stored().len());
        (self.body.len() + encoded) as u64 + super::put::property_bytes(&self.options.properties)
    }
}

/// A validated publish and the queues that it was routed to.
#[derive(Clone, Debug)]
pub struct Routed {
    pub(crate) publish: Publish,
    pub(crate) queues: Vec<QueueName>,
    /// The destination queues that were skipped, each with the reason. The skips are reported as
    /// dropped messages once the publish commits.
    pub(crate) dropped: Vec<(QueueName, Loss)>,
    /// The destination queues that turned out to be deleted when the store tried to commit the
    /// message.
    pub(crate) missing: Vec<QueueName>,
    /// The highest queue serial number when the message was routed. Queues are numbered as they are
    /// created, so a destination with a higher number was created or recreated after the routing.
    pub(crate) queue_serial: u64,
    /// Whether the exchange had an alternate exchange, its fallback for unroutable messages, when
    /// this message was routed.
    pub(crate) has_alternate: bool,
    /// Whether the message has additional routing keys in its `CC` or `BCC` header.
    pub(crate) has_copy_keys: bool,
    /// For a publish in a transaction, the number of non-exclusive queues that the message was
    /// routed to. `None` outside a transaction.
    ///
    /// A transaction does not route the message again, so its commit fails if one of these queues
    /// has been deleted.
    pub(crate) required_queues: Option<u16>,
    /// For a publish in a transaction, the earliest time at which the client may have sent it. Its
    /// idempotency key can expire between then and the commit.
    pub(crate) waiting_since: Option<Timestamp>,
}

impl Routed {
    /// Returns whether this is a non-transactional publish to the default exchange.
    ///
    /// Such a publish looks up its queue by name when it commits, so it can reach a newly created
    /// queue.
    pub(crate) fn is_resolved_at_commit(&self) -> bool {
        self.publish.exchange.is_default() && self.required_queues.is_none()
    }

    /// Returns the publish request that was routed.
    #[must_use]
    pub fn publish(&self) -> &Publish {
        &self.publish
    }

    /// Returns the destination queues. A queue reached through the default exchange may not exist,
    /// because its name is taken directly from the routing key.
    #[must_use]
    pub fn queues(&self) -> &[QueueName] {
        &self.queues
    }

    /// Returns whether the message has additional routing keys in its `CC` or `BCC` header.
    #[must_use]
    pub fn has_copy_keys(&self) -> bool {
        self.has_copy_keys
    }

    /// Returns the memory that the list of destinations takes, in bytes.
    #[must_use]
    pub fn destination_bytes(&self) -> usize {
        self.queues.capacity() * size_of::<QueueName>() + size_of_val(self.dropped.as_slice())
    }

    /// Returns the size of the message multiplied by the number of destination queues (at least 1),
    /// in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.publish.bytes() * self.queues.len().max(1) as u64
    }
}

/// Returns the error text and the suggested fix for a publish that failed because one destination
/// queue refused the message. The text does not name the queue.
///
/// `code` is the queue's error, such as `queue-full`. Returns `None` for errors that are not caused
/// by a destination queue.
pub(crate) fn refusal_of_copy(
    exchange: &ExchangeName,
    code: Code,
) -> Option<(String, &'static str)> {
    let (problem, fix) = match code {
        Code::QueueFull => ("is full", "raise its limit or drain it"),
        Code::StoreFull => ("has used up its storage quota", "drain it"),
        Code::PutDisabled => ("has puts disabled", "enable puts on that queue"),
        Code::TooLarge => (
            "does not accept a body of this size",
            "raise its max-message-length",
        ),
        Code::QueueMoving => ("is moving to another queue manager", "try again"),
        Code::UnknownQueue => (
            "cannot be reached",
            "define a channel to its queue manager, or unbind the queue",
        ),
        Code::DuplicateKey => (
            "has already accepted a different message with this idempotency key",
            "use a new key, but if only the persistence differs, that stores a second copy",
        ),
        _ => return None,
    };
    let problem = format!(
        "the message was not stored on any queue, because a queue bound to exchange \
         \"{exchange}\" {problem}"
    );
    Some((problem, fix))
}

/// The result of a publish.
#[derive(Debug)]
pub enum Published {
    /// The message was put on its destination queues. `queues` is their number.
    Routed {
        queues: u32,
        /// Whether nothing new was stored, because the idempotency keys showed that the publish was
        /// a duplicate.
        ///
        /// The `Publisher` API does not report duplicates, and always sets this to `false`.
        repeated: bool,
    },
    /// The message matched no queue.
    Unroutable(Box<Publish>),
    /// The named queue rejected the message, because the queue is full and is configured to reject
    /// publishes on overflow. The other destination queues received the message.
    Rejected(QueueName),
    /// The publish failed, and no queue received the message. If the error is `commit-unknown`,
    /// however, the message may have been stored.
    Refused(ApiError),
}

/// A change to exchanges or bindings.
#[derive(Clone, Debug)]
pub enum RoutingChange {
    /// Creates an exchange, or checks that the existing one has the same attributes.
    Declare(ExchangeName, ExchangeDefinition),
    /// Creates or alters an exchange, and sets the plugins that may subscribe to it.
    Define(ExchangeName, ExchangeDefinition, Vec<Pattern>),
    /// Deletes an exchange and its bindings.
    Delete {
        name: ExchangeName,
        if_unused: bool,
    },
    Bind(Binding),
    Unbind(Binding),
}

/// Selects bindings by source exchange and by destination. A field that is `None` matches all
/// bindings.
#[derive(Clone, Debug, Default)]
pub struct BindingFilter {
    pub source: Option<ExchangeName>,
    pub destination: Option<Destination>,
}

impl From<RoutingError> for ApiError {
    fn from(error: RoutingError) -> Self {
        Self::new(error.code(), error)
    }
}

impl From<ExchangeNameError> for ApiError {
    fn from(error: ExchangeNameError) -> Self {
        Self::verbatim(Code::InvalidName, error.to_string())
    }
}
