//! The types of methods' fields, and their encoding.

use std::fmt;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::methods::MethodId;

/// A name or other text of at most 255 bytes. Longer text is truncated when it is encoded.
pub type ShortStr = smol_str::SmolStr;

/// Arbitrary bytes. `Debug` hides them, because clients send their credentials in this type.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LongStr(pub Bytes);

impl fmt::Debug for LongStr {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "LongStr({} bytes)", self.0.len())
    }
}

/// The encoded entries of a field table, without the length that precedes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawTable(pub Bytes);

/// Why bytes are not a valid frame or method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the frame ends in the middle of a field")]
    Truncated,
    #[error("the frame has {0} bytes after its last field")]
    TrailingBytes(usize),
    #[error("a name is not valid UTF-8")]
    NotUtf8,
    #[error("unknown method {} of class {}", .0.method, .0.class)]
    UnknownMethod(MethodId),
    #[error("unknown frame type {0}")]
    UnknownFrameType(u8),
    #[error("a frame of {size} bytes is larger than the negotiated frame_max of {max}")]
    FrameTooLarge { size: u64, max: u32 },
    #[error("the frame ends with byte {0} instead of the frame-end marker (206)")]
    BadFrameEnd(u8),
}

/// Returns the longest prefix of `text` that fits a short string.
pub fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(usize::from(u8::MAX))]
}

/// Reads the fields of one frame.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    /// The byte from which boolean fields are being read. AMQP packs consecutive booleans into one
    /// byte.
    bits: u8,
    /// The mask that selects the next boolean field in `bits`. AMQP packs consecutive booleans into
    /// one byte. Zero means that the next boolean starts a new byte.
    mask: u8,
}

impl<'a> Reader<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self {
            rest,
            bits: 0,
            mask: 0,
        }
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let split = self.rest.split_at_checked(length);
        let (taken, rest) = split.ok_or(DecodeError::Truncated)?;
        (self.rest, self.mask) = (rest, 0);
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.take(N)?.try_into().map_err(|_| DecodeError::Truncated)
    }

    fn long_bytes(&mut self) -> Result<Bytes, DecodeError> {
        let length = u32::read(self)? as usize;
        self.take(length).map(Bytes::copy_from_slice)
    }

    /// Returns the bytes that have not been read.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

/// Appends the fields of one frame to a buffer.
pub(super) struct Writer<'a> {
    out: &'a mut BytesMut,
    /// The mask that selects the next boolean field in the last byte written. AMQP packs
    /// consecutive booleans into one byte. Zero means that the next boolean starts a new byte.
    mask: u8,
}

impl<'a> Writer<'a> {
    pub(super) fn new(out: &'a mut BytesMut) -> Self {
        Self { out, mask: 0 }
    }

    fn put(&mut self, bytes: &[u8]) {
        self.mask = 0;
        self.out.extend_from_slice(bytes);
    }

    fn long_bytes(&mut self, bytes: &[u8]) {
        (bytes.len() as u32).write(self);
        self.put(bytes);
    }
}

/// A type that a method's field can have.
pub(super) trait Field: Sized {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
    fn write(&self, writer: &mut Writer<'_>);
}

macro_rules! integer_fields {
    ($($integer:ty),*) => {$(
        impl Field for $integer {
            fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                reader.array().map(Self::from_be_bytes)
            }

            fn write(&self, writer: &mut Writer<'_>) {
                writer.put(&self.to_be_bytes());
            }
        }
    )*};
}

integer_fields!(u8, u16, u32, u64);

impl Field for bool {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if reader.mask == 0 {
            reader.bits = u8::read(reader)?;
            reader.mask = 1;
        }
        let is_set = reader.bits & reader.mask != 0;
        reader.mask <<= 1;
        Ok(is_set)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        if writer.mask == 0 {
            writer.out.put_u8(0);
            writer.mask = 1;
        }
        if let (true, Some(bits)) = (*self, writer.out.last_mut()) {
            *bits |= writer.mask;
        }
        writer.mask <<= 1;
    }
}

impl Field for ShortStr {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let length = usize::from(u8::read(reader)?);
        let text = std::str::from_utf8(reader.take(length)?);
        text.map(Self::new).map_err(|_| DecodeError::NotUtf8)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        let text = truncated(self);
        (text.len() as u8).write(writer);
        writer.put(text.as_bytes());
    }
}

impl Field for LongStr {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.long_bytes().map(Self)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.long_bytes(&self.0);
    }
}

impl Field for RawTable {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.long_bytes().map(Self)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.long_bytes(&self.0);
    }
}
