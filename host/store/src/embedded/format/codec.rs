//! What rows look like: four bytes of CRC32C over keyspace, key and payload, then the payload.
//!
//! The checksum covers the key, so that a row which the engine returns under a wrong key is noticed
//! too. It is checked at every read; a mismatch is [`StoreError::Corrupt`], never a panic. Payloads
//! are postcard, except dead-letter records (JSON: rare, and made of enums that grow) and bodies
//! (the bytes themselves). `growth.rs` says how to add a field.

use std::io::Read;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use oncue_core::message::{Attempts, DeadLetter, MessageId, PRIORITIES};
use oncue_core::queue::Counts;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{LeaseToken, Revision, Wait};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::evolution;
use super::layout::Space;
use super::stored_counts;
use crate::StoreError;
use crate::log::Position;
use crate::tables::Slice;

/// Bytes before the payload.
pub(crate) const CHECKSUM_BYTES: usize = 4;

/// What most small rows fit into, in bytes: they are encoded without a detour over the heap.
const SMALL_ROW_BYTES: usize = 320;

/// A row as the engine takes it and keeps it: one allocation, shared with whoever else holds it;
/// none at all up to 20 bytes.
pub(crate) type Row = Slice;

/// A key as the engine takes it: most stand in place, without an allocation.
pub(crate) type RowKey = Slice;

/// A row as the engine gave it, with its checksum already found right.
#[derive(Debug)]
pub(crate) struct Record(Slice);

impl Record {
    /// Checks a row.
    pub(crate) fn open(space: Space, key: &[u8], value: Slice) -> Result<Self, StoreError> {
        let encoded = value.split_first_chunk::<CHECKSUM_BYTES>();
        match encoded {
            Some((seal, payload))
                if u32::from_le_bytes(*seal) == checksum(space, key, &[payload]) =>
            {
                Ok(Self(value))
            }
            _ => Err(corrupt(space, key, "has a wrong checksum")),
        }
    }

    /// What was stored.
    pub(crate) fn payload(&self) -> &[u8] {
        self.0.get(CHECKSUM_BYTES..).unwrap_or_default()
    }

    /// The payload as a value.
    pub(crate) fn decode<T: DeserializeOwned>(
        &self,
        space: Space,
        key: &[u8],
    ) -> Result<T, StoreError> {
        evolution::decode(self.payload()).map_err(|_| corrupt(space, key, "cannot be read"))
    }

    /// A range of the payload, shared instead of copied.
    pub(crate) fn share(self, range: Range<usize>) -> Bytes {
        let mut bytes = share_from(self.0, CHECKSUM_BYTES + range.start);
        bytes.truncate(range.len());
        bytes
    }
}

/// The end of a row, shared instead of copied. `Bytes::slice` would count a holder up and down.
pub(crate) fn share_from(row: Row, start: usize) -> Bytes {
    let mut bytes = Bytes::from_owner(row);
    bytes.advance(start);
    bytes
}

/// Whether a row was written under this key in this keyspace.
pub(crate) fn has_valid_checksum(space: Space, key: &[u8], row: &Row) -> bool {
    Record::open(space, key, row.clone()).is_ok()
}

/// The error for a row that is not what was written.
pub(crate) fn corrupt(space: Space, key: &[u8], what: &str) -> StoreError {
    use std::fmt::Write as _;
    let mut hex = String::new();
    for byte in key.iter().take(32) {
        let _ = write!(hex, "{byte:02x}");
    }
    StoreError::Corrupt(format!("row {hex} in \"{}\" {what}", space.name()))
}

fn checksum(space: Space, key: &[u8], parts: &[&[u8]]) -> u32 {
    let mut sum = crc32c::crc32c_append(space as u32, key);
    for part in parts {
        sum = crc32c::crc32c_append(sum, part);
    }
    sum
}

/// A row from the parts of its payload, each byte copied once.
pub(crate) fn seal(space: Space, key: &[u8], parts: &[&[u8]]) -> Row {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let seal = checksum(space, key, parts).to_le_bytes();
    let mut pieces = Pieces {
        first: &seal,
        others: parts,
    };
    Row::from_reader(&mut pieces, CHECKSUM_BYTES + length)
        .expect("reading from memory gives as many bytes as were counted")
}

