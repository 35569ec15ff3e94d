//! Request bodies that the CLI sends.
//!
//! The host reads these field by field, so that it can report every fault at once. Unset fields
//! are left out because an older host refuses a field that it does not know.

use serde::Serialize;
use utoipa::ToSchema;

/// Which dead letters are meant; all of them without a condition.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = DeadLetterFilter)]
pub struct FilterRequest {
    /// Only these messages, 1 to 10 000.
    #[schema(min_items = 1)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
    /// Only those that came from this queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Only those with this reason, or whose last attempt ended so: `rejected`, `trapped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Only those whose detail contains this text. Needs the right `browse` on the queue.
    #[schema(min_length = 1)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// At most so many, 1 to 100 000.
    #[schema(minimum = 1, maximum = 100_000)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// A redrive also takes those that are marked as `expired`. They no longer expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_expired: Option<bool>,
    /// A redrive also takes those that are marked as `resent`, which delivers them a second time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_resent: Option<bool>,
}

/// Why a message is given back, and when it may be got again.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = Nack)]
pub struct NackRequest {
    /// Why; its first 4 KiB are kept in the dead-letter record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// A time such as `5s`; the queue's retry delay if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
}

/// For how much longer a lease is to hold.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Extend)]
pub struct ExtendRequest {
    /// A time from now, `100ms` to `12h`; `30s` if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// Where a queue is to live.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = MoveOrder)]
pub struct MoveRequest {
    /// The new home. The old home's own name cancels a move.
    pub to: String,
    /// Agrees that the state of the queue's plugin stays behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leave_state: Option<bool>,
    /// Agrees that the plugin goes on with the state that it has at the new home.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reuse_state: Option<bool>,
    /// Changes this manager alone, at once, and ends its side of any move. Order is not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
}

/// Whether the trigger is on.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TriggerControl)]
pub struct TriggerRequest {
    /// True turns it on, false off.
    pub on: bool,
}
