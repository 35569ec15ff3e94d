//! Reads the files of a log, and distinguishes a partly written (torn) end from damage.
//!
//! Batches are written one at a time, so only the last can be torn, and a torn write leaves zeros
//! or a short file. Any other unreadable batch was acknowledged, which a later batch, the name of a
//! later file or the `high-water` file proves. Every file but the newest ends with a marker that
//! names its successor.

use std::io;
use std::ops::Range;

use oncue_core::canary::canary;

use super::frame::{HEADER_BYTES, Header, MAGIC};
use super::high_water::HighWater;
use super::{Findings, Position, Visitor, segment};
use crate::disk::Disk;

/// The loss that is reported if the log has no files.
pub(crate) const ALL_FILES_MISSING: &str = "all files of the log (*.wal) are missing";

/// The size of a disk sector, the unit that a disk writes atomically, in bytes.
const SECTOR_BYTES: usize = 512;

/// The maximum number of gaps and damaged batches that are reported when the write-ahead log is
/// read.
const LOSSES_MAX: usize = 16;

/// The maximum number of bytes read from one log file. Valid files are far smaller, even if a batch
/// of the maximum size takes them past their target size.
const FILE_BYTES_MAX: u64 = 4 << 30;

/// The state that is needed to resume appending to a log. It is found by reading the log to its
/// end.
#[derive(Default)]
pub(super) struct Tail {
    pub(super) end: Position,
    pub(super) epoch: u32,
    /// The number of the newest log file, and the byte range of its last batch. Appending resumes
    /// after that range. It is `None` if a new file must be started.
    pub(super) resume: Option<(u64, Range<usize>)>,
}

pub(super) struct Reader {
    salt: u32,
    findings: Findings,
    /// The number of the last batch that the reader has dealt with. Every earlier batch has been
    /// either read or reported missing.
    accounted: u64,
    /// The file number and byte offset at which the last intact frame ended.
    place: Option<(u64, usize)>,
}

impl Reader {
    pub(super) fn new(salt: u32, after: Position) -> Self {
        let findings = Findings {
            end: after,
            ..Findings::default()
        };
        Self {
            salt,
            findings,
            accounted: after.number,
            place: None,
        }
    }

    pub(super) fn read(
        mut self,
        disk: &dyn Disk,
        visit: &mut Visitor<'_>,
    ) -> io::Result<(Findings, Tail)> {
        let high_water = HighWater::read(disk, self.salt)?;
        let files = segment::list(disk)?;
        let flushed = files
            .partition_point(|first| *first <= self.accounted.saturating_add(1))
            .saturating_sub(1);
        let mut bytes = Vec::new();
        let mut resume = None;
        for &first in &files[flushed..] {
            self.expect_up_to(first - 1);
            let file = disk.open(&segment::name(first))?;
            bytes.resize(file.size()?.min(FILE_BYTES_MAX) as usize, 0);
            file.read_at(0, &mut bytes)?;
            resume = Some((first, self.read_frames(first, &bytes, visit)?));
        }
        let mut known = high_water;
        if canary("ignore-high-water") {
            known = None;
        }
        match known {
            Some(known) => self.expect_up_to(known.number),
            None => self.findings.remarks.push(
                "the store's record of its last commit (the high-water file) is missing or \
                 damaged, so lost commits may go unnoticed this time"
                    .to_owned(),
            ),
        }
        match &resume {
            Some((_, last)) => self.judge_rest(&bytes, last.end, high_water.is_some()),
            None => self.lose(ALL_FILES_MISSING.to_owned()),
        }
        let mut end = self.findings.end;
        if !self.findings.losses.is_empty() {
            // Leave damaged files untouched, and skip a number so that the next file gets a new
            // name.
            (resume, end.number) = (None, self.accounted.saturating_add(1));
        }
        let epoch = high_water.unwrap_or_default().epoch;
        Ok((self.findings, Tail { end, epoch, resume }))
    }

