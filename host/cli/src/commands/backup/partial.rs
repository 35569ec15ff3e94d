//! `FILE.partial`: a backup until it is whole.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, Seek as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use oncue_store::backup::Reader;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::Screen;
use rustix::fs::OFlags;

use super::{rename_durably, show_progress, unwritable};

/// The file, locked against a second command.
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
        // A share that knows no locks is still a good place for a backup.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            let path = path.display();
            let message = format!("another backup is writing \"{path}\"; wait for it");
            return Err(Failure::new(Exit::Refused, message));
        }
        Ok(Self { path, file })
    }

    /// The id of the backup that was begun here, and how many of its bytes are intact.
    pub(super) fn begun(&self, screen: &Screen) -> Option<(String, u64)> {
        let mut reader = Reader::open(BufReader::new(&self.file)).ok()?;
        while let Ok(Some(_)) = reader.read() {
            show_progress(screen, &reader);
        }
        Some((reader.summary().id.clone(), reader.offset()))
    }

    /// Keeps so many bytes. Reading begins at the first, and writing after the last.
    pub(super) fn keep(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)?;
        (&self.file).rewind()
    }

    pub(super) fn finish(&self, target: &Path) -> io::Result<()> {
        if let Err(error) = self.file.sync_all() {
            // What is read back after a failed sync may be in memory only.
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
