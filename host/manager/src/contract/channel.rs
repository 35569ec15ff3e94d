//! The channel types that front ends use: the network interface, a sender's rights, commands and
//! views.

use std::pin::Pin;
use std::sync::Arc;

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

/// The default name of a queue manager.
pub const DEFAULT_NAME: &str = "oncue";

/// The maximum number of channels of a queue manager, and also of remote managers that it receives
/// from.
pub const MAX_CHANNELS: usize = 1_000;

/// The size limit of a batch, in bytes. A larger message is sent in a batch of its own.
pub const BATCH_BYTES: u64 = 4 << 20;

/// The maximum size of a channel request in bytes, which fits the largest allowed message and its
/// header.
pub const MAX_REQUEST_BYTES: u64 = MAX_MESSAGE_LENGTH + (1 << 20);

/// The maximum size of the response to a channel request, in bytes.
pub const MAX_ANSWER_BYTES: usize = 64 << 10;

/// The future that sends a channel's messages. It starts when the channel is triggered, and ends
/// when the transmission queue is empty or a send attempt fails.
pub type ChannelTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The network transport over which channels reach other queue managers.
pub trait ChannelLink: Send + Sync + 'static {
    /// Sends `request` to `Channels::receive` on the manager `to`. Requests are idempotent. The
    /// future is dropped when the channel's timeout expires.
    ///
    /// Each error's message starts with the address that failed, except for
    /// [`Misconfigured`](super::link::LinkError::Misconfigured).
    fn send(&self, to: &ManagerName, channel: &ChannelAttributes, request: Bytes) -> Reply<'_>;

    /// Spawns `task` on a runtime in which [`Self::send`] and the clock's timers work. The caller
    /// is the scheduler thread, which has no runtime of its own.
    fn spawn(&self, task: ChannelTask);
}

/// Returns whether a token may publish to the exchange with the given name.
pub type MayPublish = dyn Fn(&str) -> bool + Send + Sync;

/// The rights that a sending manager's token grants. The default, used on a host without tokens,
/// allows everything.
#[derive(Clone, Default)]
pub struct SenderRights {
    /// The identity of the access token with which the remote queue manager authenticated. The
    /// manager's name is bound to the first token that uses it, which prevents impersonation.
    pub identity: Option<String>,
    /// The queues that the sender may put to. Messages for other queues become dead letters.
    pub queues: VisibleQueues,
    /// Whether the token lacks the right `transfer` on all queues (`*`).
    pub is_restricted: bool,
    /// The local queues that the remote queue manager may access on behalf of its clients, with
    /// put, get and browse requests. It needs this access after it has moved a queue here.
    pub forwards: VisibleQueues,
    /// The private (server-named) AMQP queues that the sender may name as a reply-to address.
    /// Queues on the sender's own queue manager are always allowed.
    ///
    /// The sender is checked because a handler may reply to such a queue without any permission.
    pub reply_addresses: VisibleQueues,
    /// The exchanges that a message may name as its origin. `None` allows every exchange.
    pub exchanges: Option<Arc<MayPublish>>,
    /// The queue manager name to which the sender's access token is restricted, if any.
    pub manager: Option<ManagerName>,
}

impl SenderRights {
    pub(crate) fn may_publish(&self, exchange: &str) -> bool {
        self.exchanges.as_ref().is_none_or(|may| may(exchange))
    }

    /// Returns whether the access token proves that the caller is the queue manager `sender`. If
    /// not, the name that the caller reports cannot be trusted.
    pub(crate) fn vouches_for(&self, sender: &ManagerName) -> bool {
        // An administrator ties a token to a manager either explicitly or by giving both the same
        // name.
        match (&self.manager, &self.identity) {
            (Some(manager), _) => manager == sender,
            (None, Some(identity)) => identity == sender.as_str(),
            (None, None) => true,
        }
    }
}

/// How a channel reset treats messages that may already have been delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResetChoice {
    /// Sends the messages again, at the risk of duplicates.
    Resend,
    /// Moves the possibly delivered messages to the local dead-letter queue. An operator can
    /// redrive them later to send them again.
    SetAside,
}

/// An operator's action on a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelAction {
    Stop,
    Start,
    Reset(ResetChoice),
}

/// A command to the scheduler that concerns one channel.
#[derive(Debug)]
pub enum ChannelOrder {
    /// Creates or updates the channel. The reply is `true` if the channel was created.
    Define(Box<ChannelPatch>, Answer<Result<bool, ApiError>>),
    Delete(Answer<Result<(), ApiError>>),
    /// Stops, starts or resets the channel. The reply is the number of messages that a reset moved
    /// to the dead-letter queue, and is 0 for the other actions.
    Operate(ChannelAction, Answer<Result<u64, ApiError>>),
}

/// The names of all channel states.
pub const CHANNEL_STATES: [&str; 4] = ["idle", "running", "retrying", "stopped"];
