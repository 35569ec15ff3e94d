//! Makes a new tree of what can still be read of a damaged one.
//!
//! Every block of a table has a checksum and every row a number. So the rows are found without
//! manifest, index or the end of a file, and damage costs only the blocks that it has hit.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use lsm_tree::file::MAGIC_BYTES;
use lsm_tree::merge::Merger;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{AbstractTree, CompressionType, InternalValue, ValueType};

use super::lsm_config::{Shared, to_io};
use super::{Slice, Space, files};
use crate::disk::{entries, is_damage};

/// What stands before a blob's key in its file, in bytes.
const BLOB_HEADER_BYTES: u64 = 38;

/// Whether a row was written under this key in this keyspace.
pub(crate) type IsGenuine = fn(Space, &[u8], &Slice) -> bool;

/// Writes the readable rows of the tree `from` to a new tree `to`, and counts them.
pub(crate) fn salvage(
    from: &Path,
    to: &Path,
    space: Space,
    is_genuine: IsGenuine,
) -> io::Result<u64> {
    let mut tables = Vec::new();
    for path in entries(&from.join(files::TABLES))? {
        let file = BufReader::new(File::open(path)?);
        let rows = Vec::new().into_iter();
        tables.push(ReadableRows {
            file,
            rows,
            space,
            is_genuine,
        });
    }
    let (mut last, mut count) = (Slice::empty(), 0);
    // The newest row of a key comes first.
    let mut keep = |item: InternalValue| -> lsm_tree::Result<Option<InternalValue>> {
        let key = item.key.user_key;
        if key <= last {
            return Ok(None);
        }
        last = key.clone();
        let row = match item.key.value_type {
            ValueType::Value => Some(item.value),
            ValueType::Indirection => match read_blob(from, &key, &item.value) {
                Err(error) if is_damage(&error) => None,
                read => Some(read?).filter(|row| is_genuine(space, &key, row)),
            },
            _ => None,
        };
        count += u64::from(row.is_some());
        Ok(row.map(|row| InternalValue::from_components(key, row, 0, ValueType::Value)))
    };
    let rows = Merger::new(tables).filter_map(|item| item.and_then(&mut keep).transpose());
    let tree = Shared::new(0).open(to, space)?;
    if let Some((tables, blobs)) = tree.flush_to_tables(rows).map_err(to_io)?
        && !tables.is_empty()
    {
        tree.register_tables(&tables, blobs.as_deref(), None, &[], 0)
            .map_err(to_io)?;
    }
    Ok(count)
}

fn read_blob(tree: &Path, key: &[u8], address: &[u8]) -> io::Result<Slice> {
    // Three numbers of variable length, as postcard writes them too.
    let (offset, number, length): (u64, u64, u32) =
        postcard::from_bytes(address).map_err(|_| io::ErrorKind::InvalidData)?;
    let file = File::open(tree.join(files::BLOBS).join(number.to_string()))?;
    let mut row = vec![0; length as usize];
    file.read_exact_at(
        &mut row,
        offset.saturating_add(BLOB_HEADER_BYTES + key.len() as u64),
    )?;
    Ok(row.into())
}

/// The rows in the whole blocks of one table.
struct ReadableRows {
    file: BufReader<File>,
    rows: std::vec::IntoIter<InternalValue>,
    space: Space,
    is_genuine: IsGenuine,
}

impl ReadableRows {
    fn next_block(&mut self) -> io::Result<Option<DataBlock>> {
        loop {
            self.file.skip_until(MAGIC_BYTES[0])?;
            if self.file.fill_buf()?.is_empty() {
                return Ok(None);
            }
            let behind_first_byte = self.file.stream_position()?;
            self.file.seek_relative(-1)?;
            match Block::from_reader(&mut self.file, CompressionType::None).map_err(to_io) {
                Ok(block) if block.header.block_type == BlockType::Data => {
                    return Ok(Some(DataBlock::new(block)));
                }
                Ok(_) => {}
                Err(error) if is_damage(&error) => {
                    self.file.seek(SeekFrom::Start(behind_first_byte))?;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl Iterator for ReadableRows {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.rows.len() == 0 {
            let block = match self.next_block() {
                Ok(block) => block?,
                Err(error) => return Some(Err(error.into())),
            };
            let mut rows: Vec<_> = block
                .iter()
                .map(|row| row.materialize(block.as_slice()))
                .collect();
            rows.retain(|row| {
                row.key.value_type != ValueType::Value
                    || (self.is_genuine)(self.space, &row.key.user_key, &row.value)
            });
            self.rows = rows.into_iter();
        }
        self.rows.next().map(Ok)
    }
}
