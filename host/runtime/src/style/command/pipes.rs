//! The standard streams of a command-style program. Standard input reads the message's body in
//! chunks, so a large body is never in memory at once. Standard output is buffered until it is put.
//!
//! A program is terminated if its output exceeds the queue's maximum message length, because
//! truncated output would be wrong.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::quantity::{format_bytes, number_of};
use oncue_manager::contract::task::Delivered;
use oncue_manager::tasks::TaskSession;
use oncue_manager::tasks::output::OutputRoom;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wasmtime_wasi::async_trait;
use wasmtime_wasi::cli::{IsTerminal, StdinStream, StdoutStream};
use wasmtime_wasi::p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult};

use crate::sink::Log;
use crate::stop::Stop;

/// The number of body bytes that are read from the store at a time.
const PIECE: u64 = 256 << 10;

/// The maximum size of a single write to a handler's standard output, in bytes. WASI's
/// `check-write` returns this value.
const PERMIT: usize = 64 << 10;

/// The number of trailing bytes of standard output that are logged if the output was not put to a
/// queue.
const SHOWN: usize = 4 << 10;

/// A message's body as an input stream. Clones share the same read position.
#[derive(Clone)]
pub(super) struct Body(Arc<Mutex<Reader>>);

struct Reader {
    session: Arc<TaskSession>,
    message: Arc<Delivered>,
    /// The offset in the body of the next chunk to read from the store.
    offset: u64,
    /// Bytes that were read from the store but not yet consumed by the program.
    ahead: Bytes,
}

impl Body {
    pub(super) fn new(session: &Arc<TaskSession>, message: &Arc<Delivered>) -> Self {
        Self(Arc::new(Mutex::new(Reader {
            session: Arc::clone(session),
            message: Arc::clone(message),
            offset: 0,
            ahead: Bytes::new(),
        })))
    }

    /// Returns up to `most` further bytes of the body, or `None` at its end.
    fn next(&self, most: usize) -> Result<Option<Bytes>, Stop> {
        let mut reader = self.0.lock();
        if reader.ahead.is_empty() {
            let size = reader.message.message.body.len();
            if reader.offset >= size {
                return Ok(None);
            }
            let read = reader
                .session
                .read_body(&reader.message, reader.offset, PIECE);
            let lost =
                |why: String| Stop::Host(format!("the body of a message cannot be read: {why}"));
            let piece = read.map_err(|error| lost(error.to_string()))?;
            if piece.is_empty() {
                return Err(lost(
                    "the stored body is shorter than its recorded size".to_owned(),
                ));
            }
            reader.offset += piece.len() as u64;
            reader.ahead = piece;
        }
        let most = most.min(reader.ahead.len());
        Ok(Some(reader.ahead.split_to(most)))
    }
}

impl IsTerminal for Body {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdinStream for Body {
    fn async_stream(&self) -> Box<dyn AsyncRead + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn InputStream> {
        Box::new(self.clone())
    }
}

#[async_trait]
impl Pollable for Body {
    async fn ready(&mut self) {}
}

#[async_trait]
impl InputStream for Body {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        match self.next(size) {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) => Err(StreamError::Closed),
            Err(stop) => Err(StreamError::Trap(stop.into())),
        }
    }
}

impl AsyncRead for Body {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.next(buffer.remaining());
        Poll::Ready(match read {
            Ok(bytes) => {
                buffer.put_slice(&bytes.unwrap_or_default());
                Ok(())
            }
            Err(stop) => Err(io::Error::other(stop)),
        })
    }
}

/// A buffer that collects a program's standard output until the program ends.
#[derive(Clone)]
pub(super) struct Capture {
    room: Arc<OutputRoom>,
    bytes: Arc<Mutex<BytesMut>>,
}

impl Capture {
    /// Creates an empty output buffer. `room` gives the destination queue and the maximum output
    /// size.
    pub(super) fn new(room: OutputRoom) -> Self {
        Self {
            room: Arc::new(room),
            bytes: Arc::default(),
        }
    }

    /// Removes and returns all buffered output.
    pub(super) fn take(&self) -> Bytes {
        self.bytes.lock().split().freeze()
    }

    /// Writes the last [`SHOWN`] bytes of the buffered output to `log`.
    pub(super) fn write_to_log(&self, log: &Log) {
        let bytes = self.bytes.lock();
        if bytes.is_empty() {
            return;
        }
        let shown = &bytes[bytes.len().saturating_sub(SHOWN)..];
        log.line(&format!(
            "{}\n{}",
            heading(&self.room.queue, bytes.len()),
            String::from_utf8_lossy(shown)
        ));
    }

    fn keep(&self, bytes: &[u8]) -> Result<(), Stop> {
        let mut kept = self.bytes.lock();
        let OutputRoom { queue, most } = &*self.room;
        let size = (kept.len() + bytes.len()) as u64;
        if size > *most {
            return Err(Stop::limit(Outcome::OutputLimit, too_long(queue, *most)));
        }
        kept.extend_from_slice(bytes);
        Ok(())
    }
}

impl IsTerminal for Capture {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for Capture {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

#[async_trait]
impl Pollable for Capture {
    async fn ready(&mut self) {}
}

#[async_trait]
impl OutputStream for Capture {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.keep(&bytes)
            .map_err(|stop| StreamError::Trap(stop.into()))
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(PERMIT)
    }
}

impl AsyncWrite for Capture {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let kept = self.keep(bytes).map_err(io::Error::other);
        Poll::Ready(kept.map(|()| bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Returns the error message for standard output that exceeds `most`, the size limit of `queue`.
///
/// The limit must appear only after `queue "NAME" accepts at most`, where redaction looks for it.
fn too_long(queue: &QueueName, most: u64) -> String {
    let most = match format_bytes(most) {
        with_unit if with_unit.contains(' ') => with_unit,
        _ => number_of(most, "byte"),
    };
    format!(
        "wrote too many bytes to standard output, which becomes one message. The output queue \
         \"{queue}\" accepts at most {most} per message; write less or raise the queue's \
         max-message-length"
    )
}

/// Returns the heading under which a failed handler's standard output is logged. It says that the
/// `size` bytes of output were not sent to `queue`.
///
/// The text must contain `queue "NAME"` in exactly this form. Log redaction searches for that
/// pattern to hide queue names from unauthorised readers.
fn heading(queue: &QueueName, size: usize) -> String {
    format!(
        "[the run did not succeed, so its standard output, {size} bytes, was not put to the output \
         queue \"{queue}\". It ends with:]"
    )
}

#[cfg(test)]
mod tests {
    use oncue_core::names::QueueName;
    use oncue_core::redact;

    use super::{heading, too_long};

    #[test]
    fn the_size_limit_of_a_hidden_output_queue_is_redacted() {
        let queue = QueueName::new("payroll").expect("a name");
        let shown = |most| redact::queues(&too_long(&queue, most), |_| false);
        for most in [1, 20, 12_345, 256 << 10] {
            assert_eq!(shown(most), shown(4 << 20));
        }
        assert!(too_long(&queue, 256 << 10).contains("256 KiB"));
    }

    #[test]
    fn the_output_queue_can_be_hidden_in_the_log() {
        let text = heading(&QueueName::new("payroll").expect("a name"), 2);
        assert!(text.contains("payroll"), "{text}");
        assert!(!redact::queues(&text, |_| false).contains("payroll"));
    }
}