/// Pieces of memory read one after the other.
struct Pieces<'a> {
    first: &'a [u8],
    others: &'a [&'a [u8]],
}

impl Read for Pieces<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while self.first.is_empty()
            && let Some((next, others)) = self.others.split_first()
        {
            (self.first, self.others) = (next, others);
        }
        self.first.read(buffer)
    }
}

/// A row from a value.
pub(crate) fn encode<T: Serialize>(space: Space, key: &[u8], value: &T) -> Row {
    let mut small = [0; SMALL_ROW_BYTES];
    if let Ok(payload) = postcard::to_slice(value, &mut small) {
        return seal(space, key, &[payload]);
    }
    let payload = postcard::to_stdvec(value).expect("rows are plain data, which always has a form");
    seal(space, key, &[&payload])
}

/// What the indexes say of a message that is free, so that a take can pass over it without its
/// body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexRow {
    pub(crate) priority: u8,
    pub(crate) put_time: Timestamp,
    pub(crate) expires: Option<Timestamp>,
    pub(crate) attempts: Attempts,
    /// A place row stands for it: it was not always plainly ready.
    pub(crate) placed: bool,
    /// A dead-letter record stands beside its body.
    pub(crate) dead: bool,
    #[serde(with = "shared_text")]
    pub(crate) group: Option<Arc<str>>,
}

/// Shared text as plain text.
mod shared_text {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        text: &Option<Arc<str>>,
        s: S,
    ) -> Result<S::Ok, S::Error> {
        text.as_deref().serialize(s)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        d: D,
    ) -> Result<Option<Arc<str>>, D::Error> {
        Ok(Option::<String>::deserialize(d)?.map(Arc::from))
    }
}

/// Where a message stands in durable truth. Who has taken it is known in memory only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Location {
    /// Free to take, as far as it itself is concerned.
    Free,
    /// Set back until then.
    Waiting(Wait, Timestamp),
    /// With an outside consumer.
    Leased {
        until: Timestamp,
        token: LeaseToken,
        selective: bool,
    },
    /// Set aside.
    Parked,
}

/// The point index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlaceRow {
    pub(crate) location: Location,
    pub(crate) attempts: Attempts,
    pub(crate) dead: bool,
}

/// Where a message of a timed row or of a lease token is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) queue: u32,
    pub(crate) priority: u8,
    pub(crate) sequence: u64,
}

/// A group of a queue, in numbers. There is no row while it has no members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupCountsRow {
    /// Free members by priority.
    #[serde(deserialize_with = "stored_counts::by_priority")]
    pub(crate) free: [i64; PRIORITIES],
    /// Those of them before the barrier.
    #[serde(deserialize_with = "stored_counts::by_priority")]
    pub(crate) ahead: [i64; PRIORITIES],
    #[serde(deserialize_with = "stored_counts::one")]
    pub(crate) blocking: i64,
    #[serde(deserialize_with = "stored_counts::one")]
    pub(crate) leased: i64,
    /// The first member that is set back.
    pub(crate) barrier: Option<u64>,
    /// The first free member and its priority.
    pub(crate) first: Option<(u64, u8)>,
}

impl GroupCountsRow {
    /// The member whose row is in the requeued index: whom anyone may take, nothing being in
    /// flight.
    pub(crate) fn open(&self) -> Option<(u64, u8)> {
        let barrier = self.barrier.unwrap_or(u64::MAX);
        self.first
            .filter(|(first, _)| self.leased == 0 && *first < barrier)
    }

    /// What the group adds to its queue's counts, nothing being in flight.
    pub(crate) fn counts(&self) -> Counts {
        let free: i64 = self.free.iter().sum();
        if self.leased > 0 {
            return Counts {
                group_held: free,
                ..Counts::default()
            };
        }
        let ahead: i64 = self.ahead.iter().sum();
        Counts {
            ready: self.ahead,
            group_held: free - ahead,
            ..Counts::default()
        }
    }

    /// True when it has no members.
    pub(crate) fn is_empty(&self) -> bool {
        self.blocking == 0 && self.leased == 0 && self.free.iter().all(|count| *count == 0)
    }
}

