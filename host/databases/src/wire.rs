//! Frames the messages of PostgreSQL's extended query protocol on an authenticated stream.
//!
//! Only the unnamed statement and portal are used, so nothing is left on a server connection that a
//! pooler gives to another client. The size of a message is checked before its body is buffered.
//! Every method can be cancelled and called again.

use std::io;
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::{Buf as _, Bytes, BytesMut};
use oncue_postgres::Duplex;
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The size of a message's type and length.
const HEADER_BYTES: usize = 5;

/// The size of a read, and the capacity that an idle connection's buffers keep.
const BUFFER_BYTES: usize = 16 << 10;

/// The maximum number of bytes that are kept of an error, notice or notification from the server.
/// The limit is needed because a handler's statement can make these messages arbitrarily large.
const REPORT_BYTES_MAX: usize = 16 << 10;

/// The maximum size in bytes of a server message other than a row, error, notice or notification.
/// It is large enough for a description of 1,664 columns, which is PostgreSQL's limit.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// The id of `bytea` in `pg_type`.
pub(crate) const BYTEA: u32 = 17;

/// An SQL statement's parameter, encoded for sending to PostgreSQL.
pub(crate) enum Parameter<'a> {
    Null,
    /// The text form of a value, whose type the server infers.
    Text(std::borrow::Cow<'a, str>),
    Bytea(&'a [u8]),
}

/// A message from the server: its type, and its body or the first part of it.
pub(crate) struct Message {
    pub(crate) kind: u8,
    pub(crate) body: Bytes,
    /// The body's full size in bytes, even if only its first part was kept.
    pub(crate) length: usize,
}

pub(crate) struct Wire {
    stream: Box<dyn Duplex>,
    input: BytesMut,
    output: BytesMut,
    /// The number of bytes of a truncated message that are still to be discarded.
    skipped: usize,
    /// Whether a buffer has grown beyond its usual size.
    has_grown: bool,
}

impl Wire {
    pub(crate) fn new(stream: Box<dyn Duplex>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            output: BytesMut::new(),
            skipped: 0,
            has_grown: false,
        }
    }

    /// Adds a statement to the send buffer.
    ///
    /// `rows` is `None` for a statement that returns no rows. Otherwise it is the maximum number of
    /// rows to fetch, where 0 means no limit.
    pub(crate) fn queue(
        &mut self,
        statement: &str,
        parameters: &[Parameter<'_>],
        rows: Option<i32>,
    ) -> io::Result<()> {
        self.bind(statement, parameters)?;
        if rows.is_some() {
            frontend::describe(b'P', "", &mut self.output)?;
        }
        frontend::execute("", rows.unwrap_or(0), &mut self.output)
    }

    /// Adds a statement like [`Self::queue`], and also requests the types of its parameters.
    pub(crate) fn queue_with_types(
        &mut self,
        statement: &str,
        parameters: &[Parameter<'_>],
        rows: i32,
    ) -> io::Result<()> {
        self.bind(statement, parameters)?;
        frontend::describe(b'S', "", &mut self.output)?;
        frontend::execute("", rows, &mut self.output)
    }

    fn bind(&mut self, statement: &str, parameters: &[Parameter<'_>]) -> io::Result<()> {
        let is_binary = |parameter: &Parameter<'_>| matches!(parameter, Parameter::Bytea(_));
        // Declaring no more types than needed lets the server report a wrong number of parameters.
        let declared = parameters
            .iter()
            .rposition(is_binary)
            .map_or(0, |at| at + 1);
        let types = parameters[..declared].iter();
        let types = types.map(|it| if is_binary(it) { BYTEA } else { 0 });
        frontend::parse("", statement, types, &mut self.output)?;
        let formats = parameters.iter().map(|it| i16::from(is_binary(it)));
        let write = |parameter: &Parameter<'_>, buffer: &mut BytesMut| {
            buffer.extend_from_slice(match parameter {
                Parameter::Null => return Ok(IsNull::Yes),
                Parameter::Text(text) => text.as_bytes(),
                Parameter::Bytea(bytes) => bytes,
            });
            Ok(IsNull::No)
        };
        frontend::bind("", "", formats, parameters, write, [], &mut self.output).map_err(|_| {
            io::Error::other(
                "the host could not send a statement, because its \
                parameters are too many or too large for the PostgreSQL protocol",
            )
        })
    }

    /// Queues a request for the types that the server infers for a statement's parameters. The
    /// first parameters have the `declared` types.
    pub(crate) fn describe(&mut self, statement: &str, declared: &[u32]) -> io::Result<()> {
        frontend::parse("", statement, declared.iter().copied(), &mut self.output)?;
        frontend::describe(b'S', "", &mut self.output)
    }

    /// Discards the queued statements. Call this only if no part of them has been sent yet.
    pub(crate) fn clear(&mut self) {
        self.output.clear();
    }

    /// Ends a group of queued statements. After an error the server skips the rest of the group.
    pub(crate) fn sync(&mut self) {
        frontend::sync(&mut self.output);
        self.has_grown |= self.output.len() > BUFFER_BYTES;
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all_buf(&mut self.output).await?;
        self.stream.flush().await
    }

    /// Reads the next PostgreSQL protocol message. If a row is larger than `row_bytes`, its data is
    /// discarded.
    pub(crate) async fn next(&mut self, row_bytes: usize) -> io::Result<Message> {
        loop {
            if let Some(message) = self.take(row_bytes)? {
                return Ok(message);
            }
            self.input.reserve(BUFFER_BYTES);
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::Error::other("the server closed the connection"));
            }
        }
    }

    fn take(&mut self, row_bytes: usize) -> io::Result<Option<Message>> {
        let discarded = self.skipped.min(self.input.len());
        self.input.advance(discarded);
        self.skipped -= discarded;
        let Some(&[kind, a, b, c, d]) = self.input.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let length = (u32::from_be_bytes([a, b, c, d]) as usize).checked_sub(4);
        let length = length.ok_or_else(malformed)?;
        let kept = match kind {
            b'D' if length > row_bytes => 0,
            b'D' => length,
            b'E' | b'N' | b'A' | b'S' => length.min(REPORT_BYTES_MAX),
            _ if length > MESSAGE_BYTES_MAX => return Err(malformed()),
            _ => length,
        };
        self.has_grown |= kept > BUFFER_BYTES;
        if self.input.len() < HEADER_BYTES + kept {
            self.input.reserve(HEADER_BYTES + kept - self.input.len());
            return Ok(None);
        }
        self.input.advance(HEADER_BYTES);
        // A copy, so that a small row does not keep a large buffer alive.
        let body = match kept > BUFFER_BYTES {
            true => self.input.split_to(kept).freeze(),
            false => {
                let body = Bytes::copy_from_slice(&self.input[..kept]);
                self.input.advance(kept);
                body
            }
        };
        self.skipped = length - kept;
        Ok(Some(Message { kind, body, length }))
    }

    /// Returns whether an idle connection still looks usable, which is the case if there is nothing
    /// to read. A server sends something when it closes a connection or is about to.
    pub(crate) fn is_quiet(&mut self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        pin!(self.next(0)).poll(&mut context).is_pending()
    }

    /// Frees the memory that a large statement or result needed.
    pub(crate) fn shrink(&mut self) {
        if std::mem::take(&mut self.has_grown) {
            self.input = BytesMut::from(&self.input[..]);
            self.output = BytesMut::from(&self.output[..]);
        }
    }

    /// Notifies the server that the connection is being closed deliberately, if the message can be
    /// sent without blocking.
    pub(crate) fn terminate(&mut self) {
        self.clear();
        frontend::terminate(&mut self.output);
        let mut context = Context::from_waker(Waker::noop());
        drop(pin!(self.flush()).poll(&mut context));
    }
}

pub(crate) fn malformed() -> io::Error {
    io::Error::other("the server sent a malformed message")
}
