//! An accepted connection, which enforces its own idle timeout and closes when asked to make room.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::futures::OwnedNotified;
use tokio::time::{Instant, Sleep};

use super::connections::{Activity, ConnectionSlot};
use super::options::{Limits, Protocol};
use super::socket::Stream;

/// An accepted connection with an idle timeout. It is idle while no request is being processed and
/// no response bytes are sent. Received bytes do not reset the timer, so slowly sent request
/// headers and TLS handshakes time out too.
pub struct Connection {
    stream: Stream,
    /// The error response for a client whose connection is closed to make room for another. It is
    /// sent only if the client has not had any response yet.
    refusal: Bytes,
    rejected_preface: &'static [u8],
    /// How many of the client's first bytes match `rejected_preface`, the opening bytes of an
    /// unsupported protocol. `None` once a byte has differed.
    preface_matched: Option<usize>,
    input: Input,
    idle_time: Duration,
    idle: Pin<Box<Sleep>>,
    asked_to_close: Pin<Box<OwnedNotified>>,
    slot: ConnectionSlot,
}

/// Tracks whether an idle connection has received input, so that it is not closed just as a request
/// arrives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Nothing,
    /// Some bytes have arrived. They may be the start of a request, so the connection must not be
    /// closed as idle yet.
    Read,
    /// Some bytes have arrived, and closing the idle connection has already been postponed once in
    /// case they are a request. It is not postponed again.
    Overdue,
}

/// The kind of I/O operation that is blocked on the socket: a read, or any other operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waiting {
    Read,
    Other,
}

impl Connection {
    pub(super) fn new(
        stream: Stream,
        limits: &Limits,
        protocol: &Protocol,
        slot: ConnectionSlot,
    ) -> Self {
        let first = match stream {
            Stream::Handshake(_) => limits.handshake_time.min(limits.idle_time),
            _ => limits.idle_time,
        };
        Self {
            stream,
            refusal: protocol.refusal_when_full.clone(),
            rejected_preface: protocol.rejected_preface,
            preface_matched: Some(0),
            input: Input::Nothing,
            idle_time: limits.idle_time,
            idle: Box::pin(tokio::time::sleep(first)),
            asked_to_close: Box::pin(slot.activity.asked_to_close()),
            slot,
        }
    }

    /// Returns the connection's activity tracker. The server uses it to mark requests as in
    /// progress, so that the connection is not closed as idle.
    #[must_use]
    pub fn activity(&self) -> &Arc<Activity> {
        &self.slot.activity
    }

