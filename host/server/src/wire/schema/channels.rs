//! Channels, and the managers that send to this one.

use std::collections::BTreeMap;

use utoipa::ToSchema;

use super::ChannelAttributesSchema;

/// Both directions.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Channels)]
pub(crate) struct ChannelsSchema {
    /// To other queue managers.
    channels: Vec<ChannelSchema>,
    /// From them.
    senders: Vec<SenderSchema>,
}

/// The sending end of a channel.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Channel)]
pub(crate) struct ChannelSchema {
    /// The queue manager that it reaches.
    name: String,
    /// `idle`, `running`, `retrying` or `stopped`.
    state: String,
    /// Why it has stopped: a permanent word such as `operator`, `sender-restored` or `gap`.
    cause: Option<String>,
    /// Why it is stopped or retrying, and what to do.
    detail: Option<String>,
    /// Since when it is.
    since: Option<u64>,
    /// When it retries.
    next_try: Option<u64>,
    /// Where its messages wait.
    transmission_queue: String,
    /// Messages that are not confirmed.
    depth: u64,
    /// The age of the oldest of them, in milliseconds.
    lag: Option<u64>,
    /// The number of the last confirmed batch.
    last_batch: u64,
    /// The batch that awaits its answer.
    in_doubt: Option<InDoubtSchema>,
    /// Confirmed since the host started.
    sent_batches: u64,
    /// In those batches.
    sent_messages: u64,
    /// Since the host started.
    failed_tries: u64,
    /// Messages that became dead letters at the receiver, since the first batch.
    dead_letters: u64,
    /// Every attribute; only the defaults for a token that may not observe.
    attributes: ChannelAttributesSchema,
    /// Those that an operator has set.
    origins: BTreeMap<String, String>,
}

/// A batch that may have arrived.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = BatchInDoubt)]
pub(crate) struct InDoubtSchema {
    /// Its number.
    number: u64,
    /// How many it has.
    messages: u64,
    /// When it was made.
    since: u64,
}

/// A queue manager that has sent to this one.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Sender)]
pub(crate) struct SenderSchema {
    /// Its name.
    name: String,
    /// The token to which that is bound.
    identity: Option<String>,
    /// The number of its last batch.
    last_batch: u64,
    /// When that came.
    last_received: u64,
    /// All that it has delivered.
    messages: u64,
    /// Those of them that went to the dead-letter queue.
    dead_letters: u64,
}

/// What a reset did.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ChannelReset)]
pub(crate) struct ResetSchema {
    /// Messages that it moved to the dead-letter queue.
    set_aside: u64,
    /// The channel now.
    channel: ChannelSchema,
}

/// The right queue manager has answered, and accepts the token.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ChannelPing)]
pub(crate) struct PingSchema {
    /// Its name.
    name: String,
    /// In milliseconds.
    round_trip: u64,
    /// The last batch that it has of this manager.
    last_batch: u64,
    /// Why the channel would stop if it sent now.
    mismatch: Option<String>,
    /// For each of several addresses that does not answer so, why.
    failing: Vec<String>,
}
