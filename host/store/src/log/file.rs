//! The log of a local store, kept in files in a directory that this process has locked.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::canary::canary;
use parking_lot::Mutex;

use super::high_water::{self, HighWater};
use super::reader::{Reader, Tail};
use super::sealed::SealedFiles;
use super::segment::{self, Segment};
use super::{Appended, Findings, Frame, Log, Position, Visitor};
use crate::disk::{Disk, DiskFile, is_shortage, unless_missing};
use crate::fail_point;

/// A write-ahead [`Log`] that is stored in files on a [`Disk`].
pub struct FileLog {
    disk: Arc<dyn Disk>,
    salt: u32,
    /// The size at which the log starts a new file, in bytes.
    file_bytes: u64,
    writer: Mutex<Writer>,
    checkpoints: Mutex<Option<Checkpoints>>,
    /// The size of each log file in bytes, keyed by the number of its first batch.
    sizes: Mutex<BTreeMap<u64, u64>>,
    sealed: Mutex<SealedFiles>,
    /// The number of the last durable batch.
    durable: AtomicU64,
    /// The obsolete log files that could not be deleted, by the number of their first batch. Each
    /// checkpoint retries them.
    undeleted: Mutex<BTreeSet<u64>>,
}

#[derive(Default)]
struct Writer {
    tail: Tail,
    /// The file that is being appended to, or `None` if the next batch starts a new file.
    segment: Option<Segment>,
    high_water: Option<Box<dyn DiskFile>>,
    /// The error with which the disk has failed, if it has. The log then refuses all writes until a
    /// restart.
    failure: Option<String>,
    /// The length of the latest frame that could not be written.
    refused_bytes: usize,
}

struct Checkpoints {
    file: Box<dyn DiskFile>,
    written: HighWater,
    /// The offsets of the two slots in the checkpoint file, `high-water`. Each checkpoint is
    /// written at `slots[0]` and then swaps the offsets, so that the slots are used in turn.
    slots: [u64; 2],
}

