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
    /// The response sent if the connection is evicted before its first response.
    refusal: Bytes,
    rejected_preface: &'static [u8],
    /// The number of bytes of `rejected_preface` matched so far, or `None` after a mismatch.
    preface_matched: Option<usize>,
    idle_time: Duration,
    idle: Pin<Box<Sleep>>,
    asked_to_close: Pin<Box<OwnedNotified>>,
    slot: ConnectionSlot,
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
            idle_time: limits.idle_time,
            idle: Box::pin(tokio::time::sleep(first)),
            asked_to_close: Box::pin(slot.activity.asked_to_close()),
            slot,
        }
    }

    /// Returns the handle through which the protocol reports requests in progress.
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
            Poll::Pending => return self.poll_timeout(context).map(Err),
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
        self.idle.as_mut().reset(now + self.idle_time);
    }

    /// Resolves to an error when the connection has timed out or must close. Called when I/O is
    /// pending.
    fn poll_timeout(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        while self.asked_to_close.as_mut().poll(context).is_ready() {
            let activity = &self.slot.activity;
            if activity.must_close() {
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
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
            self.restart_idle_timer();
        }
    }

    fn or_timeout<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match polled {
            Poll::Pending => self.poll_timeout(context).map(Err),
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
        if self.preface_matched.is_some() && polled.is_ready() {
            self.check_protocol(&buffer.filled()[before..])?;
        }
        self.or_timeout(polled, context)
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