/// The lowest sequences that may still stand in a queue's indexes, of one priority. `None`: no row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursors {
    pub(crate) priority: u8,
    pub(crate) ready: Option<u64>,
    pub(crate) requeued: Option<u64>,
    pub(crate) member: Option<u64>,
}

/// A queue: what a restart must know of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueRow {
    pub(crate) name: String,
    /// Persistent messages, as if nobody had taken any.
    #[serde(deserialize_with = "stored_counts::of_queue")]
    pub(crate) counts: Counts,
    pub(crate) cursors: Vec<Cursors>,
}

/// What an idempotency key stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DedupRow {
    pub(crate) id: MessageId,
    pub(crate) digest: Option<[u8; 32]>,
    pub(crate) until: Timestamp,
}

/// What a restart must know of a keyspace whose rows go from the front.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BoundsRow {
    /// No row is below it.
    pub(crate) low: (u64, u64),
    /// Bytes of task rows.
    pub(crate) total: u64,
}

/// The numbers that commits count on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProgressRow {
    pub(crate) commit: u64,
    pub(crate) next_queue: u32,
}

/// What ties the tables to their log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlushRow {
    /// With which the log's checksums begin.
    pub(crate) salt: u32,
    /// The log up to here is not needed.
    pub(crate) position: Position,
    /// The tables may hold rows of batches up to this number.
    pub(crate) newest: u64,
    /// The version that each keyspace has at least.
    pub(crate) versions: Vec<u64>,
}

/// What kind of directory this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormatRow {
    pub(crate) version: u32,
    pub(crate) origin: u32,
}

/// The revision and the value of a state row.
pub(crate) fn split_state<'a>(
    key: &[u8],
    payload: &'a [u8],
) -> Result<(Revision, &'a [u8]), StoreError> {
    match payload.split_first_chunk::<8>() {
        Some((revision, value)) => Ok((Revision(u64::from_le_bytes(*revision)), value)),
        None => Err(corrupt(Space::State, key, "is too short")),
    }
}

/// A dead-letter record's row.
pub(crate) fn encode_dead_letter(key: &[u8], record: &DeadLetter) -> Row {
    let payload = serde_json::to_vec(record).expect("dead-letter records have text keys only");
    seal(Space::Place, key, &[&payload])
}

/// A dead-letter record.
pub(crate) fn decode_dead_letter(key: &[u8], record: &Record) -> Result<DeadLetter, StoreError> {
    serde_json::from_slice(record.payload())
        .map_err(|_| corrupt(Space::Place, key, "cannot be read"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_byte_or_another_key_is_noticed() {
        let row = encode(Space::Place, b"k", &7_u32);
        let good = Record::open(Space::Place, b"k", row.clone()).expect("it is as written");
        assert_eq!(good.decode::<u32>(Space::Place, b"k"), Ok(7));
        for position in 0..row.len() {
            let mut bad = row.to_vec();
            bad[position] ^= 0x10;
            assert!(
                Record::open(Space::Place, b"k", bad.into()).is_err(),
                "byte {position}"
            );
        }
        assert!(Record::open(Space::Place, b"l", row.clone()).is_err());
        assert!(Record::open(Space::Due, b"k", row).is_err());
        assert!(Record::open(Space::Due, b"k", vec![1_u8, 2].into()).is_err());
    }

    #[test]
    fn a_group_is_open_at_its_first_member_unless_something_stands_before_it() {
        let mut group_counts = GroupCountsRow {
            first: Some((5, 1)),
            ..GroupCountsRow::default()
        };
        group_counts.free[1] = 2;
        group_counts.ahead[1] = 2;
        assert_eq!(group_counts.open(), Some((5, 1)));
        assert_eq!(group_counts.counts().ready[1], 2);
        group_counts.barrier = Some(4);
        group_counts.ahead[1] = 0;
        assert_eq!(group_counts.open(), None);
        assert_eq!(group_counts.counts().group_held, 2);
        group_counts.barrier = None;
        group_counts.leased = 1;
        assert_eq!(group_counts.open(), None);
    }
}