impl FileLog {
    /// Creates a handle to the log in the directory `disk`, without reading any file.
    ///
    /// `salt` seeds the checksums, and must be the value that the log was first created with. A new
    /// file is started at about `file_bytes` bytes.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, salt: u32, file_bytes: u64) -> Self {
        Self {
            disk,
            salt,
            file_bytes,
            writer: Mutex::default(),
            checkpoints: Mutex::default(),
            sizes: Mutex::default(),
            sealed: Mutex::default(),
            durable: AtomicU64::new(0),
            undeleted: Mutex::default(),
        }
    }

    /// Creates the files of an empty log.
    pub fn create(&self) -> io::Result<()> {
        self.disk.open(&segment::name(1))?.sync()?;
        self.reset_high_water(HighWater::default()).map(drop)
    }

    fn reset_high_water(&self, known: HighWater) -> io::Result<Box<dyn DiskFile>> {
        let file = self.disk.open(high_water::FILE)?;
        for slot in high_water::SLOTS {
            known.write(file.as_ref(), slot, self.salt)?;
        }
        file.sync()?;
        self.disk.sync_directory()?;
        Ok(file)
    }

    /// Returns whether nothing was ever appended to a log on this disk.
    pub fn is_unused(disk: &dyn Disk) -> io::Result<bool> {
        Ok(match segment::list(disk)?[..] {
            [] => true,
            [1] => disk.open(&segment::name(1))?.size()? == 0,
            _ => false,
        })
    }

    /// Reopens the newest log file for appending. `first` is the file's number, and `last` is the
    /// byte range of its last batch.
    ///
    /// That batch is written again, in case its `fsync` failed before the restart. After a failed
    /// `fsync`, the kernel marks the pages as clean although they are not on disk. Only a new write
    /// makes them durable.
    fn resume(&self, first: u64, mut last: Range<usize>) -> io::Result<Segment> {
        let mut segment = Segment::new(self.disk.open(&segment::name(first))?, last.end as u64);
        segment.truncate()?;
        if canary("trust-page-cache-after-restart") {
            last = 0..0;
        }
        if !last.is_empty() {
            let mut frame = vec![0; last.len()];
            segment.file.read_at(last.start as u64, &mut frame)?;
            segment.file.write_at(last.start as u64, &frame)?;
        }
        segment.file.sync()?;
        self.disk.sync_directory()?;
        Ok(segment)
    }

    /// Starts a new log file.
    ///
    /// If this fails after creating the file, the previous file is still closed for good and
    /// receives no more batches.
    fn roll(&self, writer: &mut Writer) -> io::Result<()> {
        // A sealed file is compared with its state at this point, so it must be intact now.
        if writer.is_displaced() {
            return Err(io::Error::other(
                "the active log file (*.wal) was truncated, deleted, moved or replaced",
            ));
        }
        let first = writer.tail.end.number + 1;
        let file = self.disk.open(&segment::name(first))?;
        let previous = writer.segment.take();
        fail_point::abort_at(fail_point::ROLL_ABORT);
        if !canary("forget-directory-sync") {
            self.disk.sync_directory().map_err(failed_sync)?;
        }
        if let Some(previous) = previous {
            let newest = self.sizes.lock().keys().next_back().copied();
            if let Some(newest) = newest {
                let mut sealed = self.sealed.lock();
                sealed.add(self.disk.as_ref(), newest, first - 1, previous.end);
            }
            previous.mark_continued(self.salt, first);
        }
        self.sizes.lock().insert(first, 0);
        writer.segment = Some(Segment::new(file, 0));
        Ok(())
    }

    /// Returns the log file to which the next batch is appended, starting a new file if the current
    /// one is full.
    fn next_segment<'a>(&self, writer: &'a mut Writer) -> io::Result<&'a mut Segment> {
        // If file descriptors or inodes have run out, keep using the full file. Failing would block
        // all commits, including those that remove messages.
        let is_full = |segment: &Segment| segment.end >= self.file_bytes;
        if writer.segment.as_ref().is_none_or(is_full)
            && let Err(error) = self.roll(writer)
        {
            let last = writer.segment.as_mut().filter(|_| is_shortage(&error));
            return last.ok_or(error);
        }
        Ok(writer.segment.as_mut().expect("a roll leaves a file"))
    }

    fn write(&self, writer: &mut Writer, frame: &[u8]) -> io::Result<()> {
        writer.clear_partial_frame()?;
        let segment = self.next_segment(writer)?;
        if fail_point::hit(fail_point::WRITE_ENOSPC) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        segment.write(frame, self.file_bytes)?;
        fail_point::abort_at(fail_point::BEFORE_SYNC_ABORT);
        if fail_point::hit(fail_point::SYNC_FAIL) {
            return Err(io::Error::other("a sync failed at a fail point"));
        }
        if !canary("acknowledge-before-sync") {
            match segment.file.sync() {
                Err(_) if canary("repeat-failed-sync") => segment.file.sync()?,
                synced => synced.map_err(failed_sync)?,
            }
        }
        fail_point::abort_at(fail_point::AFTER_SYNC_ABORT);
        segment.end += frame.len() as u64;
        if let Some(mut newest) = self.sizes.lock().last_entry() {
            newest.insert(segment.end);
        }
        Ok(())
    }

    /// Deletes a log file whose batches have been flushed. A failure only wastes space, so it does
    /// not stop the log.
    fn delete(&self, first: u64) {
        match unless_missing(self.disk.remove(&segment::name(first))) {
            Ok(()) => {
                self.sizes.lock().remove(&first);
                self.undeleted.lock().remove(&first);
            }
            Err(error) => {
                if self.undeleted.lock().insert(first) {
                    tracing::warn!(%error, "could not delete an obsolete log file; retrying");
                }
            }
        }
    }

    fn advance(&self, writer: &mut Writer, position: Position) {
        writer.tail.end = position;
        self.durable.store(position.number, Ordering::Release);
        let known = HighWater {
            epoch: writer.tail.epoch,
            number: position.number,
        };
        if let Some(file) = &writer.high_water {
            // The batch is durable even if this fails, and the next checkpoint reports the error.
            let _ = known.write(file.as_ref(), high_water::EVERY_BATCH_SLOT, self.salt);
        }
    }
}

impl Writer {
    /// Runs the write operation `step`. If it fails for a reason other than a shortage of resources
    /// such as disk space, the error is stored. All later calls then return that error without
    /// writing.
    fn attempt(&mut self, step: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        if let Some(why) = &self.failure {
            return Err(io::Error::other(why.clone()));
        }
        step(self).inspect_err(|error| {
            if !is_shortage(error) {
                self.failure = Some(error.to_string());
            }
        })
    }

    fn is_displaced(&mut self) -> bool {
        let segment = self.segment.as_mut();
        segment.is_some_and(|segment| segment.file.is_displaced() || segment.was_truncated())
    }

    fn clear_partial_frame(&mut self) -> io::Result<()> {
        if let Some(segment) = self
            .segment
            .as_mut()
            .filter(|segment| segment.has_partial_frame)
        {
            segment.truncate()?;
            segment.file.sync().map_err(failed_sync)?;
        }
        Ok(())
    }
}

/// Strips the kind from a sync error, so that it is never treated as a full disk and retried. A
/// retry is unsafe, because any failed sync may have dropped the written pages.
fn failed_sync(error: io::Error) -> io::Error {
    io::Error::other(error.to_string())
}

impl Log for FileLog {
    fn read_after(&self, position: Position, visit: &mut Visitor<'_>) -> io::Result<Findings> {
        let (findings, tail) = Reader::new(self.salt, position).read(self.disk.as_ref(), visit)?;
        self.writer.lock().tail = tail;
        self.sealed.lock().release(position.number);
        Ok(findings)
    }

