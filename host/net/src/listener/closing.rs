//! Closes connections so that the client gets a response instead of a reset.
//!
//! A connection for which the listener has no room waits here for its request and is refused. A
//! connection with an unread request body is drained first, because closing a socket with unread
//! data resets it, and the client may then lose the response. Neither counts toward
//! `max-connections`; both are bounded in number and time.

use std::future::poll_fn;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::options::Limits;
use super::socket::Stream;

/// How long the rest of a request is read and discarded after the response.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// Closes connections gracefully, so that the client gets a response instead of a TCP reset. It
/// either sends a rejection or drains the unread input first. The number of connections being
/// closed at once is limited.
pub(crate) struct Closing {
    capacity: usize,
    permits: Arc<Semaphore>,
    /// How long a refused connection may take to send its request.
    request_time: Duration,
}

impl Closing {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            capacity: limits.max_closing,
            permits: Arc::new(Semaphore::new(limits.max_closing)),
            request_time: limits.handshake_time.min(limits.idle_time),
        }
    }

    /// Returns whether the maximum number of connections are already waiting to be closed. If so, a
    /// newly rejected connection must be closed without waiting for its request.
    pub(crate) fn is_full(&self) -> bool {
        self.capacity > 0 && self.permits.available_permits() == 0
    }

    /// Responds to the first request on a connection with a refusal, and closes it.
    pub(crate) fn refuse(&self, mut stream: Stream, response: Bytes, has_request_begun: bool) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            // Most clients still read a response that arrives before their request.
            if let Stream::Plain(stream) = stream {
                let _ = stream.into_std().and_then(|mut it| it.write_all(&response));
            }
            return;
        };
        let request_time = self.request_time;
        tokio::spawn(async move {
            let _permit = permit;
            let sent = timeout(
                request_time,
                respond(&mut stream, &response, has_request_begun),
            );
            if matches!(sent.await, Ok(Ok(()))) {
                drain(stream).await;
            }
        });
    }

    /// Closes a connection whose response is sent, once the client has stopped sending.
    pub(crate) fn linger(&self, stream: Stream) {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            tokio::spawn(async move {
                let _permit = permit;
                drain(stream).await;
            });
        }
    }
}

async fn respond(stream: &mut Stream, response: &[u8], has_request_begun: bool) -> io::Result<()> {
    poll_fn(|context| stream.poll_handshake(context)).await?;
    let mut stream = stream.open();
    if !has_request_begun {
        stream.read_u8().await?;
    }
    stream.write_all(response).await?;
    stream.shutdown().await
}

async fn drain(mut stream: Stream) {
    // The connection is closed however this ends.
    let _ = timeout(
        DRAIN_TIME,
        tokio::io::copy(&mut stream.open(), &mut tokio::io::sink()),
    )
    .await;
}
