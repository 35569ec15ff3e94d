//! The write-ahead log's files: their names, their frames and the high-water mark.

use crc32c::{crc32c, crc32c_append};
use oncue_store::log::{Appended, FileLog, Findings, Frame, Log, Position};

use super::files::{Files, MemoryDisk, unpack};
use crate::harness::{Answer, Format, Fuzzer, read_input, seed_path};

/// The checksum salt with which the seed files were written.
const SALT: u32 = 66;
const FILE_BYTES: u64 = 4096;
const HIGH_WATER: &str = "high-water";

fn read(log: &FileLog) -> (Vec<(u64, Vec<u8>)>, Findings) {
    let mut batches = Vec::new();
    let findings = log.read_after(Position::default(), &mut |position, batch| {
        batches.push((position.number, batch.to_vec()));
        Ok(())
    });
    assert!(batches.is_sorted_by(|one, next| one.0 < next.0));
    (batches, findings.expect("damage is a finding"))
}

fn open(files: Files) -> FileLog {
    FileLog::new(MemoryDisk::with(files), SALT, FILE_BYTES)
}

/// Recomputes every checksum in the files to match the mutated content.
fn reseal(files: &mut Files) {
    let seal = |bytes: &mut [u8]| {
        let (covered, checksum) = bytes.split_at_mut(bytes.len() - 4);
        checksum.copy_from_slice(&crc32c_append(SALT, covered).to_le_bytes());
    };
    let mut previous = [0; 4];
    for (name, content) in files {
        if let (HIGH_WATER, Some(slot)) = (name.as_str(), content.get_mut(..16)) {
            seal(slot);
        }
        let mut rest = content.as_mut_slice();
        while rest.starts_with(b"onc3")
            && let Some((header, after)) = rest.split_at_mut_checked(32)
        {
            let length = u64::from_le_bytes(header[12..20].try_into().expect("eight bytes"));
            let length = after.len().min(length as usize);
            header[20..24].copy_from_slice(&previous);
            header[24..28].copy_from_slice(&crc32c(&after[..length]).to_le_bytes());
            seal(header);
            previous.copy_from_slice(&header[28..]);
            rest = after.get_mut(length + 1..).unwrap_or_default();
        }
    }
}

/// Opens a mutated log with valid checksums, and checks that an appended batch can be read back.
pub(crate) fn append_to_resealed(input: &[u8]) -> Answer {
    let mut files = unpack(input);
    reseal(&mut files);
    let log = open(files);
    let (_, findings) = read(&log);
    log.claim(0).map_err(|error| error.to_string())?;
    let mut frame = Frame::default();
    frame.push(b"appended");
    let Appended::Durable(position) = log.append(&mut frame) else {
        panic!("a claimed log takes a batch");
    };
    let (batches, after) = read(&log);
    assert_eq!(
        batches.last(),
        Some(&(position.number, b"appended".to_vec()))
    );
    assert!(
        after.losses.is_empty() || !findings.losses.is_empty(),
        "{after:?}"
    );
    findings.losses.into_iter().next().map_or(Ok(()), Err)
}

#[test]
fn a_log_invents_no_batch_and_loses_none_in_silence() {
    let fuzzer = Fuzzer::new("log", Format::Binary, 3000);
    let whole = unpack(&read_input(&seed_path("log/two-files")));
    let (written, _) = read(&open(whole.clone()));
    fuzzer.run(|input| {
        let files = unpack(input);
        let knows_its_end = files.get(HIGH_WATER) == whole.get(HIGH_WATER);
        let (batches, findings) = read(&open(files));
        assert!(batches.iter().all(|batch| written.contains(batch)));
        let has_warned = !knows_its_end && !findings.remarks.is_empty();
        assert!(
            batches == written || !findings.losses.is_empty() || has_warned,
            "{findings:?}"
        );
        append_to_resealed(input)
    });
}
