//! The requests and results for queues that clients declare.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use oncue_core::declared::{DeathReason, Declaration};
use oncue_core::names::QueueName;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::command::Answer;
use super::error::ApiError;

/// The maximum number of recently used `x-expires` queues that a connection remembers. These queues
/// do not expire while the connection is blocked.
const MAX_EXPIRING: usize = 256;

/// The reply to `queue.declare`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSummary {
    pub name: QueueName,
    /// The number of ready messages.
    pub messages: u64,
    /// The number of subscribed consumers. It is at least 1 if a plugin serves the queue.
    pub consumers: u32,
}

/// The result of a client's request to delete a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deleted {
    /// The number of messages that were waiting for delivery, which is the count that AMQP reports.
    pub ready: u64,
    /// The number of destroyed messages in any state, including delayed and unacknowledged ones.
    pub destroyed: u64,
}

/// The conditions under which a client deletes a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeleteIf {
    /// The queue must have no consumers, no plugin, no leases and no waiting gets.
    pub unused: bool,
    /// The queue must be empty. Messages that are awaiting acknowledgement are ignored.
    pub empty: bool,
}

/// A handle to the queues associated with one client connection: its exclusive queues, and the
/// `x-expires` queues that it has used. Clones refer to the same connection.
#[derive(Clone, Debug, Default)]
pub struct Connection(Arc<Mutex<ConnectionQueues>>);

#[derive(Debug, Default)]
struct ConnectionQueues {
    /// The exclusive queues.
    names: BTreeSet<QueueName>,
    /// The queues with `x-expires` that the connection has used, most recent first.
    expiring: VecDeque<QueueName>,
    is_closed: bool,
}

impl PartialEq for Connection {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Connection {
    /// Adds a new exclusive queue. Returns false if the connection closed while the queue was being
    /// created, in which case the caller must delete the queue.
    #[must_use]
    pub(crate) fn adopt(&self, queue: &QueueName) -> bool {
        let mut queues = self.0.lock();
        !queues.is_closed && queues.names.insert(queue.clone())
    }

    pub(crate) fn forget(&self, queue: &QueueName) {
        self.0.lock().names.remove(queue);
    }

    /// Returns the names of the connection's exclusive queues.
    pub(crate) fn queues(&self) -> BTreeSet<QueueName> {
        self.0.lock().names.clone()
    }

    /// Records that the connection has used a queue with `x-expires`.
    pub(crate) fn note_expiring(&self, queue: &QueueName) {
        let mut queues = self.0.lock();
        if queues.expiring.front() != Some(queue) {
            queues.expiring.retain(|it| it != queue);
            queues.expiring.truncate(MAX_EXPIRING - 1);
            queues.expiring.push_front(queue.clone());
        }
    }

    /// Returns the last [`MAX_EXPIRING`] queues with `x-expires` that the connection has used, most
    /// recent first.
    pub(crate) fn expiring(&self) -> VecDeque<QueueName> {
        self.0.lock().expiring.clone()
    }

    /// Marks the connection as closed, and returns its exclusive queues.
    pub(crate) fn close(&self) -> BTreeSet<QueueName> {
        let mut queues = self.0.lock();
        queues.is_closed = true;
        queues.names.clone()
    }
}

/// A request to create a queue for an AMQP `queue.declare`.
#[derive(Clone, Debug)]
pub struct NewQueue {
    pub name: QueueName,
    pub declaration: Declaration,
    /// The name of the token against whose quota the queue counts.
    pub token: String,
    /// The connection that owns the queue if it is exclusive.
    pub connection: Connection,
    pub quota: Quota,
}

/// The limits on how many queues AMQP clients may declare, both overall and per access token.
#[derive(Clone, Copy, Debug)]
pub struct Quota {
    /// The maximum number of declared queues across all access tokens.
    pub total: usize,
    /// Computes how many queues one access token may declare. The argument is the total limit minus
    /// the number of queues that other tokens have declared.
    pub share: fn(usize) -> usize,
}

/// A change to the set of declared queues.
#[derive(Debug)]
pub enum DeclaredCommand {
    /// Creates a queue. The reply is false if a queue of that name already exists.
    Create(Box<NewQueue>, Answer<Result<bool, ApiError>>),
    /// Deletes the queues that were marked for deletion and have now been emptied.
    DeleteEmptied,
}

/// The number of messages that AMQP-declared queues have discarded for a given `reason`, since the
/// host started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Discarded {
    pub reason: DeathReason,
    /// The number of discarded messages that a dead-letter exchange routed to at least one queue.
    pub dead_lettered: u64,
    /// The number of discarded messages that were deleted instead of dead-lettered.
    pub dropped: u64,
}

/// The reason why a message was dropped. The variant names are persisted, so renaming one changes
/// the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Loss {
    /// The message would have exceeded the size quota that all exclusive, server-named queues of
    /// one access token share.
    OverShare,
    /// The destination queue belongs to a subscribe-only client, and has used up its share of the
    /// store's space. The message is dropped, so that the client cannot block publishers.
    StoreShare,
    /// The message matched too many queues of a single subscriber, so the extra copies were
    /// dropped. The limit applies only to exclusive, server-named queues.
    FanOut,
    /// The dead-letter exchange does not exist.
    NoExchange,
    /// The dead-letter exchange routed the message to no queue that accepts it.
    NoQueue,
    /// The dead letter was not copied to one of its destination queues, because that would have
    /// formed a cycle. Other destinations received their copies.
    Cycle,
    /// The message could not be dead-lettered, because every destination queue would have formed a
    /// dead-letter cycle.
    OnlyCycle,
    /// The dead-letter exchanges would have fanned the message out into too many copies.
    TooManyCopies,
    /// A dead-letter exchange routed the message to this queue, but the queue was full and has
    /// `x-overflow` set to `reject-publish`. Other destination queues received the message.
    Full,
    /// A `drop-head` queue dropped a redriven message to stay within its length limit.
    Redriven,
    /// A message expired after an operator had redriven or resent it. This can happen on any kind
    /// of queue.
    RedrivenExpired,
    /// A persistent message expired before a channel had delivered it.
    ExpiredInTransit,
    /// A purge or a deletion removed the message, which exceeded the length limit, because a full
    /// or damaged store could not dead-letter it.
    Unsaved,
    /// The message expired or was dropped by the queue's length limit because the host was slow to
    /// deliver it. A consumer had room for the message.
    Unsent,
    /// The message expired or was dropped by the length limit before the queue's handler could
    /// process it.
    Unhandled,
    /// The message expired or was dropped by the length limit, possibly only because it arrived in
    /// a batch.
    ///
    /// The queue sorts a whole batch by priority before delivering, so a later message with a
    /// higher priority can take this message's place.
    Reordered,
    /// The message was deleted with its durable auto-delete queue, when the queue's last consumer
    /// lost its connection.
    AutoDeleted,
    /// A durable queue was deleted by `x-expires`.
    QueueExpired,
    /// The message exceeded the delivery limit of a queue that has no dead-letter exchange.
    DeliveryLimit,
    /// A dead letter expired and was deleted before an operator was likely to notice it.
    ///
    /// This can happen on any kind of queue, but only if the host is configured to delete expired
    /// dead letters.
    DeadLetterExpired,
}
