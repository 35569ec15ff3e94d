//! Channels as doors see them: the seam to the network, a sender's rights, orders and views.

use std::collections::BTreeMap;
use std::pin::Pin;

use bytes::Bytes;
pub use oncue_core::channel::StopCause;
use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::definition::{ChannelAttributes, ChannelPatch, Origin};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

use super::command::Answer;
use super::error::ApiError;
use super::link::Reply;
use super::status::VisibleQueues;

/// The name of a manager that was given none.
pub const DEFAULT_NAME: &str = "oncue";

/// Channels of one manager, and managers that it receives from, each.
pub const MAX_CHANNELS: usize = 1_000;

/// Bytes at which a batch ends. A larger message goes alone.
pub const BATCH_BYTES: u64 = 4 << 20;

/// Bytes of the longest request: the largest legal message with its header.
pub const MAX_REQUEST_BYTES: u64 = MAX_MESSAGE_LENGTH + (1 << 20);

/// Bytes of the longest answer.
pub const MAX_ANSWER_BYTES: usize = 64 << 10;

/// A channel's work from its trigger until its queue is empty or a try has failed.
pub type ChannelTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Carries bytes to other queue managers.
pub trait ChannelLink: Send + Sync + 'static {
    /// Brings `request` to `Handle::receive_batch` of that manager. Repeating it is harmless. The
    /// future is dropped at the channel's timeout.
    fn send(&self, to: &ManagerName, channel: &ChannelAttributes, request: Bytes) -> Reply<'_>;

    /// Has `task` polled to its end, where [`Self::send`] and the clock's timers work. Called on
    /// the loop's thread, which has no runtime.
    fn spawn(&self, task: ChannelTask);
}

/// What the token of a sending manager says. The default is that of a host without tokens.
#[derive(Clone, Default)]
pub struct SenderRights {
    /// The first batch binds the sender's name to it.
    pub identity: Option<String>,
    /// Where it may put. Messages for other queues become dead letters.
    pub queues: VisibleQueues,
    /// Where it may put, get and browse for its clients, as the old home of a queue must.
    pub forwards: VisibleQueues,
    /// The only manager name that it may send as, if the token names one.
    pub manager: Option<ManagerName>,
}

impl SenderRights {
    /// Returns whether an administrator has tied the token to that manager, explicitly or by giving
    /// both the same name. Otherwise the name in a batch is only the sender's own claim.
    pub(crate) fn vouches_for(&self, sender: &ManagerName) -> bool {
        match (&self.manager, &self.identity) {
            (Some(manager), _) => manager == sender,
            (None, Some(identity)) => identity == sender.as_str(),
            (None, None) => true,
        }
    }
}

/// What a reset does with messages that may have been delivered already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResetChoice {
    /// Send them, at the risk of doubles.
    Resend,
    /// Move them to this manager's dead-letter queue, from where a redrive sends them.
    SetAside,
}

/// What an operator does to a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelAction {
    Stop,
    Start,
    Reset(ResetChoice),
}

/// An order to the loop about one channel.
#[derive(Debug)]
pub enum ChannelOrder {
    /// Answers whether it is new.
    Define(Box<ChannelPatch>, Answer<Result<bool, ApiError>>),
    Delete(Answer<Result<(), ApiError>>),
    /// Answers how many messages were set aside.
    Operate(ChannelAction, Answer<Result<u64, ApiError>>),
}

/// The states of a channel.
pub const CHANNEL_STATES: [&str; 4] = ["idle", "running", "retrying", "stopped"];

/// The sending end of a channel. Counts are since the host started, except `dead_letters`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ChannelView {
    pub name: ManagerName,
    /// One of [`CHANNEL_STATES`].
    pub state: &'static str,
    /// Why it has stopped.
    pub cause: Option<StopCause>,
    /// Why it is stopped or retrying, and what to do.
    pub detail: Option<String>,
    /// Since when it is.
    pub since: Option<Timestamp>,
    pub next_try: Option<Timestamp>,
    pub transmission_queue: QueueName,
    /// Messages that are not confirmed, those in doubt included.
    pub depth: u64,
    /// The age of the oldest of them.
    pub lag: Option<Millis>,
    /// The number of the last confirmed batch.
    pub last_batch: u64,
    pub in_doubt: Option<InDoubtView>,
    pub sent_batches: u64,
    pub sent_messages: u64,
    pub failed_tries: u64,
    /// Messages that became dead letters at the receiver. Durable.
    pub dead_letters: u64,
    pub attributes: ChannelAttributes,
    /// The attributes that an operator has set.
    pub origins: BTreeMap<String, Origin>,
}

/// A batch that may have been sent and is not confirmed.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct InDoubtView {
    pub number: u64,
    pub messages: u64,
    pub since: Timestamp,
}

/// The receiving end of another manager's channel. Counts are durable.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct SenderView {
    pub name: ManagerName,
    /// To whom the name is bound.
    pub identity: Option<String>,
    pub last_batch: u64,
    pub last_received: Timestamp,
    pub messages: u64,
    /// Those of them that went to the dead-letter queue.
    pub dead_letters: u64,
}

/// Both directions, each by name.
#[derive(Clone, Debug, Serialize)]
pub struct ChannelsView {
    pub channels: Vec<ChannelView>,
    pub senders: Vec<SenderView>,
}

/// What a reset did.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ResetView {
    pub set_aside: u64,
    pub channel: ChannelView,
}

/// The right manager has answered and accepts the token.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct PingView {
    pub name: ManagerName,
    pub round_trip: Millis,
    /// The last batch that it has of this manager.
    pub last_batch: u64,
    /// Why the channel would stop if it sent now.
    pub mismatch: Option<String>,
    /// For each of several addresses that does not answer so, why.
    pub failing: Vec<String>,
}
