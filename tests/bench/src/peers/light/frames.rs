//! An AMQP connection with one channel that sends pre-encoded frames, and parses only the fields
//! that the benchmark needs.

use std::net::SocketAddr;

use anyhow::Context as _;
use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::peers::amqp::PERSISTENT;

const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
const FRAME_END: u8 = 0xce;
const FRAME_MAX: u32 = 131_072;

/// The length of a frame's type, channel and size.
const FRAME_START: usize = 7;

/// The class and the number of a method.
pub(super) type MethodId = (u16, u16);

const CONNECTION: u16 = 10;
const START_OK: MethodId = (CONNECTION, 11);
const TUNE_OK: MethodId = (CONNECTION, 31);
const OPEN: MethodId = (CONNECTION, 40);
const CONNECTION_CLOSE: MethodId = (CONNECTION, 50);
const CHANNEL_OPEN: MethodId = (20, 10);
const CHANNEL_CLOSE: MethodId = (20, 40);
const BASIC: u16 = 60;
pub(super) const QOS: MethodId = (BASIC, 10);
pub(super) const CONSUME: MethodId = (BASIC, 20);
const PUBLISH: MethodId = (BASIC, 40);
pub(super) const DELIVER: MethodId = (BASIC, 60);
pub(super) const ACK: MethodId = (BASIC, 80);
pub(super) const CONFIRM_SELECT: MethodId = (85, 10);
pub(super) const TX_SELECT: MethodId = (90, 10);
pub(super) const COMMIT: MethodId = (90, 20);
pub(super) const COMMIT_OK: MethodId = (90, 21);

/// The flag of the property `delivery-mode` in a content header.
const DELIVERY_MODE: u16 = 1 << 12;

/// A frame from the server. Content headers are skipped.
pub(super) enum Frame {
    Method(MethodId, Bytes),
    Body(Bytes),
}

pub(super) struct Connection {
    socket: TcpStream,
    input: BytesMut,
    pub(super) output: Vec<u8>,
}

impl Connection {
    pub(super) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut connection = Self {
            socket,
            input: BytesMut::new(),
            output: b"AMQP\0\0\x09\x01".to_vec(),
        };
        connection.response().await?;
        let login = b"\0\0\0\0\x05PLAIN\0\0\0\x0c\0guest\0guest\x05en_US";
        connection.call(START_OK, &[login]).await?;
        // One channel, and no heartbeats.
        let limits: [&[u8]; 3] = [&[0, 1], &FRAME_MAX.to_be_bytes(), &[0, 0]];
        method(&mut connection.output, TUNE_OK, &limits);
        connection.call(OPEN, &[b"\x01/\0\0"]).await?;
        connection.call(CHANNEL_OPEN, &[&[0]]).await?;
        Ok(connection)
    }

    /// Sends a method and waits for its response.
    pub(super) async fn call(&mut self, id: MethodId, fields: &[&[u8]]) -> anyhow::Result<()> {
        method(&mut self.output, id, fields);
        self.response().await
    }

    async fn response(&mut self) -> anyhow::Result<()> {
        self.flush().await?;
        while self.next()?.is_none() {
            self.read().await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> anyhow::Result<()> {
        self.socket.write_all(&self.output).await?;
        self.output.clear();
        Ok(())
    }

    /// Waits for more input. This function is cancel safe.
    pub(super) async fn read(&mut self) -> anyhow::Result<()> {
        self.input.reserve(64 << 10);
        let count = self.socket.read_buf(&mut self.input).await?;
        anyhow::ensure!(count > 0, "the server closed the connection");
        Ok(())
    }

    /// Returns the next frame if all of it has been read. Fails if the server sent a close.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Frame>> {
        while let Some(&[kind, _, _, a, b, c, d]) = self.input.first_chunk::<FRAME_START>() {
            let end = FRAME_START + usize::try_from(u32::from_be_bytes([a, b, c, d]))?;
            if self.input.len() <= end {
                break;
            }
            let frame = self.input.split_to(end + 1).freeze();
            let mut payload = frame.slice(FRAME_START..end);
            if kind == BODY {
                return Ok(Some(Frame::Body(payload)));
            } else if kind == METHOD {
                let id = (payload.get_u16(), payload.get_u16());
                let is_close = id == CONNECTION_CLOSE || id == CHANNEL_CLOSE;
                anyhow::ensure!(!is_close, "the server sent a close: {payload:?}");
                return Ok(Some(Frame::Method(id, payload)));
            }
        }
        Ok(None)
    }
}

fn frame(output: &mut Vec<u8>, kind: u8, channel: u8, parts: &[&[u8]]) {
    let length = parts.iter().map(|part| part.len()).sum::<usize>();
    output.extend([kind, 0, channel]);
    output.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    parts.iter().for_each(|part| output.extend_from_slice(part));
    output.push(FRAME_END);
}

/// Appends a method frame with the given encoded fields.
pub(super) fn method(output: &mut Vec<u8>, (class, number): MethodId, fields: &[&[u8]]) {
    let channel = u8::from(class != CONNECTION);
    let parts: [&[u8]; 3] = [
        &class.to_be_bytes(),
        &number.to_be_bytes(),
        &fields.concat(),
    ];
    frame(output, METHOD, channel, &parts);
}

/// Appends a message's body, which must fit in one frame.
pub(super) fn body(output: &mut Vec<u8>, content: &[u8]) {
    frame(output, BODY, 1, &[content]);
}

/// Encodes a short string.
pub(super) fn text(text: &str) -> anyhow::Result<Vec<u8>> {
    let length = u8::try_from(text.len()).context("a name is too long")?;
    Ok([&[length][..], text.as_bytes()].concat())
}

/// Returns the frames that precede the body of a persistent message of `length` bytes.
pub(super) fn publish(exchange: &str, key: &str, length: usize) -> anyhow::Result<Vec<u8>> {
    let mut frames = Vec::new();
    method(
        &mut frames,
        PUBLISH,
        &[&[0, 0], &text(exchange)?, &text(key)?, &[0]],
    );
    let header: [&[u8]; 5] = [
        &BASIC.to_be_bytes(),
        &[0, 0],
        &u64::try_from(length)?.to_be_bytes(),
        &DELIVERY_MODE.to_be_bytes(),
        &[PERSISTENT],
    ];
    frame(&mut frames, HEADER, 1, &header);
    Ok(frames)
}
