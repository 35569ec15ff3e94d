//! Request bodies that the CLI sends.
//!
//! The host reads these field by field, so that it can report all validation errors at once. Unset
//! fields are left out because an older host refuses a field that it does not know.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

/// A filter for dead letters. An empty filter selects all of them.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = DeadLetterFilter)]
pub struct FilterRequest {
    /// Selects only the messages with these ids (1 to 10 000).
    #[schema(min_items = 1)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
    /// Selects only the dead letters that came from this queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Selects only the dead letters with this reason or last outcome, such as `rejected` or
    /// `trapped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Selects only the dead letters whose error message contains this text. Needs the right
    /// `browse` on the queue.
    #[schema(min_length = 1)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Selects only the messages that became dead letters before this time, in milliseconds since
    /// the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_before: Option<u64>,
    /// The maximum number of dead letters to select, from 1 to 100 000.
    #[schema(minimum = 1, maximum = 100_000)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// Whether a redrive also moves dead letters that have expired. Their expiry time is then
    /// removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_expired: Option<bool>,
    /// Whether a redrive also moves dead letters that were already resent as a copy. Those messages
    /// are then delivered a second time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_resent: Option<bool>,
    /// Whether a redrive also moves dead letters whose idempotency key the queue may have
    /// forgotten. If the producer has repeated such a put, the message is delivered twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_unchecked: Option<bool>,
}

/// A request to return a leased message to its queue as a failed attempt.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = Nack)]
pub struct NackRequest {
    /// The reason for the failure. Its first 4 KiB are kept in the dead-letter record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The delay before redelivery, such as `5s`. Defaults to the queue's retry delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
}

/// A request to make a leased message a dead letter.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Reject)]
pub struct RejectRequest {
    /// The reason for the rejection. Its first 4 KiB are kept in the dead-letter record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A request to extend a lease.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Extend)]
pub struct ExtendRequest {
    /// The new lease duration counted from now, from `100ms` to `12h`. Defaults to `30s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// A request to move a queue to another queue manager.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = MoveOrder)]
pub struct MoveRequest {
    /// The name of the destination queue manager. To cancel a move in progress, give the name of
    /// the source queue manager.
    pub to: String,
    /// Confirms that the plugin's stored key-value state may stay behind on the source queue
    /// manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leave_state: Option<bool>,
    /// Allows the move even if the queue's plugin already has key-value state on the destination
    /// queue manager. The plugin then uses that state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reuse_state: Option<bool>,
    /// Allows cancelling a move even if messages may have reached the destination queue manager.
    /// Those messages return behind later ones, even within a group. Also allows a move after
    /// which later outputs or failures could overtake earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_reorder: Option<bool>,
    /// Reassigns the queue immediately, without coordinating with the other queue manager. Only
    /// this manager is changed, and it abandons any move in progress. Message order is not
    /// preserved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
}

/// A request to turn a queue's trigger on or off.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TriggerControl)]
pub struct TriggerRequest {
    /// True turns the trigger on, and false turns it off.
    pub on: bool,
}

/// The attributes of an exchange. Null resets an attribute to its default.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = ExchangeAttributes)]
pub struct ExchangeRequest {
    /// How bindings are matched: `direct`, `fanout`, `topic` or `headers`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The flag `durable` that AMQP clients must declare. Defaults to true. Every exchange survives
    /// a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durable: Option<bool>,
    /// Whether the exchange is deleted when the last binding from it is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_delete: Option<bool>,
    /// Whether the exchange receives messages only from other exchanges.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal: Option<bool>,
    /// The exchange that receives the messages which match no binding of this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alternate: Option<String>,
    /// Name patterns that select which plugins may subscribe to the exchange. A plugin subscribes
    /// by binding its queue to the exchange in its manifest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscribers: Option<Vec<String>>,
}

/// A binding to add or remove. It has either `queue` or `to-exchange`.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct BindingRequest {
    /// The exchange whose messages are matched.
    pub exchange: String,
    /// The queue that receives the messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The exchange that receives the messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_exchange: Option<String>,
    /// The routing key or topic pattern. Defaults to the empty key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// For a headers exchange, the header values that a message must match. A null value accepts
    /// any value of that header. The special key `x-match` says whether all of the headers must
    /// match or just one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<BTreeMap<String, Value>>,
}
