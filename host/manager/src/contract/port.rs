//! The arguments and results of the operations that a handler can request from the queue manager.
//! The sandbox's host interfaces convert to and from these types.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::amqp::Publication;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_store::StoreError;
use serde::{Deserialize, Serialize};

use super::task::Delivered;

/// The longest time that a handler can wait for a message or a reply in one call, in milliseconds.
/// The task's deadline may end the wait sooner.
pub const MAX_WAIT: Millis = 60_000;

/// The options of a handler's get, which select a message and set the wait time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GetOptions {
    /// The queue to get from. `None` means the queue that triggered the task.
    pub queue: Option<QueueName>,
    /// Milliseconds to wait for a message; at most [`MAX_WAIT`]. `None` does not wait.
    pub wait: Option<Millis>,
    /// Selects only the message with this id.
    pub id: Option<MessageId>,
    /// Selects only messages with this correlation id.
    pub correlation_id: Option<String>,
}

/// The result of a handler's get.
#[derive(Clone, Debug)]
pub enum Got {
    /// A message, now part of the unit of work.
    Message(Arc<Delivered>),
    /// No message is available.
    Empty,
    /// The task must end and will receive no more messages.
    Stop,
}

/// A message to put.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PutRequest {
    pub queue: QueueName,
    pub body: Bytes,
    /// The message's headers and delivery options.
    pub options: PutOptions,
}

/// The headers and delivery options of a put. Unset fields take the queue's defaults.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PutOptions {
    /// Ties a reply to its request.
    pub correlation_id: Option<String>,
    /// The queue to which a reply should be sent.
    pub reply_to: Option<QueueName>,
    /// The name of the message group, whose messages are handled in order.
    pub group: Option<String>,
    /// The message's position in its group, as numbered by the producer.
    pub group_sequence: Option<u32>,
    /// The priority, from 0 to 9.
    pub priority: Option<u8>,
    /// Whether the message survives a restart.
    pub persistent: Option<bool>,
    /// The media type of the body.
    pub content_type: Option<String>,
    /// Application-defined pairs of name and value.
    pub properties: Vec<(String, String)>,
    /// The delay before the message can be delivered, in milliseconds.
    pub delay: Option<Millis>,
    /// The time to live in milliseconds, counted from the put.
    pub expiry: Option<Millis>,
    /// A key that deduplicates retries of this put.
    pub idempotency_key: Option<String>,
    /// Whether to reset the message's hop count to 0, as if an external application had put it.
    /// Normally the count grows by one each time a handler puts a message in response to another.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarts_hops: bool,
    /// Whether the message is a forwarded copy that keeps the original message's expiry time.
    ///
    /// If false, the time to live starts when the handler's put is committed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inherits_expiry: bool,
    /// Whether to accept this put only as a duplicate of an earlier put with the same idempotency
    /// key. A put that would create a new message fails.
    ///
    /// This is set on forwarded puts while puts are disabled, so that a retry can still get its
    /// original result.
    #[serde(skip)]
    pub is_repeat_only: bool,
    /// Whether the idempotency key may start with the reserved prefix `oncue.exchange/`. Clients
    /// cannot set this flag.
    ///
    /// The queue manager uses the prefix for the keys of the per-queue copies of a message
    /// published to an exchange, and for the keys of resent copies.
    #[serde(skip)]
    pub allows_copy_key: bool,
    /// Whether `amqp` belongs to a message that a handler has edited. The host then keeps only its
    /// route, and only for a retry queue. A worker cannot decide that, because it knows no queues.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_edited_copy: bool,
    /// The queue of the original, if the message is a handler's copy of one that was put directly.
    /// The host uses it to route the copy back from a retry queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_from: Option<QueueName>,
    /// The exchange, routing key and AMQP properties, if the message is published to an exchange.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amqp: Option<Publication>,
}

impl PutOptions {
    /// Returns whether the message has AMQP metadata or an encoded AMQP queue name in `reply_to`. A
    /// version of oncue without AMQP support would misread such a message.
    #[inline]
    pub(crate) fn uses_amqp(&self) -> bool {
        self.amqp.is_some() || self.reply_to.as_ref().is_some_and(QueueName::is_encoded)
    }
}

/// An error from an operation that a handler requested.
///
/// The handler receives `Full`, `NotGranted`, `UnknownQueue`, `TooLarge`, `NoReply` and `Other` as
/// ordinary errors. All other variants terminate the handler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum PortError {
    /// The queue is full.
    #[error("{0}")]
    Full(String),
    /// The handler does not have permission for the operation. Permissions are set in its process
    /// definition.
    #[error("{0}")]
    NotGranted(String),
    /// The queue is not defined.
    #[error("{0}")]
    UnknownQueue(String),
    /// The message exceeds the queue's size limit.
    #[error("{0}")]
    TooLarge(String),
    /// A request was not answered in time.
    #[error("{0}")]
    NoReply(String),
    /// Any other error that the handler can recover from.
    #[error("{0}")]
    Other(String),
    /// The unit of work exceeded its limit on puts. The handler is terminated with outcome
    /// `output-limit`.
    #[error("{0}")]
    OutputLimit(String),
    /// Another task changed state that this unit of work read. The unit was rolled back and will be
    /// retried.
    #[error("{0}")]
    Conflict(String),
    /// The handler was terminated to avoid a deadlock: the handler that must answer its request
    /// cannot start while this task is running.
    ///
    /// The unit of work is retried without counting a failed attempt.
    #[error("{0}")]
    Cancelled(String),
    /// The host terminated the handler. This counts as a failed attempt, like a WebAssembly trap.
    ///
    /// The host does this to prevent an unsafe action, such as a duplicate request. Tests also use
    /// it to inject failures.
    #[error("{0}")]
    Cut(String),
    /// The host is stopping. The handler is terminated without counting a failed attempt.
    #[error("the queue manager is stopping")]
    Stopping,
}

impl From<StoreError> for PortError {
    fn from(error: StoreError) -> Self {
        Self::Other(error.to_string())
    }
}