    /// Drives the TLS handshake to completion, if one is pending, subject to its timeout.
    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.stream.poll_handshake(context) {
            Poll::Ready(Ok(true)) => {
                let now = Instant::now();
                self.slot.activity.handshake_done(now);
                self.idle.as_mut().reset(now + self.idle_time);
            }
            Poll::Ready(Ok(false)) => {}
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => return self.poll_timeout(Waiting::Other, context).map(Err),
        }
        Poll::Ready(Ok(()))
    }

    /// Fails if the first bytes received are the preface of a protocol that is not supported.
    fn check_protocol(&mut self, bytes: &[u8]) -> io::Result<()> {
        for byte in bytes {
            let Some(known) = self.preface_matched else {
                return Ok(());
            };
            self.preface_matched =
                (self.rejected_preface.get(known) == Some(byte)).then_some(known + 1);
            if self.preface_matched == Some(self.rejected_preface.len()) {
                return Err(io::ErrorKind::Unsupported.into());
            }
        }
        Ok(())
    }

    fn restart_idle_timer(&mut self) {
        let now = Instant::now();
        self.slot.activity.sent(now);
        self.input = Input::Nothing;
        self.idle.as_mut().reset(now + self.idle_time);
    }

    /// Resolves to an error when the connection has timed out or must close. Called when I/O is
    /// pending.
    fn poll_timeout(&mut self, waiting: Waiting, context: &mut Context<'_>) -> Poll<io::Error> {
        while self.asked_to_close.as_mut().poll(context).is_ready() {
            if self.slot.activity.must_close() {
                ready!(self.poll_no_request(waiting, context));
                let activity = &self.slot.activity;
                if activity.awaits_first_response() {
                    let (stream, has_begun) = (self.stream.take(), self.preface_matched != Some(0));
                    let refusal = self.refusal.clone();
                    activity.closing().refuse(stream, refusal, has_begun);
                }
                return Poll::Ready(io::ErrorKind::ConnectionAborted.into());
            }
            self.asked_to_close.set(self.slot.activity.asked_to_close());
        }
        // The loop runs at most twice, because a timer that was just reset is pending.
        loop {
            ready!(self.idle.as_mut().poll(context));
            if !self.slot.activity.is_working() {
                ready!(self.poll_no_request(waiting, context));
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
            self.restart_idle_timer();
        }
    }

    /// Returns `Ready` if the idle connection can be closed, or `Pending` if a request may have
    /// just arrived.
    fn poll_no_request(&mut self, waiting: Waiting, context: &mut Context<'_>) -> Poll<()> {
        // Bytes that were read postpone the close only once. Otherwise a client could keep the
        // connection open by sending slowly.
        // A connection can look idle although a request has arrived. Under load, Tokio reports a
        // socket as readable long after the bytes arrived. Also, after reading a request's headers,
        // hyper reads once more before it starts the request.
        match self.input {
            // The pending read has registered the waker.
            Input::Nothing if waiting == Waiting::Read && self.stream.has_unread_input() => {
                Poll::Pending
            }
            Input::Read => {
                self.input = Input::Overdue;
                context.waker().wake_by_ref();
                Poll::Pending
            }
            Input::Nothing | Input::Overdue => Poll::Ready(()),
        }
    }

    fn or_timeout<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match polled {
            Poll::Pending => self.poll_timeout(Waiting::Other, context).map(Err),
            done => done,
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = if let Stream::Plain(stream) = &mut self.stream {
            Pin::new(stream).poll_read(context, buffer)
        } else {
            ready!(self.poll_handshake(context))?;
            self.stream.open().poll_read(context, buffer)
        };
        if polled.is_pending() {
            return self.poll_timeout(Waiting::Read, context).map(Err);
        }
        if self.input == Input::Nothing {
            self.input = Input::Read;
        }
        if self.preface_matched.is_some() {
            self.check_protocol(&buffer.filled()[before..])?;
        }
        polled
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_handshake(context))?;
        let polled = self.stream.open().poll_write_vectored(context, parts);
        self.slot.activity.set_sending(polled.is_pending());
        if polled.is_ready() {
            self.restart_idle_timer();
        }
        self.or_timeout(polled, context)
    }

    fn is_write_vectored(&self) -> bool {
        // The TLS stream supports vectored writes too, but does not exist yet when this is called.
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_handshake(context))?;
        // The TLS layer may still have response bytes buffered.
        let polled = self.stream.open().poll_flush(context);
        self.slot.activity.set_sending(polled.is_pending());
        self.or_timeout(polled, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Stream::Handshake(_) | Stream::Closed = self.stream {
            return Poll::Ready(Ok(()));
        }
        let polled = self.stream.open().poll_shutdown(context);
        if matches!(polled, Poll::Ready(Ok(()))) && self.slot.activity.has_unread_body() {
            let stream = self.stream.take();
            self.slot.activity.closing().linger(stream);
        }
        self.or_timeout(polled, context)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::task::Waker;

    use tokio::io::AsyncReadExt as _;

    use super::super::Listener;
    use super::*;

    /// Returns a connection that has been asked to make room, and whose client has then sent bytes.
    async fn evicted_as_bytes_arrive() -> (Connection, std::net::TcpStream) {
        let limits = Limits {
            max_connections: 1,
            max_connections_per_address: None,
            max_closing: 0,
            idle_time: Duration::from_hours(1),
            crowded_idle_time: Duration::ZERO,
            handshake_time: Duration::from_hours(1),
        };
        let protocol = Protocol {
            alpn: b"",
            rejected_preface: b"",
            refusal_when_full: Bytes::new(),
            refusal_per_address: Bytes::new(),
        };
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let overload = oncue_access::overload::Overload::default();
        let mut listener =
            Listener::new(socket, limits, protocol, None, overload).expect("a listener");
        let address = listener.local_addr().expect("an address");
        let mut client = std::net::TcpStream::connect(address).expect("a connection");
        let (mut connection, _) = listener.accept().await;
        listener.connections.make_room();
        client.write_all(b"x").expect("sent");
        while !connection.stream.has_unread_input() {
            std::thread::yield_now();
        }
        assert_eq!(connection.read_u8().await.expect("not evicted"), b'x');
        (connection, client)
    }

    fn read_once(connection: &mut Connection) -> Poll<io::Result<()>> {
        let context = &mut Context::from_waker(Waker::noop());
        Pin::new(connection).poll_read(context, &mut ReadBuf::new(&mut [0]))
    }

    #[tokio::test]
    async fn a_request_that_has_arrived_cancels_an_eviction() {
        let (mut connection, _client) = evicted_as_bytes_arrive().await;
        assert!(read_once(&mut connection).is_pending());
        let activity = Arc::clone(connection.activity());
        let _request = activity.work();
        assert!(read_once(&mut connection).is_pending());
    }

    #[tokio::test]
    async fn an_incomplete_request_postpones_an_eviction_only_once() {
        let (mut connection, mut client) = evicted_as_bytes_arrive().await;
        assert!(read_once(&mut connection).is_pending());
        client.write_all(b"y").expect("sent");
        let _ = read_once(&mut connection);
        assert!(matches!(read_once(&mut connection), Poll::Ready(Err(_))));
    }
}
