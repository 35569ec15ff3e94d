//! Channels as doors see them: the seam to the network, a sender's rights, orders and views.

use std::pin::Pin;

use bytes::Bytes;
pub use oncue_api_types::{
    ChannelView, ChannelsView, InDoubtView, PingView, ResetView, SenderView,
};
pub use oncue_core::channel::StopCause;
use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::definition::{ChannelAttributes, ChannelPatch};
use oncue_core::names::ManagerName;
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
    /// Brings `request` to `Channels::receive` of that manager. Repeating it is harmless. The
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
