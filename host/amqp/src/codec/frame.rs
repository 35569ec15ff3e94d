//! Frames: a type, a channel number, a length, a payload and an end marker.

use bytes::{BufMut as _, BytesMut};

use super::fields::{DecodeError, Field as _, Reader};
use super::methods::Method;

/// The bytes with which a client opens a connection.
pub const PROTOCOL_HEADER: &[u8; 8] = b"AMQP\x00\x00\x09\x01";

/// The last byte of every frame.
pub const FRAME_END: u8 = 0xCE;

/// The number of bytes that precede a frame's payload.
const FRAME_START: usize = 7;

/// The number of bytes that a frame adds to its payload.
pub const FRAME_OVERHEAD: usize = FRAME_START + 1;

/// The id of the AMQP class `basic`. Only methods of this class carry messages.
const BASIC: u16 = 60;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    Method = 1,
    Header = 2,
    Body = 3,
    Heartbeat = 8,
}

/// A frame that borrows its payload from the read buffer.
#[derive(Clone, Copy)]
pub struct Frame<'a> {
    pub kind: FrameKind,
    pub channel: u16,
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses the frame at the start of `input`. Returns `None` if it is incomplete.
    ///
    /// # Errors
    /// Fails if the frame is malformed or larger than `frame_max`. The position of the next frame
    /// is then unknown.
    #[inline]
    pub fn parse(input: &'a [u8], frame_max: u32) -> Result<Option<Self>, DecodeError> {
        let Some((&[kind, c0, c1, s0, s1, s2, s3], rest)) = input.split_first_chunk() else {
            return Ok(None);
        };
        let kind = match kind {
            1 => FrameKind::Method,
            2 => FrameKind::Header,
            3 => FrameKind::Body,
            8 => FrameKind::Heartbeat,
            other => return Err(DecodeError::UnknownFrameType(other)),
        };
        // The limit includes the frame's overhead, but some clients apply it to the payload only.
        let size = u32::from_be_bytes([s0, s1, s2, s3]);
        if size > frame_max {
            return Err(DecodeError::FrameTooLarge {
                size: u64::from(size) + FRAME_OVERHEAD as u64,
                max: frame_max,
            });
        }
        match rest.split_at_checked(size as usize) {
            Some((payload, [FRAME_END, ..])) => Ok(Some(Self {
                kind,
                channel: u16::from_be_bytes([c0, c1]),
                payload,
            })),
            Some((_, [other, ..])) => Err(DecodeError::BadFrameEnd(*other)),
            _ => Ok(None),
        }
    }

    /// Returns the frame's size on the wire.
    pub fn size(&self) -> usize {
        self.payload.len() + FRAME_OVERHEAD
    }
}

/// The payload of the frame that precedes a message's body.
#[derive(Clone, Copy)]
pub struct ContentHeader<'a> {
    pub class: u16,
    pub body_size: u64,
    /// The encoded message properties, preceded by the flags that say which properties are present.
    pub properties: &'a [u8],
}

impl<'a> ContentHeader<'a> {
    /// Parses a header frame's payload. The properties are not validated.
    ///
    /// # Errors
    /// Fails if the payload is too short.
    pub fn parse(payload: &'a [u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(payload);
        let (class, _weight) = (u16::read(reader)?, u16::read(reader)?);
        Ok(Self {
            class,
            body_size: u64::read(reader)?,
            properties: reader.rest(),
        })
    }

    /// Returns whether the header belongs to a method of the class `basic`.
    pub fn is_basic(&self) -> bool {
        self.class == BASIC
    }
}

fn write_start(out: &mut BytesMut, kind: FrameKind, channel: u16, size: usize) {
    let ([c0, c1], [s0, s1, s2, s3]) = (channel.to_be_bytes(), (size as u32).to_be_bytes());
    out.extend_from_slice(&[kind as u8, c0, c1, s0, s1, s2, s3]);
}

/// Appends a method frame.
pub fn write_method(out: &mut BytesMut, channel: u16, method: &Method) {
    write_start(out, FrameKind::Method, channel, 0);
    let start = out.len();
    method.encode(out);
    let size = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
    out.put_u8(FRAME_END);
}

/// Appends a content header frame. `properties` starts with the property flags.
pub fn write_header(out: &mut BytesMut, channel: u16, body_size: usize, properties: &[u8]) {
    write_start(out, FrameKind::Header, channel, 12 + properties.len());
    out.put_u16(BASIC);
    out.put_u16(0);
    out.put_u64(body_size as u64);
    out.extend_from_slice(properties);
    out.put_u8(FRAME_END);
}

/// Appends the start of a body frame. The caller adds `size` bytes and [`FRAME_END`].
pub fn write_body_start(out: &mut BytesMut, channel: u16, size: usize) {
    write_start(out, FrameKind::Body, channel, size);
}

/// Appends a content header frame, and the body in frames of at most `frame_max` bytes.
pub fn write_content(
    out: &mut BytesMut,
    channel: u16,
    properties: &[u8],
    body: &[u8],
    frame_max: usize,
) {
    write_header(out, channel, body.len(), properties);
    for piece in body.chunks(frame_max - FRAME_OVERHEAD) {
        write_body_start(out, channel, piece.len());
        out.extend_from_slice(piece);
        out.put_u8(FRAME_END);
    }
}

/// Appends a heartbeat frame.
pub fn write_heartbeat(out: &mut BytesMut) {
    write_start(out, FrameKind::Heartbeat, 0, 0);
    out.put_u8(FRAME_END);
}
