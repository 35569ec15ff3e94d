//! Reads and writes the numbers and length-prefixed strings of AMQP's binary encoding.

/// The maximum length of a short string, in bytes.
pub(super) const MAX_SHORT: usize = u8::MAX as usize;

/// The reason why bytes are not a valid field table or property list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("a value's declared length exceeds the remaining data")]
    Truncated,
    #[error("extra bytes follow the last property")]
    Trailing,
    #[error("a field has the unknown type 0x{0:02x}")]
    UnknownType(u8),
    #[error("the property flags include a property that the AMQP basic class does not define")]
    UnknownProperty,
    #[error(
        "tables and arrays are nested more than {} deep",
        super::table::MAX_DEPTH
    )]
    TooDeep,
    #[error("a name is not UTF-8")]
    NotUtf8,
    #[error("an exchange name or routing key has {0} bytes, but at most 255 are allowed")]
    LongName(usize),
    #[error(
        "the properties take {0} bytes, but at most {max} are allowed",
        max = super::MAX_ENCODED_PROPERTIES
    )]
    TooLarge(usize),
}

/// The unread rest of some encoded data.
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..count).ok_or(Malformed::Truncated)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (first, rest) = self.0.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.0 = rest;
        Ok(*first)
    }

    pub(super) fn byte(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_be_bytes)
    }

    /// Reads a string that has a one-byte length.
    pub(super) fn short(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.byte()?;
        self.take(length.into())
    }

    /// Reads a string that has a four-byte length.
    pub(super) fn long(&mut self) -> Result<&'a [u8], Malformed> {
        let length = u32::from_be_bytes(self.array()?);
        self.take(length as usize)
    }
}

/// Appends a string with a one-byte length. Callers check the length first, because a string of
/// more than 255 bytes is truncated.
pub(super) fn put_short(out: &mut Vec<u8>, text: &[u8]) {
    let length = u8::try_from(text.len()).unwrap_or(u8::MAX);
    out.push(length);
    out.extend_from_slice(&text[..length.into()]);
}

/// Appends whatever `content` writes, after its four-byte length.
pub(super) fn put_long(out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    content(out);
    let length = u32::try_from(out.len() - start - 4).expect("tables are far below 4 GiB");
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}
