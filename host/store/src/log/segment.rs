//! One file of the log. It is named after the number of its first batch, and may be padded with
//! zeros.

use std::io;

use super::frame::has_erased_frame;
use crate::disk::{Disk, DiskFile, is_shortage};

/// The extension of log files. It is not `.log`, because operators and their tools delete such
/// files when a disk is full.
const SUFFIX: &str = ".wal";
const DIGITS: usize = 16;
/// The highest batch number that fits into a file name.
pub(super) const NUMBER_MAX: u64 = 10_u64.pow(DIGITS as u32) - 1;

/// Zero bytes used to preallocate space in a log file. Writing small frames into that space changes
/// no file metadata, so syncing them needs no commit of the file system's journal.
static ZEROS: [u8; 256 * 1024] = [0; 256 * 1024];

/// The minimum ratio of preallocated space to the size of the current write. For larger writes, the
/// log file is not preallocated.
const FRAMES_AHEAD_MIN: usize = 8;

/// The number of newly written bytes that one check for truncation reads at most. The limit keeps
/// the cost of the check independent of the commit rate.
const CHECKED_BYTES_MAX: u64 = 64 * 1024;

pub(crate) fn name(first: u64) -> String {
    format!("{first:0DIGITS$}{SUFFIX}")
}

fn first_batch(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    let is_plain = digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|first| is_plain && *first > 0)
}

/// Returns whether this is the name of a log file.
pub(crate) fn is_segment(name: &str) -> bool {
    first_batch(name).is_some()
}

/// Returns the number of the first batch of each log file, in ascending order.
pub(super) fn list(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let mut firsts: Vec<u64> = disk
        .list()?
        .iter()
        .filter_map(|name| first_batch(name))
        .collect();
    firsts.sort_unstable();
    Ok(firsts)
}

/// Returns the marker that ends a log file and names the file `next` as its successor.
pub(super) fn continuation(salt: u32, next: u64) -> Vec<u8> {
    let mut bytes = [b"next".as_slice(), &next.to_le_bytes()].concat();
    bytes.extend(crc32c::crc32c_append(salt, &bytes).to_le_bytes());
    bytes
}

/// The log file that is currently being appended to.
pub(super) struct Segment {
    pub(super) file: Box<dyn DiskFile>,
    /// The offset at which the file's last durable frame ends.
    pub(super) end: u64,
    zeroed_until: u64,
    /// The end offset of the data when the file was last checked. The check detects whether another
    /// process has truncated the file.
    checked_end: u64,
    /// Whether a failed write may have left part of a frame after `end`.
    pub(super) has_partial_frame: bool,
}

impl Segment {
    pub(super) fn new(file: Box<dyn DiskFile>, end: u64) -> Self {
        Self {
            file,
            end,
            zeroed_until: end,
            checked_end: end,
            has_partial_frame: false,
        }
    }

    /// Writes a frame at the end of the file, and preallocates further space up to a file size of
    /// `size_max`.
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

    /// Writes zeros after the last frame, to test whether a frame of `length` bytes would fit. The
    /// length is capped, so that one oversized frame cannot keep the store stopped.
    pub(super) fn probe(&self, length: usize) -> io::Result<()> {
        let zeros = &ZEROS[..length.min(ZEROS.len())];
        self.file.write_at(self.end, zeros)
    }

    /// Ends this log file with a marker that names the next file, so that recovery can tell if that
    /// file is missing.
    pub(super) fn mark_continued(self, salt: u32, next: u64) {
        // The checkpoint file normally reveals a missing file too, but it could be lost as well. No
        // commit depends on the marker, so it is not synced and errors are ignored.
        if let Err(error) = self.file.write_at(self.end, &continuation(salt, next)) {
            tracing::debug!(%error, "could not write the end marker of a finished log file. The \
                marker only helps recovery to detect that the next log file is missing; no commit \
                is affected");
        }
    }

    /// Returns `true` if another process has certainly truncated the file.
    pub(super) fn was_truncated(&mut self) -> bool {
        // The file's size proves nothing, because the next append extends a truncated file and
        // fills the gap with zeros. Check the last byte of a written frame instead. No frame starts
        // or ends with a zero, so a zero there proves a truncation.
        let is_erased = |end: u64| {
            let mut byte = [0];
            match self.file.read_at(end.saturating_sub(1), &mut byte) {
                Ok(()) => byte == [0],
                Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
            }
        };
        let has_grown = self.end > self.checked_end;
        if self.end > 0 && (is_erased(self.end) || (has_grown && self.has_new_hole())) {
            return true;
        }
        self.checked_end = self.end;
        false
    }

    /// Returns whether the last checked frame, or one of the first frames after it, was erased.
    /// Overwriting the file with a recent copy leaves such a hole, and later appends hide it.
    fn has_new_hole(&self) -> bool {
        let start = self.checked_end.saturating_sub(1);
        let mut bytes = vec![0; (self.end - start).min(CHECKED_BYTES_MAX) as usize];
        if let Err(error) = self.file.read_at(start, &mut bytes) {
            return error.kind() == io::ErrorKind::UnexpectedEof;
        }
        bytes.first() == Some(&0) || has_erased_frame(&bytes[usize::from(self.checked_end > 0)..])
    }

    /// Truncates the file after its last durable frame. The caller must then sync it.
    pub(super) fn truncate(&mut self) -> io::Result<()> {
        self.file.set_size(self.end)?;
        (self.zeroed_until, self.has_partial_frame) = (self.end, false);
        Ok(())
    }
}