    /// Passes each intact batch in one log file to `visit`. `bytes` is the file's content, and
    /// `first` is the batch number in its name.
    ///
    /// Returns the byte range of the last intact batch, including its header.
    fn read_frames(
        &mut self,
        first: u64,
        bytes: &[u8],
        visit: &mut Visitor<'_>,
    ) -> io::Result<Range<usize>> {
        self.place = Some((first, 0));
        let mut last = 0..0;
        while let Some((at, header, batch)) = self.next_frame(bytes, last.end) {
            let position = header.position;
            if position.number > self.accounted {
                self.expect_up_to(position.number - 1);
                let end = self.findings.end;
                if end.number + 1 == position.number && end.checksum != header.previous_checksum {
                    let name = segment::name(first);
                    self.lose(format!("\"{name}\" belongs to another copy of this store"));
                }
                visit(position, batch)?;
                (self.findings.end, self.accounted) = (position, position.number);
            }
            last = at..at + header.length;
            self.place = Some((first, last.end));
        }
        Ok(last)
    }

    fn next_frame<'a>(&self, bytes: &'a [u8], mut at: usize) -> Option<(usize, Header, &'a [u8])> {
        loop {
            at += bytes.get(at..)?.iter().position(|byte| *byte == MAGIC[0])?;
            if let Some(header) = Header::read(self.salt, &bytes[at..])
                && let Some(batch) = header.batch(&bytes[at..])
            {
                return Some((at, header, batch));
            }
            at += 1;
        }
    }

    /// Checks that all batches up to `number`, which are known to have been durable, were found in
    /// the log. Any missing batches are reported as lost.
    fn expect_up_to(&mut self, number: u64) {
        if canary("ignore-gap-in-log") {
            return;
        }
        if number > self.accounted {
            let batches = match self.accounted + 1 {
                from if from == number => format!("batch {number} of the log is"),
                from => format!("batches {from} to {number} of the log are"),
            };
            self.lose(format!(
                "{batches} missing or damaged {}",
                self.describe_place()
            ));
            self.accounted = number;
        }
    }

    /// Checks the data after the last intact batch of the newest log file, and reports any data
    /// loss. That data starts at offset `at`.
    ///
    /// `has_high_water` says whether the log's checkpoint file could be read.
    fn judge_rest(&mut self, bytes: &[u8], at: usize, has_high_water: bool) {
        // Zero padding is harmless. So is a partly written batch, if the checkpoint shows that it
        // was never durable. Anything else is data loss.
        if is_zero(&bytes[at..]) || self.accounted > self.findings.end.number {
            return;
        }
        let (place, next) = (self.describe_place(), self.accounted.saturating_add(1));
        if bytes[at..].starts_with(&segment::continuation(self.salt, next)) {
            let name = segment::name(next);
            self.lose(format!(
                "the write-ahead log continues in the file \"{name}\", which is missing"
            ));
        } else if has_high_water && self.is_torn(bytes, at) {
            self.findings.remarks.push(format!(
                "the log's last batch was only partly written {place}, so the incomplete batch is \
                 dropped"
            ));
        } else {
            self.lose(format!("the log's last batch is damaged {place}"));
        }
    }

    /// Returns whether the frame at offset `at` looks like an interrupted write. That is the case
    /// if its end is missing, or if one of its disk sectors is all zeros.
    fn is_torn(&self, bytes: &[u8], at: usize) -> bool {
        let length = Header::read(self.salt, &bytes[at..]).map_or(HEADER_BYTES, |it| it.length);
        let Some(frame) = bytes[at..].get(..length) else {
            return true;
        };
        let (front, sectors) = frame.split_at((SECTOR_BYTES - at % SECTOR_BYTES).min(length));
        is_zero(front)
            || sectors.chunks(SECTOR_BYTES).any(is_zero)
            || is_zero(&bytes[at + length - 1..])
    }

    fn describe_place(&self) -> String {
        match self.place {
            Some((first, at)) => format!("(after byte {at} of \"{}\")", segment::name(first)),
            None => {
                "(a log file is missing, or the tables are older than the log and need batches \
                that it has already deleted)"
                    .to_owned()
            }
        }
    }

    fn lose(&mut self, what: String) {
        if self.findings.losses.len() < LOSSES_MAX {
            self.findings.losses.push(what);
        }
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes
        .chunks(SECTOR_BYTES)
        .all(|chunk| chunk == &[0; SECTOR_BYTES][..chunk.len()])
}
