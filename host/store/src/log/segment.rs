//! One file of the log. Its name is the number of its first batch; zeros may follow its last.

use std::io;

use crate::disk::{Disk, DiskFile, is_shortage};

/// Not `.log`, which people and their tools delete when a disk is full.
const SUFFIX: &str = ".wal";
const DIGITS: usize = 16;
/// The last batch that a name has room for.
pub(super) const NUMBER_MAX: u64 = 10_u64.pow(DIGITS as u32) - 1;

/// Written ahead of small frames. Those then change neither the file's size nor its blocks, which
/// spares their syncs a commit of the file system's journal.
static ZEROS: [u8; 256 * 1024] = [0; 256 * 1024];

/// Zeros are written only if they serve so many frames like the present one.
const FRAMES_AHEAD_MIN: usize = 8;

pub(crate) fn name(first: u64) -> String {
    format!("{first:0DIGITS$}{SUFFIX}")
}

fn first_batch(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    let is_plain = digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|first| is_plain && *first > 0)
}

/// Whether a file of this name is part of a log.
pub(crate) fn is_segment(name: &str) -> bool {
    first_batch(name).is_some()
}

/// The first batch of each file, in order.
pub(super) fn list(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let mut firsts: Vec<u64> = disk
        .list()?
        .iter()
        .filter_map(|name| first_batch(name))
        .collect();
    firsts.sort_unstable();
    Ok(firsts)
}

/// Returns the bytes behind the last frame of a file that is continued by the file `next`.
pub(super) fn continuation(salt: u32, next: u64) -> Vec<u8> {
    let mut bytes = [b"next".as_slice(), &next.to_le_bytes()].concat();
    bytes.extend(crc32c::crc32c_append(salt, &bytes).to_le_bytes());
    bytes
}

/// The file that is appended to.
pub(super) struct Segment {
    pub(super) file: Box<dyn DiskFile>,
    /// Where its last durable frame ends.
    pub(super) end: u64,
    zeroed_until: u64,
    /// Part of a frame may stand behind `end`.
    pub(super) has_partial_frame: bool,
}

impl Segment {
    pub(super) fn new(file: Box<dyn DiskFile>, end: u64) -> Self {
        Self {
            file,
            end,
            zeroed_until: end,
            has_partial_frame: false,
        }
    }

    /// Writes a frame behind the last, and no zeros past `size_max`.
    pub(super) fn write(&mut self, frame: &[u8], size_max: u64) -> io::Result<()> {
        self.has_partial_frame = true;
        self.file.write_at(self.end, frame)?;
        self.has_partial_frame = false;
        let end = self.end + frame.len() as u64;
        let ahead = size_max.saturating_sub(end).min(ZEROS.len() as u64);
        let zeros = &ZEROS[..ahead as usize];
        if end <= self.zeroed_until || zeros.len() / FRAMES_AHEAD_MIN < frame.len() {
            return Ok(());
        }
        self.zeroed_until = end + ahead;
        match self.file.write_at(end, zeros) {
            Err(error) if is_shortage(&error) => Ok(()),
            written => written,
        }
    }

    /// Notes that the file `next` exists, so that its loss shows even without the high-water file.
    /// No commit depends on the note, so it is not synced and may fail.
    pub(super) fn mark_continued(self, salt: u32, next: u64) {
        if let Err(error) = self.file.write_at(self.end, &continuation(salt, next)) {
            tracing::debug!(%error, "a log file cannot be marked as continued");
        }
    }

    /// Drops all behind the last durable frame; a sync has to follow.
    pub(super) fn truncate(&mut self) -> io::Result<()> {
        self.file.set_size(self.end)?;
        (self.zeroed_until, self.has_partial_frame) = (self.end, false);
        Ok(())
    }
}
