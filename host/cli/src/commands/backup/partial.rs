//! Manages `FILE.partial`, which holds a backup until it is complete.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, Seek as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use oncue_store::backup::Reader;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::Screen;
use rustix::fs::OFlags;

use super::{rename_durably, show_progress, unwritable};

/// An incomplete backup file, locked so that a second `backup` command cannot write to it.
pub(super) struct Partial {
    pub(super) path: PathBuf,
    pub(super) file: File,
}

impl Partial {
    pub(super) fn open(target: &Path) -> Result<Self, Failure> {
        let path = target.with_added_extension("partial");
        let file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
            .open(&path)
            .map_err(|error| unwritable(&path, error))?;
        // Ignore other errors, so that a network share without lock support still works.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            let path = path.display();
            let message = format!("another backup is writing \"{path}\"; wait for it to finish");
            return Err(Failure::new(Exit::Refused, message));
        }
        Ok(Self { path, file })
    }

    /// Inspects a partly written backup file so that the download can resume. Returns the backup's
    /// id and the number of valid bytes at the start of the file.
    pub(super) fn begun(&self, screen: &Screen) -> Option<(String, u64)> {
        let mut reader = Reader::open(BufReader::new(&self.file)).ok()?;
        while let Ok(Some(_)) = reader.read() {
            show_progress(screen, &reader);
        }
        Some((reader.summary().id.clone(), reader.offset()))
    }

    /// Truncates the file to `length` bytes and rewinds it for reading. Writes always append.
    pub(super) fn keep(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)?;
        (&self.file).rewind()
    }

    pub(super) fn finish(&self, target: &Path) -> io::Result<()> {
        if let Err(error) = self.file.sync_all() {
            // After a failed fsync, the data may exist only in the page cache, so do not resume it.
            let _ = fs::remove_file(&self.path);
            return Err(error);
        }
        rename_durably(&self.path, target)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        if self.file.metadata().is_ok_and(|found| found.len() == 0) {
            let _ = fs::remove_file(&self.path);
        }
    }
}
