//! Channels to other queue managers, and the managers that send to this one.

use std::collections::BTreeMap;

use oncue_core::channel::StopCause;
use oncue_core::definition::{ChannelAttributes, Origin};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;

use crate::ChannelAttributesJson;

api_types! {
    /// Both directions.
    pub struct ChannelsView as Channels {
        /// To other queue managers.
        pub channels: Vec<ChannelView>,
        /// From them.
        pub senders: Vec<SenderView>,
    }

    /// The sending end of a channel.
    pub struct ChannelView as Channel {
        /// The queue manager that it reaches.
        pub name: ManagerName as String,
        /// `idle`, `running`, `retrying` or `stopped`.
        pub state: &'static str as String,
        /// Why it has stopped: a permanent word such as `operator`, `sender-restored` or `gap`.
        pub cause: Option<StopCause> as Option<String>,
        /// Why it is stopped or retrying, and what to do.
        pub detail: Option<String>,
        /// Since when it is.
        pub since: Option<Timestamp> as Option<u64>,
        /// When it retries.
        pub next_try: Option<Timestamp> as Option<u64>,
        /// Where its messages wait.
        pub transmission_queue: QueueName as String,
        /// Messages that are not confirmed.
        pub depth: u64,
        /// The age of the oldest of them, in milliseconds.
        pub lag: Option<u64>,
        /// The number of the last confirmed batch.
        pub last_batch: u64,
        /// The batch that awaits its answer.
        pub in_doubt: Option<InDoubtView>,
        /// Confirmed since the host started.
        pub sent_batches: u64,
        /// In those batches.
        pub sent_messages: u64,
        /// Since the host started.
        pub failed_tries: u64,
        /// Messages that became dead letters at the receiver, since the first batch.
        pub dead_letters: u64,
        /// Every attribute; only the defaults for a token that may not observe.
        pub attributes: ChannelAttributes as ChannelAttributesJson,
        /// Those that an operator has set.
        pub origins: BTreeMap<String, Origin> as BTreeMap<String, String>,
    }

    /// A batch that may have arrived.
    #[derive(Copy)]
    pub struct InDoubtView as BatchInDoubt {
        /// Its number.
        pub number: u64,
        /// How many it has.
        pub messages: u64,
        /// When it was made.
        pub since: Timestamp as u64,
    }

    /// A queue manager that has sent to this one.
    pub struct SenderView as Sender {
        /// Its name.
        pub name: ManagerName as String,
        /// The token to which that is bound.
        pub identity: Option<String>,
        /// The number of its last batch.
        pub last_batch: u64,
        /// When that came.
        pub last_received: Timestamp as u64,
        /// All that it has delivered.
        pub messages: u64,
        /// Those of them that went to the dead-letter queue.
        pub dead_letters: u64,
    }

    /// What a reset did.
    pub struct ResetView as ChannelReset {
        /// Messages that it moved to the dead-letter queue.
        pub set_aside: u64,
        /// The channel now.
        pub channel: ChannelView,
    }

    /// The right queue manager has answered, and accepts the token.
    pub struct PingView as ChannelPing {
        /// Its name.
        pub name: ManagerName as String,
        /// In milliseconds.
        pub round_trip: u64,
        /// The last batch that it has of this manager.
        pub last_batch: u64,
        /// Why the channel would stop if it sent now.
        pub mismatch: Option<String>,
        /// For each of several addresses that does not answer so, why.
        pub failing: Vec<String>,
    }
}
