//! Gives a slow `no-ack` consumer time to read its last deliveries when the host closes its
//! connection, and logs a warning if the client may have missed any.
//!
//! Those messages have already left their queues. If the socket closed first, the client's next
//! heartbeat would cause a TCP reset, which discards the deliveries that are still in transit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use oncue_access::throttle::Throttle;
use tokio::sync::watch;

use crate::socket::{CLOSE_TIME, Socket};
use crate::suppressed::Suppressed;

const WARNING: &str = "an AMQP connection ended before its client confirmed the close, so \
    no-ack deliveries may be lost if the client had not read them yet; use manual acknowledgements";

const SUMMARY: &str = "since the last warning, more AMQP connections ended that may have lost \
    no-ack deliveries; use manual acknowledgements";

/// The rate limit for warnings about lost deliveries, and the count of those that it suppressed.
pub(crate) struct LossWarnings {
    pub(crate) throttle: Throttle,
    pub(crate) suppressed: Arc<Suppressed>,
}

impl Default for LossWarnings {
    fn default() -> Self {
        Self {
            throttle: Throttle::default(),
            suppressed: Suppressed::new(SUMMARY, None),
        }
    }
}

/// A guard for the end of a connection that has had `no-ack` deliveries. It delays the server's
/// shutdown while the connection closes.
pub(crate) struct Drain {
    address: SocketAddr,
    time: Duration,
    warnings: Arc<LossWarnings>,
    _counted: watch::Receiver<()>,
}

impl Drain {
    /// Creates a guard that counts as a receiver of `drains`, and waits for at most `time`.
    pub(crate) fn new(
        drains: &watch::Sender<()>,
        warnings: Arc<LossWarnings>,
        address: SocketAddr,
        time: Duration,
    ) -> Self {
        Self {
            address,
            time: time.max(CLOSE_TIME),
            warnings,
            _counted: drains.subscribe(),
        }
    }

    /// Closes the socket, and logs a warning if the client may not have read all deliveries.
    pub(crate) async fn close(self, socket: Socket) {
        if !socket.close_within(self.time).await {
            self.warn("the client disconnected, or did not answer in half of shutdown-deadline");
        }
    }

    /// Logs that deliveries may be lost. Warnings beyond the rate limit are logged at debug level,
    /// and their number is logged later.
    pub(crate) fn warn(&self, reason: &str) {
        if self.warnings.throttle.is_due() {
            tracing::warn!(address = %self.address, reason, "{WARNING}");
        } else {
            self.warnings.suppressed.add();
            tracing::debug!(address = %self.address, reason, "{WARNING}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::{Arc, Drain, Duration, Socket, watch};
    use crate::codec::Method;
    use crate::protocol::connection_frame;

    const LONG: Duration = Duration::from_secs(3_600);

    /// Returns a socket with more output than its stream can buffer, and the client's end.
    fn backed_up() -> (Socket, DuplexStream) {
        let (stream, client) = duplex(64);
        let mut socket = Socket::new(Box::new(stream));
        socket.send(vec![0_u8; 1_000]);
        (socket, client)
    }

    #[tokio::test]
    async fn a_shutdown_is_delayed_until_the_client_answers_the_close() {
        let (drains, (socket, mut client)) = (watch::Sender::new(()), backed_up());
        let drain = Drain::new(&drains, Arc::default(), ([127, 0, 0, 1], 1).into(), LONG);
        let mut closing = pin!(drain.close(socket));
        let polled = closing
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending());
        assert_eq!(drains.receiver_count(), 1);
        let answer = async {
            client.read_exact(&mut [0; 1_000]).await.expect("a read");
            let close_ok = connection_frame(&Method::ConnectionCloseOk);
            client.write_all(&close_ok).await.expect("a write");
        };
        tokio::join!(closing, answer);
        assert_eq!(drains.receiver_count(), 0);
    }

    #[tokio::test]
    async fn a_close_is_confirmed_only_if_the_client_read_everything() {
        let (socket, _silent) = backed_up();
        assert!(!socket.close_within(Duration::ZERO).await);

        let (socket, client) = backed_up();
        drop(client);
        assert!(!socket.close_within(LONG).await);

        let (socket, mut client) = backed_up();
        let disconnect = async move { client.read_exact(&mut [0; 1_000]).await };
        let (is_confirmed, read) = tokio::join!(socket.close_within(LONG), disconnect);
        assert!(is_confirmed && read.is_ok());
    }
}
