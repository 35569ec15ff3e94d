//! The interface between a connection and its channels.
//!
//! Each open channel is a task that runs [`crate::channel::run`]. The connection's task reads the
//! socket, assembles messages and fills each channel's [`Inbox`]. Channels encode their frames into
//! the connection's one output buffer through an [`Outbox`], and the connection's task writes it.
//! The connection handles `channel.open`, `channel.close` and their replies.

mod inbox;
mod outbox;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use oncue_service::Session;
use parking_lot::RwLock;
use tokio::sync::watch;

pub use self::inbox::{Backlog, End, Event, Held, Inbox, Publish};
pub use self::outbox::{Blocked, Outbox, Output};
use crate::Exception;

/// The handles through which a channel's task receives events from its connection and sends frames
/// to the client.
pub struct Link {
    /// The channel's number.
    pub number: u16,
    pub inbox: Inbox,
    pub outbox: Outbox,
    pub client: Arc<Client>,
}

/// The authenticated client of a connection.
pub struct Client {
    /// The connection's id, as operators see it.
    pub id: u64,
    /// The authenticated session through which the client calls the queue manager. Its rights never
    /// change, because the connection is closed if the client's token is altered or revoked.
    pub session: Session,
    /// The only value that the client may put in a message's `user-id` property. This is the name
    /// of the client's access token, or `guest` if the client has no token.
    pub user: String,
    /// The name of the virtual host, for reply texts.
    pub virtual_host: String,
    /// Whether the client accepts `basic.cancel` from the server.
    pub accepts_cancel: bool,
    /// Whether a `no-ack` consumer of this connection has been sent a message.
    pub has_no_ack_deliveries: AtomicBool,
    /// Becomes true when the connection can no longer send to the client.
    pub is_gone: watch::Sender<bool>,
    /// Why the connection is closing, or `None` while it is open.
    ///
    /// Setting this stops deliveries on all channels at once. A channel that fails before it
    /// receives the close event reads the reason from here.
    pub end: RwLock<Option<End>>,
}

impl Client {
    /// Calls `take` to fetch messages for delivery, or returns `None` if the connection is closing.
    /// The connection cannot start to close while `take` runs.
    pub(crate) fn unless_ending<T>(&self, take: impl FnOnce() -> T) -> Option<T> {
        // A closing connection closes its channels one by one, and each requeues its unacknowledged
        // messages. If a channel that is still open fetched those messages, their deliveries would
        // be counted twice, or they would be lost in `no-ack` mode.
        let end = self.end.read();
        end.is_none().then(take)
    }

    /// Returns the close reason for a channel that failed with `error`. If the error is fatal to
    /// the whole connection, also stops deliveries on the other channels.
    pub(crate) fn end_after(&self, error: &Exception) -> End {
        let mut end = self.end.write();
        if error.code.closes_connection() {
            end.get_or_insert(error.end);
        }
        match *end {
            // A wait for the store fails when the connection ends, which the client did not choose.
            Some(End::Interrupted) => End::Interrupted,
            _ => error.end,
        }
    }

    /// Waits until the connection is lost or the server has closed it.
    ///
    /// A channel normally learns of a disconnect from its events. While it waits for anything else,
    /// such as room on a queue, it must also poll this future, or it will miss the disconnect.
    pub async fn gone(&self) {
        // The sender lives in `self`, so the wait cannot fail.
        let _ = self.is_gone.subscribe().wait_for(|it| *it).await;
    }
}