    fn claim(&self, seen: u32) -> io::Result<u32> {
        let mut writer = self.writer.lock();
        // No real log gets this far, and a file with a longer name would never be read.
        if writer.tail.end.number > segment::NUMBER_MAX / 2 {
            let what = "the log has an invalid batch number; check the store's directory for a \
                *.wal file that does not belong there";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        match writer.tail.resume.take() {
            Some((first, last)) => writer.segment = Some(self.resume(first, last)?),
            None => self.roll(&mut writer)?,
        }
        let files = segment::list(self.disk.as_ref())?;
        for (index, &first) in files.iter().enumerate() {
            let size = self.disk.open(&segment::name(first))?.size()?;
            self.sizes.lock().insert(first, size);
            if let Some(next) = files.get(index + 1) {
                let mut sealed = self.sealed.lock();
                sealed.add(self.disk.as_ref(), first, next - 1, size);
            }
        }
        fail_point::abort_at(fail_point::CLAIM_ABORT);
        writer.tail.epoch = writer.tail.epoch.max(seen).saturating_add(1);
        let written = HighWater {
            epoch: writer.tail.epoch,
            number: writer.tail.end.number,
        };
        let file = self.reset_high_water(written)?;
        writer.high_water = Some(self.disk.open(high_water::FILE)?);
        let slots = high_water::CHECKPOINT_SLOTS;
        *self.checkpoints.lock() = Some(Checkpoints {
            file,
            written,
            slots,
        });
        Ok(written.epoch)
    }

    fn append(&self, frame: &mut Frame) -> Appended {
        let mut writer = self.writer.lock();
        frame.sealed(self.salt, writer.tail.end, |position, bytes| {
            if let Err(error) = writer.attempt(|writer| self.write(writer, bytes)) {
                writer.refused_bytes = bytes.len();
                let has_partial_frame = writer
                    .segment
                    .as_ref()
                    .is_some_and(|it| it.has_partial_frame);
                return match has_partial_frame || writer.failure.is_some() {
                    true => Appended::Unknown(error),
                    false => Appended::Absent(error),
                };
            }
            self.advance(&mut writer, position);
            Appended::Durable(position)
        })
    }

    fn settle(&self) -> Appended {
        match self.writer.lock().attempt(Writer::clear_partial_frame) {
            Ok(()) => Appended::Absent(io::ErrorKind::StorageFull.into()),
            // The partial frame lacks its last byte, and is removed before the next write.
            Err(error) if is_shortage(&error) => Appended::Absent(error),
            Err(error) => Appended::Unknown(error),
        }
    }

    fn probe(&self) -> io::Result<()> {
        self.writer.lock().attempt(|writer| {
            let length = writer.refused_bytes;
            writer.clear_partial_frame()?;
            self.next_segment(writer)?.probe(length)
        })
    }

    fn cut(&self, position: Position) -> io::Result<()> {
        self.sealed.lock().release(position.number);
        if self.durable.load(Ordering::Acquire) == position.number {
            self.writer.lock().attempt(|writer| {
                let is_used = writer
                    .segment
                    .as_ref()
                    .is_none_or(|segment| segment.end > 0);
                if is_used && writer.tail.end == position {
                    self.roll(writer)?;
                }
                Ok(())
            })?;
        }
        let mut needed = position.number + 1;
        if canary("cut-one-batch-too-many") {
            needed += 1;
        }
        let mut flushed: Vec<u64> = self
            .sizes
            .lock()
            .range(..=needed)
            .map(|(first, _)| *first)
            .collect();
        flushed.pop();
        // No sync is needed, because replay skips a file that reappears after a power cut.
        for first in flushed {
            self.delete(first);
            fail_point::abort_at(fail_point::CUT_ABORT);
        }
        Ok(())
    }

    fn checkpoint(&self) -> io::Result<()> {
        let undeleted = self.undeleted.lock().clone();
        for first in undeleted {
            self.delete(first);
        }
        let number = self.durable.load(Ordering::Acquire);
        let mut checkpoints = self.checkpoints.lock();
        if let Some(Checkpoints {
            file,
            written,
            slots,
        }) = &mut *checkpoints
            && written.number < number
        {
            HighWater { number, ..*written }.write(file.as_ref(), slots[0], self.salt)?;
            file.sync()?;
            written.number = number;
            slots.reverse();
        }
        Ok(())
    }

    fn is_displaced(&self) -> bool {
        self.writer.lock().is_displaced()
    }

    fn has_lost_files(&self) -> bool {
        self.sealed.lock().is_any_lost(self.disk.as_ref())
    }

    fn size(&self) -> u64 {
        self.sizes.lock().values().sum()
    }
}
