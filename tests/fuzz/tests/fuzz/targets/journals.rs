//! The journal files of store formats 1 and 2.

use oncue_store::embedded::fuzzing::{cut_journals, reseal_row};
use oncue_store::tables::Space;
use xxhash_rust::xxh3::xxh3_64;

use super::files::unpack;
use crate::harness::{Format, Fuzzer};

const START_BYTES: usize = 13;
const ITEM_BYTES: usize = 21;
const END_BYTES: usize = 13;

/// Recomputes the checksums of the first batch in `bytes`, and returns the remaining bytes.
fn reseal(bytes: &mut [u8]) -> Option<&mut [u8]> {
    let mut at = START_BYTES;
    for _ in 0..u32::from_le_bytes(*bytes.get(1..)?.first_chunk()?) {
        let (head, rest) = bytes.get_mut(at..)?.split_at_mut_checked(ITEM_BYTES)?;
        let key_length = u16::from_le_bytes(*head[11..].first_chunk()?);
        let (key, rest) = rest.split_at_mut_checked(key_length.into())?;
        let row = rest.get_mut(..u32::from_le_bytes(*head[13..].first_chunk()?) as usize)?;
        // Only rows of the `meta` keyspace are parsed.
        reseal_row(Space::Meta, key, row);
        at += ITEM_BYTES + key.len() + row.len();
    }
    let checksum = xxh3_64(bytes.get(START_BYTES..at)?);
    bytes
        .get_mut(at + 1..at + 9)?
        .copy_from_slice(&checksum.to_le_bytes());
    bytes.get_mut(at + END_BYTES..)
}

#[test]
fn old_journals_are_readable_to_their_end_once_they_are_cut() {
    Fuzzer::new("journals", Format::Binary, 300).run(|input| {
        let folder = tempfile::tempdir().expect("a folder");
        for (name, mut content) in unpack(input) {
            let mut rest = content.as_mut_slice();
            while let Some(next) = reseal(rest) {
                rest = next;
            }
            std::fs::write(folder.path().join(name), content).expect("a journal");
        }
        let cut = || cut_journals(folder.path()).expect("damage is a finding");
        let (loss, left) = (cut(), cut().unwrap_or_default());
        assert!(!left.contains("unreadable"), "{loss:?}, then {left}");
        assert!(loss.is_some() || left.is_empty(), "told too late: {left}");
        loss.map_or(Ok(()), Err)
    });
}
