//! Detects the loss of a sealed log file, which is a file that receives no more batches.
//!
//! Files are checked by name and are not kept open, so an identical copy is not a loss. Only the
//! two ends of a file are compared. Damage between them is found at the next start.

use super::segment;
use crate::disk::Disk;

/// The sealed log files that hold batches which have not been flushed.
#[derive(Default)]
pub(super) struct SealedFiles {
    files: Vec<SealedFile>,
    /// The number of the last batch that is known to be in the tables.
    flushed: u64,
}

struct SealedFile {
    name: String,
    /// The number of the file's last batch.
    last: u64,
    length: u64,
    /// The result of [`Disk::fingerprint`], or `None` if the file could not be read yet.
    fingerprint: Option<Vec<u8>>,
}

impl SealedFiles {
    /// Starts to watch the file whose first `length` bytes hold the batches `first` to `last`.
    pub(super) fn add(&mut self, disk: &dyn Disk, first: u64, last: u64, length: u64) {
        if length > 0 && last > self.flushed {
            let name = segment::name(first);
            let fingerprint = disk.fingerprint(&name, length);
            self.files.push(SealedFile {
                name,
                last,
                length,
                fingerprint,
            });
        }
    }

    /// Stops watching the files that hold no batch after `flushed`, so that they can be deleted.
    pub(super) fn release(&mut self, flushed: u64) {
        self.flushed = self.flushed.max(flushed);
        self.files.retain(|file| file.last > flushed);
    }

    /// Returns `true` if a watched file was certainly deleted, truncated or replaced.
    pub(super) fn is_any_lost(&mut self, disk: &dyn Disk) -> bool {
        self.files.iter_mut().any(|file| {
            let Some(found) = disk.fingerprint(&file.name, file.length) else {
                return false;
            };
            found.is_empty() || *file.fingerprint.get_or_insert_with(|| found.clone()) != found
        })
    }
}
