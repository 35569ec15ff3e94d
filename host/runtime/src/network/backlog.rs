//! Tracks whether an HTTP connection has sent the whole request, and keeps hyper from giving up
//! before then.
//!
//! hyper buffers part of a request's body, and does not report when that buffer is empty. It also
//! drops the body as soon as the server closes its own direction of the connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wasmtime_wasi_http::{Error, WasiBody};

#[derive(Default)]
struct State {
    /// Whether hyper is still reading the request's body.
    has_body: bool,
    /// Whether data was written but not yet passed to the operating system.
    is_unflushed: bool,
    is_refused: bool,
    /// The number of bytes written for the current request.
    written: usize,
    /// The task that has not been told of the end of the input.
    reader: Option<Waker>,
}

impl State {
    fn is_done(&self) -> bool {
        self.is_refused || !(self.has_body || self.is_unflushed)
    }
}

/// The part of a request that a connection has yet to send.
#[derive(Clone, Default)]
pub(crate) struct Backlog(Arc<Mutex<State>>);

/// A request's body. It counts as unsent from hyper's first use of it until it is dropped.
///
/// Counting it earlier would hide the end of an idle connection, on which the request must not be
/// sent.
struct TrackedBody(WasiBody, Backlog);

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        self.1.update(|state| state.has_body = true);
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.1.update(|state| state.has_body = false);
    }
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_done()
    }

    /// Returns `body`, wrapped so that it counts towards this backlog.
    pub(crate) fn track(&self, body: WasiBody) -> WasiBody {
        TrackedBody(body, self.clone()).boxed_unsync()
    }

    /// Forgets the previous request.
    pub(crate) fn begin(&self) {
        self.update(|state| (state.is_refused, state.written) = (false, 0));
    }

    /// Records that the server has refused the request, and so does not want the rest of it.
    pub(crate) fn refuse(&self) {
        self.update(|state| state.is_refused = true);
    }

    /// Returns the number of bytes written for the current request.
    pub(crate) fn written(&self) -> usize {
        self.0.lock().written
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        if state.is_done() {
            state.reader.take().into_iter().for_each(Waker::wake);
        }
    }
}

/// A stream that keeps a [`Backlog`] up to date, and withholds the end of its input until that
/// backlog is empty.
pub(super) struct Tracked<S>(pub(super) S, pub(super) Backlog);

impl<S: AsyncRead + Unpin> AsyncRead for Tracked<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let read = ready!(Pin::new(&mut self.0).poll_read(context, buffer));
        let is_end = match &read {
            Ok(()) => room > 0 && buffer.remaining() == room,
            Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
        };
        let mut state = self.1.0.lock();
        if is_end && !state.is_done() {
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Tracked<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.1.update(|state| state.is_unflushed = true);
        let written = ready!(Pin::new(&mut self.0).poll_write_vectored(context, slices))?;
        self.1.update(|state| state.written += written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.0).poll_flush(context);
        if matches!(flushed, Poll::Ready(Ok(()))) {
            self.1.update(|state| state.is_unflushed = false);
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
