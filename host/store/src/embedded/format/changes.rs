//! Encodes and decodes the rows of a batch in the log.
//!
//! Each row is written as its keyspace (1 byte), its key length (2 bytes) and its value length (4
//! bytes; 0 means a deletion), all little-endian, followed by the key and the value.

use std::io;

use super::codec::{Row, RowKey};
use crate::log::Frame;
use crate::tables::Space;

const PREFIX_BYTES: usize = 7;

/// A write of one row: its keyspace and key, and the new value or `None` for a deletion.
pub(crate) type Change = ((Space, RowKey), Option<Row>);

pub(crate) fn encode(changes: &[Change], frame: &mut Frame) {
    let length = |((_, key), row): &Change| {
        PREFIX_BYTES + key.len() + row.as_ref().map_or(0, |row| row.len())
    };
    frame.reserve(changes.iter().map(length).sum());
    for ((space, key), row) in changes {
        let row = row.as_deref().unwrap_or_default();
        let key_length = u16::try_from(key.len()).expect("the layout cuts long keys");
        let row_length = u32::try_from(row.len()).expect("long bodies stand in parts");
        let mut prefix = [*space as u8; PREFIX_BYTES];
        prefix[1..3].copy_from_slice(&key_length.to_le_bytes());
        prefix[3..].copy_from_slice(&row_length.to_le_bytes());
        frame.push(&prefix);
        frame.push(key);
        frame.push(row);
    }
}

pub(crate) fn decode(mut batch: &[u8], changes: &mut Vec<Change>) -> io::Result<()> {
    while !batch.is_empty() {
        changes.push(decode_one(&mut batch).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "a batch in the log contains rows that this version cannot read",
            )
        })?);
    }
    Ok(())
}

fn decode_one(batch: &mut &[u8]) -> Option<Change> {
    let (space, rest) = batch.split_first()?;
    let (key_length, rest) = rest.split_first_chunk()?;
    let (row_length, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*key_length)))?;
    let (row, rest) = rest.split_at_checked(u32::from_le_bytes(*row_length) as usize)?;
    let space = *Space::ALL.get(usize::from(*space))?;
    *batch = rest;
    (!key.is_empty()).then(|| ((space, key.into()), (!row.is_empty()).then(|| row.into())))
}
