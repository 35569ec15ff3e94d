//! The properties of AMQP's basic class, as they follow the body size in a content header frame.

use super::cursor::{Cursor, Malformed, put_long, put_short};
use super::table::TableRef;

/// The bits of the AMQP property flags that no basic property uses.
const UNUSED_FLAGS: u16 = 0b11;

/// A message's basic properties, borrowed from their encoded form. Strings are bytes, because
/// clients send correlation ids that are not UTF-8. Each has at most 255 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Properties<'a> {
    pub content_type: Option<&'a [u8]>,
    pub content_encoding: Option<&'a [u8]>,
    pub headers: Option<TableRef<'a>>,
    /// The delivery mode, which is 2 for a persistent message.
    pub delivery_mode: Option<u8>,
    pub priority: Option<u8>,
    pub correlation_id: Option<&'a [u8]>,
    pub reply_to: Option<&'a [u8]>,
    /// The time to live, as a decimal number of milliseconds.
    pub expiration: Option<&'a [u8]>,
    pub message_id: Option<&'a [u8]>,
    /// Seconds since the Unix epoch.
    pub timestamp: Option<u64>,
    /// The property that AMQP calls `type`.
    pub kind: Option<&'a [u8]>,
    pub user_id: Option<&'a [u8]>,
    pub app_id: Option<&'a [u8]>,
    pub cluster_id: Option<&'a [u8]>,
}

/// A sequential reader of AMQP basic properties. The highest bit of `flags` says whether the next
/// property is present.
struct Reader<'a> {
    flags: u16,
    rest: Cursor<'a>,
}

impl<'a> Reader<'a> {
    fn next<T>(
        &mut self,
        read: impl FnOnce(&mut Cursor<'a>) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Malformed> {
        let is_present = self.flags & 0x8000 != 0;
        self.flags <<= 1;
        is_present.then(|| read(&mut self.rest)).transpose()
    }

    fn short(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        self.next(Cursor::short)
    }
}

/// A sequential encoder of AMQP basic properties. `flags` has one bit per property, which says
/// whether that property is present.
struct Writer {
    flags: u16,
    out: Vec<u8>,
}

impl Writer {
    fn next<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Vec<u8>, T)) {
        self.flags = (self.flags << 1) | u16::from(value.is_some());
        if let Some(value) = value {
            write(&mut self.out, value);
        }
    }
}

impl<'a> Properties<'a> {
    /// Parses and validates the property flags and the property list.
    ///
    /// # Errors
    /// Fails if the list or its headers table is malformed.
    pub fn parse(encoded: &'a [u8]) -> Result<Self, Malformed> {
        let properties = Self::split(encoded)?;
        if let Some(headers) = properties.headers {
            TableRef::new(headers.as_bytes())?;
        }
        Ok(properties)
    }

    /// Parses properties without validating the headers table.
    pub(super) fn split(encoded: &'a [u8]) -> Result<Self, Malformed> {
        let mut rest = Cursor(encoded);
        let flags = u16::from_be_bytes(rest.array()?);
        if flags & UNUSED_FLAGS != 0 {
            return Err(Malformed::UnknownProperty);
        }
        let mut from = Reader { flags, rest };
        let properties = Self {
            content_type: from.short()?,
            content_encoding: from.short()?,
            headers: from.next(Cursor::long)?.map(TableRef),
            delivery_mode: from.next(Cursor::byte)?,
            priority: from.next(Cursor::byte)?,
            correlation_id: from.short()?,
            reply_to: from.short()?,
            expiration: from.short()?,
            message_id: from.short()?,
            timestamp: from.next(Cursor::array)?.map(u64::from_be_bytes),
            kind: from.short()?,
            user_id: from.short()?,
            app_id: from.short()?,
            cluster_id: from.short()?,
        };
        match from.rest.0 {
            [] => Ok(properties),
            _ => Err(Malformed::Trailing),
        }
    }

    /// Returns the property flags and the property list.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        out.extend_from_slice(&[0; 2]);
        let mut to = Writer { flags: 0, out };
        to.next(self.content_type, put_short);
        to.next(self.content_encoding, put_short);
        to.next(self.headers, |out, headers| {
            put_long(out, |out| out.extend_from_slice(headers.as_bytes()));
        });
        to.next(self.delivery_mode, Vec::push);
        to.next(self.priority, Vec::push);
        to.next(self.correlation_id, put_short);
        to.next(self.reply_to, put_short);
        to.next(self.expiration, put_short);
        to.next(self.message_id, put_short);
        to.next(self.timestamp, |out, time| out.extend(time.to_be_bytes()));
        to.next(self.kind, put_short);
        to.next(self.user_id, put_short);
        to.next(self.app_id, put_short);
        to.next(self.cluster_id, put_short);
        to.out[..2].copy_from_slice(&(to.flags << 2).to_be_bytes());
        to.out
    }
}
