//! Detects that another process has deleted, truncated or replaced a file of an open LSM tree.
//!
//! Reads do not reveal such a loss, because they use open file descriptors. This module does not
//! look for corruption inside a data file, which the checksums detect when the data is read.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use lsm_tree::{AbstractTree as _, AnyTree};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use super::files;
use super::inspection::files_of;

/// The number of bytes that are hashed at the end of a data file, where its metadata is stored.
const TAIL_BYTES: u64 = 4096;

/// The properties that identify a table or blob file. These files never change once written.
#[derive(Clone, Copy)]
struct Fingerprint {
    inode: u64,
    length: u64,
    tail: u128,
}

impl Fingerprint {
    fn of(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let (inode, length) = (metadata.ino(), metadata.len());
        let mut tail = vec![0; length.min(TAIL_BYTES) as usize];
        file.read_exact_at(&mut tail, length.saturating_sub(TAIL_BYTES))?;
        Ok(Self {
            inode,
            length,
            tail: xxh3_128(&tail),
        })
    }
}

/// The fingerprints of the table and blob files that one LSM tree uses.
#[derive(Default)]
pub(super) struct LiveFiles {
    known: Mutex<BTreeMap<PathBuf, Fingerprint>>,
    /// The position in the tree's list of files at which the next check starts.
    next: AtomicUsize,
}

impl LiveFiles {
    /// Records the tree's new files and forgets the obsolete ones. Call this after each change.
    pub(super) fn update(&self, tree: &AnyTree) {
        let mut known = self.known.lock();
        let before = std::mem::take(&mut *known);
        for (path, _) in files_of(tree) {
            let recorded = before.get(&path).copied();
            if let Some(fingerprint) = recorded.or_else(|| Fingerprint::of(&path).ok()) {
                known.insert(path, fingerprint);
            }
        }
    }

    /// Returns `true` if a file that the tree in `folder` needs is certainly lost.
    ///
    /// Checks the manifest and at most `files_max` data files. The next call continues with the
    /// following files.
    pub(super) fn has_loss(&self, tree: &AnyTree, folder: &Path, files_max: usize) -> bool {
        let version = tree.current_version().id();
        let mut live = files_of(tree);
        let start = self.next.load(Ordering::Relaxed) % live.len().max(1);
        live.rotate_left(start);
        live.truncate(files_max);
        self.next.store(start + live.len(), Ordering::Relaxed);
        let is_sound = passes(is_manifest_intact(folder, version))
            && live.iter().all(|(path, _)| passes(self.is_intact(path)));
        // A flush or compaction deletes a file only after publishing a version that does not use
        // it. If the version is unchanged, the tree itself cannot have deleted the file.
        !is_sound && tree.current_version().id() == version
    }

    fn is_intact(&self, path: &Path) -> io::Result<bool> {
        let found = fs::metadata(path)?;
        let Some(known) = self.known.lock().get(path).copied() else {
            return Ok(true);
        };
        // A new inode number alone proves nothing. An identical copy loses no data, and some file
        // systems renumber files that are not open.
        Ok(found.len() == known.length
            && (found.ino() == known.inode || Fingerprint::of(path)?.tail == known.tail))
    }
}

/// Returns whether the file `current` refers to an intact manifest of the tree's `version`.
fn is_manifest_intact(folder: &Path, version: u64) -> io::Result<bool> {
    Ok(match files::current(folder)? {
        Some((id, checksum)) if id == version => {
            checksum == xxh3_128(&fs::read(files::manifest(folder, id))?)
        }
        // A write updates `current` before it publishes its version, and may fail in between.
        Some((id, _)) => id == version + 1,
        None => false,
    })
}

/// Returns the result of a check. An error counts as a failure only if it shows that the file is
/// gone, so that a shortage of file descriptors, for example, does not stop the store.
fn passes(check: io::Result<bool>) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound};
    check.unwrap_or_else(|error| !matches!(error.kind(), NotFound | NotADirectory))
}
