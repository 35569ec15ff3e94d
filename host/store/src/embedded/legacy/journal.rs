//! The engine's journal files, before the engine sees them.
//!
//! Each is copied to a new file and synced, and the engine gets the copy. Two reasons:
//!
//! - The last end may have been a failed sync, after which the kernel shows pages as clean that
//!   never reached the disk: what the engine reads back then would be gone at the next power cut,
//!   with everything written behind it. What was read is now in new pages, and the sync of new
//!   pages is a true one. (Tables need no copy: the engine syncs each before it drops the journal
//!   that stands for it, and stops at the first failure.)
//! - A torn or damaged journal is cut (`journal_check.rs`), and the engine deletes those that it
//!   has replayed. When the store does not open, the originals are put back; when it opens with
//!   a loss, they are archived, so that a person can still look at all of it.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::journal_reader::is_zero;
use crate::embedded::directory::archive::Archive;
use crate::tables::files::name;

/// Bytes copied at once.
const COPY_BYTES: usize = 1024 * 1024;

const JOURNAL: &str = "jnl";
const KEPT: &str = "kept";
const COPY: &str = "copy";

/// The originals, until the store is open.
pub(super) struct JournalBackup {
    folder: PathBuf,
}

impl JournalBackup {
    /// Copies all journals. An opening that did not come to its end before is undone first.
    pub(super) fn set_aside(folder: &Path) -> io::Result<Self> {
        let kept = Self {
            folder: folder.to_owned(),
        };
        if !folder.try_exists()? {
            return Ok(kept);
        }
        kept.put_back()?;
        for path in files(folder, JOURNAL)? {
            let copy = path.with_extension(COPY);
            if let Err(error) = copy_file(&path, &copy) {
                // The version that wrote the store opens it on a full disk, if this leaves room.
                let _ = std::fs::remove_file(copy).and_then(|()| kept.put_back());
                return Err(error);
            }
            std::fs::hard_link(&path, path.with_extension(KEPT))?;
            std::fs::rename(&copy, &path)?;
        }
        File::open(folder)?.sync_all()?;
        Ok(kept)
    }

    /// Puts the originals back.
    pub(super) fn put_back(&self) -> io::Result<()> {
        for path in files(&self.folder, KEPT)? {
            std::fs::rename(&path, path.with_extension(JOURNAL))?;
            // Of two names of one file a rename leaves both.
            if path.try_exists()? {
                std::fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    /// The store is open and the copies are good.
    pub(super) fn forget(self) -> io::Result<()> {
        for path in files(&self.folder, KEPT)? {
            std::fs::remove_file(path)?;
        }
        // An original that came back after a power cut would replace its copy, which has grown.
        File::open(&self.folder)?.sync_all()
    }

    /// Keeps the originals for a person to look at.
    pub(super) fn archive(&self, archive: &Archive) -> io::Result<()> {
        for path in files(&self.folder, KEPT)? {
            archive.keep(name(&path.with_extension(JOURNAL)), |to| {
                std::fs::hard_link(&path, to)
            })?;
        }
        Ok(())
    }
}

/// The journals of a folder with their numbers, the oldest first.
pub(super) fn numbered(folder: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    if !folder.try_exists()? {
        return Ok(Vec::new());
    }
    let number = |path: PathBuf| Some((path.file_stem()?.to_str()?.parse().ok()?, path));
    let mut journals: Vec<_> = files(folder, JOURNAL)?
        .into_iter()
        .filter_map(number)
        .collect();
    journals.sort();
    Ok(journals)
}

fn files(folder: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|other| other == extension) {
            found.push(path);
        }
    }
    Ok(found)
}

/// Copies a file through this process's memory, so that no file system shares the old blocks with
/// the new file. Zeros are left out: the engine reserves the rest of a journal with them.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    let mut target = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .open(to)?;
    let mut buffer = vec![0; COPY_BYTES];
    let mut length = 0_u64;
    loop {
        let read = source.read(&mut buffer)?;
        let Some(bytes) = buffer.get(..read).filter(|bytes| !bytes.is_empty()) else {
            break;
        };
        if !is_zero(bytes) {
            target.seek(SeekFrom::Start(length))?;
            target.write_all(bytes)?;
        }
        length += bytes.len() as u64;
    }
    target.set_len(length)?;
    target.sync_all()
}
