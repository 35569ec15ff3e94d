//! The methods and messages that a channel receives, and the memory that they occupy.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};

use crate::codec::Method;
use crate::codec::methods::BasicPublish;

/// An input that a connection passes to one of its channels. Events arrive in the order in which
/// the client sent them.
pub enum Event {
    /// Any method other than `basic.publish`, `channel.open`, `channel.close`, `channel.close-ok`
    /// and those of the class `connection`. It may be one that only servers should send.
    Method(Method),
    Publish(Publish),
    /// The channel must end. This is the last event.
    End(End),
}

/// A `basic.publish` with its content.
pub struct Publish {
    pub method: BasicPublish,
    /// The property flags and properties as the client encoded them. They are not validated.
    pub properties: Bytes,
    pub body: Bytes,
    /// How long the message may have waited in the socket, if that is unusually long.
    pub wait: Option<std::time::Duration>,
    /// A guard that counts this message's size towards the connection's backlog, which pauses
    /// socket reads when it grows too large. Keep the guard until the message is stored or refused.
    pub held: Held,
}

/// Why a channel ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The channel or its connection was closed by the client, by an operator, or because of the
    /// client's mistake.
    Closed,
    /// The client disconnected or went silent without closing the connection.
    Lost,
    /// The channel ends through no fault of the client, which is expected to reconnect. The
    /// possible causes are:
    ///
    /// - The client's access token has changed.
    /// - This host or its store has stopped or failed.
    /// - Another host that proxies the connection has stopped or failed.
    Interrupted,
}

/// The queue of events for one channel.
pub struct Inbox {
    events: mpsc::UnboundedReceiver<(Event, Option<Held>)>,
}

impl Inbox {
    /// Creates a channel's inbox, which receives `events` from the connection.
    pub fn new(events: mpsc::UnboundedReceiver<(Event, Option<Held>)>) -> Self {
        // The receiver can be unbounded, because the connection stops reading from its socket while
        // too much input is unprocessed. Each `Held` guard counts its event in the connection's
        // `Backlog`.
        Self { events }
    }

    /// Waits for the next event. It is safe to cancel.
    pub async fn recv(&mut self) -> Event {
        let received = self.events.recv().await;
        received.map_or(Event::End(End::Lost), |(event, _held)| event)
    }

    /// Returns the next event if one is waiting.
    pub fn try_recv(&mut self) -> Option<Event> {
        self.events.try_recv().ok().map(|(event, _held)| event)
    }
}

/// Counts the bytes that a connection has read and its channels have not finished with. The
/// connection stops reading while there are too many.
#[derive(Default)]
pub struct Backlog {
    bytes: AtomicUsize,
    /// A low-water mark, in bytes. When the backlog falls below it, the connection is woken so that
    /// it can resume reading or release memory.
    wake_below: AtomicUsize,
    fell: Notify,
}

impl Backlog {
    /// Adds `bytes` to the backlog, and returns a guard that subtracts them again when it is
    /// dropped.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Held {
        self.bytes.fetch_add(bytes, Ordering::SeqCst);
        Held {
            backlog: Arc::clone(self),
            bytes,
        }
    }

    /// Returns the number of bytes that the connection has read but its channels have not finished
    /// processing.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::SeqCst)
    }

    /// Waits until fewer than `limit` bytes of input remain unprocessed. Only one task may wait at
    /// a time.
    pub async fn below(&self, limit: usize) {
        self.wake_below.store(limit, Ordering::SeqCst);
        while self.bytes() >= limit {
            self.fell.notified().await;
        }
    }
}

/// A guard that keeps received bytes counted in the connection's [`Backlog`] until the guard is
/// dropped.
///
/// The connection stops reading from its socket while the backlog is full. Holding this guard while
/// waiting for another frame, such as `tx.commit`, can therefore deadlock.
pub struct Held {
    backlog: Arc<Backlog>,
    bytes: usize,
}

impl Drop for Held {
    fn drop(&mut self) {
        let before = self.backlog.bytes.fetch_sub(self.bytes, Ordering::SeqCst);
        let limit = self.backlog.wake_below.load(Ordering::SeqCst);
        if before >= limit && before - self.bytes < limit {
            self.backlog.fell.notify_one();
        }
    }
}
