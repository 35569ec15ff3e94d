//! Reads and edits an encoded field table without decoding it, so that the entries which are not
//! edited keep their exact types and order.
//!
//! The type tags are those of RabbitMQ and its clients, which differ from the specification.

use std::collections::BTreeSet;

use super::cursor::{Cursor, Malformed, put_short};
use super::value::{FieldTable, FieldValue};

/// The maximum nesting of tables and arrays. It bounds the stack that decoding needs.
pub(super) const MAX_DEPTH: usize = 32;

/// A valid encoded field table, without its four-byte length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableRef<'a>(pub(super) &'a [u8]);

/// One encoded value of a field table.
#[derive(Clone, Copy, Debug)]
pub struct RawValue<'a> {
    tag: u8,
    /// The value's bytes, without its tag and length.
    content: &'a [u8],
}

impl<'a> TableRef<'a> {
    /// Validates the entries of a table. `entries` does not include the table's length.
    ///
    /// # Errors
    /// Fails if an entry is truncated, has an unknown type or is nested too deeply.
    pub fn new(entries: &'a [u8]) -> Result<Self, Malformed> {
        check(entries, true, 1).map(|()| Self(entries))
    }

    /// Returns the encoded entries.
    #[must_use]
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns the names and values in the sender's order.
    pub fn entries(self) -> impl Iterator<Item = (&'a [u8], RawValue<'a>)> {
        let mut rest = Cursor(self.0);
        std::iter::from_fn(move || Some((rest.short().ok()?, RawValue::read(&mut rest).ok()?)))
    }

    /// Returns the first value that has this name.
    #[must_use]
    pub fn get(self, name: &str) -> Option<FieldValue> {
        let (_, value) = self.entries().find(|(it, _)| *it == name.as_bytes())?;
        value.decode().ok()
    }

    /// Decodes the table. If a name is repeated, its first value is used.
    ///
    /// # Errors
    /// Fails if a name is not UTF-8.
    pub fn decode(self) -> Result<FieldTable, Malformed> {
        let mut table = FieldTable::default();
        for (name, value) in self.entries() {
            let name = str::from_utf8(name).map_err(|_| Malformed::NotUtf8)?;
            table.0.entry(name.to_owned()).or_insert(value.decode()?);
        }
        Ok(table)
    }

    /// Returns the encoded entries after applying `changes`. A change without a value removes the
    /// entry.
    pub(super) fn edited(self, changes: &[(&str, Option<FieldValue>)]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.0.len());
        let mut rest = Cursor(self.0);
        let mut start = self.0;
        let changed: BTreeSet<_> = changes.iter().map(|(name, _)| name.as_bytes()).collect();
        while let (Ok(name), Ok(_)) = (rest.short(), RawValue::read(&mut rest)) {
            if !changed.contains(name) {
                out.extend_from_slice(&start[..start.len() - rest.0.len()]);
            }
            start = rest.0;
        }
        for (name, value) in changes {
            if let Some(value) = value {
                put_short(&mut out, name.as_bytes());
                value.write(&mut out);
            }
        }
        out
    }
}

/// Validates the content of a table, or of an array if `has_names` is false.
fn check(content: &[u8], has_names: bool, depth: usize) -> Result<(), Malformed> {
    if depth > MAX_DEPTH {
        return Err(Malformed::TooDeep);
    }
    let mut rest = Cursor(content);
    while !rest.0.is_empty() {
        if has_names {
            rest.short()?;
        }
        let value = RawValue::read(&mut rest)?;
        if matches!(value.tag, b'F' | b'A') {
            check(value.content, value.tag == b'F', depth + 1)?;
        }
    }
    Ok(())
}

impl<'a> RawValue<'a> {
    fn read(rest: &mut Cursor<'a>) -> Result<Self, Malformed> {
        let tag = rest.byte()?;
        let content = match tag {
            b'V' => rest.take(0),
            b't' | b'b' | b'B' => rest.take(1),
            b's' | b'U' | b'u' => rest.take(2),
            b'I' | b'i' | b'f' => rest.take(4),
            b'D' => rest.take(5),
            b'l' | b'L' | b'd' | b'T' => rest.take(8),
            b'S' | b'x' | b'A' | b'F' => rest.long(),
            other => Err(Malformed::UnknownType(other)),
        }?;
        Ok(Self { tag, content })
    }

    /// Returns the value if it is a string in UTF-8, without copying it.
    #[must_use]
    pub fn as_str(self) -> Option<&'a str> {
        str::from_utf8(self.content)
            .ok()
            .filter(|_| self.tag == b'S')
    }

    /// Returns a scalar value as text. See [`FieldValue::text`].
    #[must_use]
    pub fn text(self) -> Option<String> {
        match self.tag {
            b'A' | b'F' => None,
            // Widening first would show 0.1 as 0.10000000149011612.
            b'f' => Some(f32::from_be_bytes(self.content.try_into().ok()?).to_string()),
            _ => self.decode().ok()?.text(),
        }
    }

    /// Decodes the value.
    ///
    /// # Errors
    /// Fails if a name in a nested table is not UTF-8.
    pub fn decode(self) -> Result<FieldValue, Malformed> {
        let mut rest = Cursor(self.content);
        Ok(match self.tag {
            b'V' => FieldValue::Void,
            b't' => FieldValue::Bool(rest.byte()? != 0),
            b'b' => FieldValue::Int(i8::from_be_bytes(rest.array()?).into()),
            b'B' => FieldValue::Int(rest.byte()?.into()),
            b's' | b'U' => FieldValue::Int(i16::from_be_bytes(rest.array()?).into()),
            b'u' => FieldValue::Int(u16::from_be_bytes(rest.array()?).into()),
            b'I' => FieldValue::Int(i32::from_be_bytes(rest.array()?).into()),
            b'i' => FieldValue::Int(u32::from_be_bytes(rest.array()?).into()),
            b'l' | b'L' => FieldValue::Int(i64::from_be_bytes(rest.array()?)),
            b'f' => FieldValue::float(f32::from_be_bytes(rest.array()?).into()),
            b'd' => FieldValue::float(f64::from_be_bytes(rest.array()?)),
            b'D' => FieldValue::Decimal {
                scale: rest.byte()?,
                digits: i32::from_be_bytes(rest.array()?),
            },
            b'T' => FieldValue::Timestamp(u64::from_be_bytes(rest.array()?)),
            b'F' => FieldValue::Table(TableRef(self.content).decode()?),
            b'A' => {
                let mut items = Vec::new();
                while !rest.0.is_empty() {
                    items.push(Self::read(&mut rest)?.decode()?);
                }
                FieldValue::Array(items)
            }
            _ => match self.as_str() {
                Some(text) => text.into(),
                None => FieldValue::Bytes(self.content.to_vec()),
            },
        })
    }
}
