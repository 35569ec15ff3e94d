//! Backup files: their frames, and the records and stored definitions behind the checksums.

use std::sync::Arc;

use crc32c::crc32c_append;
use oncue_core::time::Timestamp;
use oncue_manager::{Manager, ManagerConfig, ManualClock};
use oncue_store::Store;
use oncue_store::backup::{FileError, Reader, Record};
use oncue_store::embedded::EmbeddedStore;
use oncue_store::tables::MapTables;

use super::files::{Files, MemoryDisk, split_once};
use super::host::NoTasks;
use super::rows::{read_all, small_store};
use crate::harness::{Format, Fuzzer, read_input, seed_path};

/// Builds a backup file with one checksummed frame per line. Each line has a record, a tab and the
/// record's data.
pub(crate) fn sealed(lines: &[u8]) -> Vec<u8> {
    let (mut file, mut checksum) = (b"oncue backup 1\n".to_vec(), 0);
    for line in lines
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
    {
        let (record, data) = split_once(line, b"\t").unwrap_or((line, &[]));
        let lengths = [record, data].map(|part| (part.len() as u32).to_be_bytes());
        let frame = [lengths.as_flattened(), record, data].concat();
        checksum = crc32c_append(checksum, &frame);
        file.extend(frame);
        file.extend(checksum.to_be_bytes());
    }
    file
}

pub(crate) fn records(file: &[u8]) -> Result<Vec<(Record, Vec<u8>)>, FileError> {
    let mut reader = Reader::open(file)?;
    std::iter::from_fn(|| reader.read().transpose()).collect()
}

#[test]
fn a_changed_backup_is_refused() {
    let fuzzer = Fuzzer::new("backup-frames", Format::Binary, 3000);
    let written = records(&read_input(&seed_path("backup-frames/small"))).expect("a backup");
    fuzzer.run(|file| {
        let read = records(file).map_err(|error| error.to_string())?;
        assert_eq!(format!("{read:?}"), format!("{written:?}"));
        Ok(())
    });
}

#[test]
fn a_restored_backup_has_every_message_and_gives_no_id_twice() {
    Fuzzer::new("backup-records", Format::Text, 400).run(|lines| {
        let file = sealed(lines);
        records(&file).map_err(|error| error.to_string())?;
        let (disk, tables) = (
            MemoryDisk::with(Files::new()),
            Arc::new(MapTables::default()),
        );
        let open = || EmbeddedStore::open_on(disk.clone(), tables.clone(), small_store());
        let mut reader = Reader::open(file.as_slice()).expect("it was read before");
        EmbeddedStore::restore_into(open, &mut reader, |_| {})
            .map_err(|error| error.to_string())?;

        let (store, contents) = (
            open().expect("a restored store opens"),
            reader.summary().contents,
        );
        let counted: i64 = store
            .recovered()
            .counts
            .iter()
            .map(|(_, counts)| counts.depth())
            .sum();
        assert_eq!(counted as u64, contents.messages);
        // A browse omits messages that have already expired.
        let expired = String::from_utf8_lossy(lines)
            .matches("\"expires\"")
            .count() as u64;
        let read = read_all(&store).expect("a restored store is readable");
        assert!(
            (read..=read + expired).contains(&contents.messages),
            "{read} messages"
        );
        assert!(store.next_id().sequence >= contents.next_id.sequence);

        let clock = Arc::new(ManualClock::with_real_timers(Timestamp(1_800_000_000_000)));
        Manager::open(
            ManagerConfig::default(),
            Arc::new(store),
            clock,
            Arc::new(NoTasks),
        )
        .map(drop)
        .map_err(|error| error.message)
    });
}
