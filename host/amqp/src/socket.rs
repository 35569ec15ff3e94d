//! A stream with a read buffer and a write queue, which one task drives in both directions.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use oncue_net::tunnel::ByteStream;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::codec::{Frame, FrameKind, Method};
use crate::protocol::{FRAME_MAX, connection_frame};

/// The read buffer starts at this size, so that idle connections are cheap.
const MIN_READ: usize = 512;

/// The read buffer grows to this size while reads fill it.
const MAX_READ: usize = 128 * 1_024;

/// The maximum number of slices in one vectored write.
const MAX_SLICES: usize = 64;

/// How long the other side may take to read the last frames and to answer them.
pub(crate) const CLOSE_TIME: Duration = Duration::from_secs(2);

pub(crate) struct Socket {
    stream: Box<dyn ByteStream>,
    /// The bytes that have been read and not processed.
    pub(crate) input: BytesMut,
    read_size: usize,
    /// Whether a read has found the stream empty. The caller resets this.
    pub(crate) was_drained: bool,
    /// The bytes that wait to be written.
    pub(crate) unwritten: VecDeque<Bytes>,
    /// Whether TLS may still buffer bytes that were written.
    needs_flush: bool,
}

/// The number of bytes that one call of [`Socket::transfer`] moved.
#[derive(Clone, Copy, Default)]
pub(crate) struct Moved {
    pub(crate) read: usize,
    pub(crate) written: usize,
}

impl Socket {
    pub(crate) fn new(stream: Box<dyn ByteStream>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            read_size: MIN_READ,
            was_drained: false,
            unwritten: VecDeque::new(),
            needs_flush: false,
        }
    }

    /// Queues bytes for writing.
    pub(crate) fn send(&mut self, bytes: impl Into<Bytes>) {
        self.unwritten
            .extend(Some(bytes.into()).filter(|it| !it.is_empty()));
    }

    /// Discards the queued bytes, so that a failing write cannot prevent further reads.
    pub(crate) fn discard_output(&mut self) {
        self.unwritten.clear();
        self.needs_flush = false;
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.unwritten.is_empty() && !self.needs_flush
    }

    /// Writes queued output and, if `may_read` is set, reads input. Waits until some progress is
    /// made, and returns the number of bytes read and written.
    ///
    /// This method is cancel safe. End of input is reported as an error.
    pub(crate) async fn transfer(&mut self, may_read: bool) -> io::Result<Moved> {
        poll_fn(|context| {
            let was_flushed = self.is_flushed();
            let moved = Moved {
                written: self.write(context)?,
                read: if may_read { self.read(context)? } else { 0 },
            };
            if moved.read + moved.written > 0 || was_flushed != self.is_flushed() {
                Poll::Ready(Ok(moved))
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// Reads once. Returns zero if the stream is not ready.
    fn read(&mut self, context: &mut Context<'_>) -> io::Result<usize> {
        if self.input.capacity() - self.input.len() < self.read_size / 2 {
            self.input.reserve(self.read_size);
        }
        let polled = pin!(self.stream.read_buf(&mut self.input)).poll(context)?;
        match polled {
            Poll::Pending => {
                self.was_drained = true;
                Ok(0)
            }
            Poll::Ready(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Poll::Ready(count) => {
                if count >= self.read_size / 2 {
                    self.read_size = MAX_READ.min(self.read_size * 4);
                }
                Ok(count)
            }
        }
    }

    /// Writes until the queue is empty or the stream is not ready.
    fn write(&mut self, context: &mut Context<'_>) -> io::Result<usize> {
        let mut total = 0;
        while !self.unwritten.is_empty() {
            let mut slices = [IoSlice::new(&[]); MAX_SLICES];
            for (slice, chunk) in slices.iter_mut().zip(&self.unwritten) {
                *slice = IoSlice::new(chunk);
            }
            let slices = &slices[..self.unwritten.len().min(MAX_SLICES)];
            match Pin::new(&mut self.stream).poll_write_vectored(context, slices)? {
                Poll::Pending => return Ok(total),
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(count) => {
                    self.needs_flush = true;
                    self.forget_written(count);
                    total += count;
                }
            }
        }
        if self.needs_flush {
            self.needs_flush = Pin::new(&mut self.stream).poll_flush(context)?.is_pending();
        }
        Ok(total)
    }

    fn forget_written(&mut self, mut count: usize) {
        while let Some(chunk) = self.unwritten.front_mut() {
            if count < chunk.len() {
                return chunk.advance(count);
            }
            count -= chunk.len();
            self.unwritten.pop_front();
        }
    }

    /// Releases the buffers of a connection that has become idle.
    pub(crate) fn shrink(&mut self) {
        if self.input.is_empty() && self.unwritten.is_empty() {
            (self.input, self.read_size) = (BytesMut::new(), MIN_READ);
            self.unwritten.shrink_to(4);
        }
    }

    /// Closes the socket gracefully. Writes the queued output, and discards input until the peer
    /// sends `connection.close-ok` or disconnects.
    ///
    /// Closing with unread input would cause a TCP reset, and the peer might lose the last frames.
    pub(crate) async fn close(self) {
        self.close_within(CLOSE_TIME).await;
    }

    /// Closes the socket like [`Self::close`], but waits for at most `time`. Returns whether the
    /// peer answered or disconnected cleanly after all output was written.
    pub(crate) async fn close_within(mut self, time: Duration) -> bool {
        let mut is_confirmed = false;
        let closed = async {
            let mut is_answered = false;
            is_confirmed = loop {
                is_answered |= self.skip_frames();
                if is_answered && self.is_flushed() {
                    break true;
                }
                if let Err(error) = self.transfer(true).await {
                    // Some clients disconnect instead of answering. Unread data would cause a
                    // reset rather than an end of input.
                    break error.kind() == io::ErrorKind::UnexpectedEof && self.is_flushed();
                }
            };
            self.stream.shutdown().await
        };
        // The socket is closed however this ends.
        let _ = timeout(time, closed).await;
        is_confirmed
    }

    /// Tells the other side that nothing more will be written, and discards input until it
    /// disconnects.
    pub(crate) async fn hang_up(mut self) {
        let ended = async {
            while !self.is_flushed() {
                self.transfer(false).await?;
            }
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        // The socket is closed however this ends.
        let _ = timeout(CLOSE_TIME, ended).await;
    }

    /// Discards all complete frames in the input buffer. Stops and returns `true` on reaching a
    /// `connection.close` or `connection.close-ok`.
    ///
    /// A `connection.close` is answered with `connection.close-ok`.
    fn skip_frames(&mut self) -> bool {
        loop {
            let frame = match Frame::parse(&self.input, FRAME_MAX) {
                Ok(Some(frame)) => frame,
                Ok(None) => return false,
                Err(_) => {
                    self.input.clear();
                    return false;
                }
            };
            let (method, size) = (connection_method(&frame), frame.size());
            self.input.advance(size);
            match method {
                Some(Method::ConnectionClose(_)) => {
                    self.send(connection_frame(&Method::ConnectionCloseOk));
                    return true;
                }
                Some(Method::ConnectionCloseOk) => return true,
                _ => {}
            }
        }
    }
}

/// Decodes a method frame on channel 0, which AMQP reserves for controlling the connection. Returns
/// `None` for any other frame, or if the method is invalid.
pub(crate) fn connection_method(frame: &Frame<'_>) -> Option<Method> {
    let is_method = frame.kind == FrameKind::Method && frame.channel == 0;
    is_method.then(|| Method::decode(frame.payload).ok())?
}
