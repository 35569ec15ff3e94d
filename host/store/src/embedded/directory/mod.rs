//! The store's directory: its lock, its small files and its free disk space.
//!
//! | File | Purpose |
//! |---|---|
//! | `format` | the format version, as text |
//! | `lock` | locked while a process has the store open; contains its process id |
//! | `running`, `rebuilding` | see [`Marker`] |
//! | `*.wal`, `high-water` | the log |
//! | `tables/` | the flushed rows; named `tables.new/` while it is being created |
//! | `diverged` | in a copy of a shared store: the database lacks commits that the copy has |
//! | `corrupt` | a read found damage, and the store has not been repaired or verified since |
//! | `ballast` | reserved space, deleted when the disk is full |
//! | `engine/` | the data of formats 1 and 2, until it is upgraded |
//! | `damaged-N/` | the report of a repair and the files that it replaced |

pub(super) mod archive;
mod checks;
mod damage_mark;
mod errors;
mod lock;
mod space;
pub(super) mod witness;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;

use self::archive::Archive;
use self::checks::{check_contents, check_format};
use super::options::{EmbeddedOptions, OpenError};
use crate::disk::{Directory, Disk, is_displaced, sync_folder, unless_missing};
use crate::log::{HIGH_WATER_FILE, is_segment};

/// The format version that this program writes, and the newest that it can read.
pub(crate) const FORMAT: u32 = 3;

pub(crate) const TABLES_FOLDER: &str = "tables";
pub(crate) const NEW_TABLES_FOLDER: &str = "tables.new";
pub(crate) const ENGINE_FOLDER: &str = "engine";
const FORMAT_FILE: &str = "format";
const FORMAT_WORDS: &str = "oncue store format ";
const LOCK_FILE: &str = "lock";
const RUNNING_FILE: &str = "running";
const REBUILDING_FILE: &str = "rebuilding";
const BALLAST_FILE: &str = "ballast";
const DIVERGED_FILE: &str = "diverged";
const DAMAGE_FILE: &str = "corrupt";

/// The names of the metadata files that are read when the store opens.
pub(crate) const SMALL_FILES: [&str; 4] =
    [FORMAT_FILE, HIGH_WATER_FILE, RUNNING_FILE, REBUILDING_FILE];

/// Returns whether `path` directly contains the files of a store, even a damaged one.
#[must_use]
pub fn is_store_directory(path: &Path) -> bool {
    let format = path.join(FORMAT_FILE);
    let is_ours = |text: Vec<u8>| text.starts_with(FORMAT_WORDS.as_bytes());
    (format.is_file() && std::fs::read(&format).is_ok_and(is_ours))
        || (path.join(HIGH_WATER_FILE).is_file() && path.join(TABLES_FOLDER).is_dir())
}

/// Returns whether the replica in `path` is marked as diverged. A replica of a shared store has
/// diverged if it has commits that the central database has lost.
///
/// No file is modified.
#[must_use]
pub fn is_diverged_copy(path: &Path) -> bool {
    path.join(DIVERGED_FILE).exists()
}

/// The kinds of marker file in the store's directory. Each is an empty file whose presence at
/// startup shows that the store was interrupted.
#[derive(Clone, Copy)]
pub(crate) enum Marker {
    /// Exists from startup until a clean shutdown, so finding it at startup indicates a crash.
    Running,
    /// Exists while the store's indexes, or this host's copy of a shared store, are being rebuilt.
    /// If the file is found at startup, the rebuild starts again.
    Rebuilding,
}

impl Marker {
    fn name(self) -> &'static str {
        match self {
            Self::Running => RUNNING_FILE,
            Self::Rebuilding => REBUILDING_FILE,
        }
    }
}

/// A data directory that this process has locked.
pub(crate) struct DataDir {
    path: PathBuf,
    pub(crate) disk: Arc<dyn Disk>,
    /// Whether the directory is on a real file system rather than simulated. Only a real directory
    /// has a path, a lock and an emergency reserve of disk space.
    is_real: bool,
    pub(crate) archive: Archive,
    /// Whether the `format` file existed when the directory was locked.
    pub(crate) has_format: bool,
    /// The directory stays locked until this is dropped.
    lock: Mutex<Option<lock::Lock>>,
    ballast_bytes: u64,
    /// Whether the ballast file (the emergency disk reserve) has yet to be created, because the
    /// disk was too full at the last attempt.
    is_ballast_postponed: AtomicBool,
    /// Whether the file [`DAMAGE_FILE`] exists.
    has_damage_mark: AtomicBool,
    reserve_bytes: u64,
    free_bytes: Option<Arc<AtomicU64>>,
}

impl DataDir {
    /// Locks a store's directory, creating it if necessary. Fails if the directory holds other
    /// files or a newer format.
    pub(crate) fn acquire(path: &Path, options: &EmbeddedOptions) -> Result<Self, OpenError> {
        let disk = |error| OpenError::Disk {
            path: path.to_owned(),
            error,
        };
        std::fs::create_dir_all(path).map_err(disk)?;
        check_contents(path)?;
        // Check first, so that not even the lock file of a newer format is touched.
        check_format(path)?;
        let lock = lock::lock(path)?;
        // Check again, because another process may have created the store before we got the lock.
        let has_format = check_format(path)?;
        if !has_format {
            // The directory and its parent may have just been created, so make their entries
            // durable. A folder that we cannot read was not created by us.
            for parent in std::path::absolute(path)
                .map_err(disk)?
                .ancestors()
                .skip(1)
                .take(2)
            {
                if let Err(error) = sync_folder(parent) {
                    tracing::debug!(%error, "could not flush a parent folder of the data \
                        directory to disk; continuing anyway");
                }
            }
        }
        Ok(Self {
            path: path.to_owned(),
            is_real: true,
            archive: Archive::within(path),
            has_format,
            lock: Mutex::new(Some(lock)),
            ballast_bytes: options.ballast_bytes,
            has_damage_mark: AtomicBool::new(path.join(DAMAGE_FILE).exists()),
            ..Self::on(Arc::new(Directory::new(path).map_err(disk)?), options)
        })
    }

    /// Creates a simulated directory that is backed only by `disk`.
    pub(crate) fn on(disk: Arc<dyn Disk>, options: &EmbeddedOptions) -> Self {
        Self {
            path: PathBuf::new(),
            disk,
            is_real: false,
            archive: Archive::default(),
            has_format: false,
            lock: Mutex::default(),
            ballast_bytes: 0,
            is_ballast_postponed: AtomicBool::new(false),
            has_damage_mark: AtomicBool::new(false),
            reserve_bytes: options.reserve_bytes,
            free_bytes: options.free_bytes.clone(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the current format version to the `format` file, atomically.
    pub(crate) fn write_format(&self) -> io::Result<()> {
        let (path, text) = (
            self.path.join(FORMAT_FILE),
            format!("{FORMAT_WORDS}{FORMAT}\n"),
        );
        if unless_missing(std::fs::read(&path))? == text.as_bytes() {
            return Ok(());
        }
        let temporary = self.path.join("format.new");
        let mut file = File::create(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&temporary, &path)?;
        self.disk.sync_directory()
    }

    /// Returns whether the directory, including its lock file, was deleted while in use.
    pub(crate) fn was_deleted(&self) -> bool {
        self.is_real && matches!(self.path.join(LOCK_FILE).try_exists(), Ok(false))
    }

    /// Returns whether a local store's directory, its tables or all of its log files have
    /// disappeared while the store is open.
    pub(crate) fn is_missing(&self) -> bool {
        let lock = self.lock.lock();
        let Some(lock) = lock.as_ref() else {
            return false;
        };
        is_displaced(&lock.file, &self.path.join(LOCK_FILE))
            || self.disk.list().is_ok_and(|names| {
                !names.iter().any(|name| name == TABLES_FOLDER)
                    || !names.iter().any(|name| is_segment(name))
            })
    }

    /// Releases the lock, so that another process can open the directory.
    pub(crate) fn unlock(&self) {
        self.lock.lock().take();
    }

    pub(crate) fn has(&self, marker: Marker) -> io::Result<bool> {
        Ok(self.disk.list()?.iter().any(|name| name == marker.name()))
    }

    pub(crate) fn set(&self, marker: Marker) -> io::Result<()> {
        self.disk.open(marker.name())?.sync()?;
        self.disk.sync_directory()
    }

    pub(crate) fn clear(&self, marker: Marker) -> io::Result<()> {
        unless_missing(self.disk.remove(marker.name()))?;
        self.disk.sync_directory()
    }

    /// Returns whether this replica is marked as diverged. A replica of a shared store has diverged
    /// if it has commits that the central database has lost.
    pub(crate) fn has_diverged(&self) -> bool {
        self.is_real && is_diverged_copy(&self.path)
    }

    /// Sets or clears the on-disk mark that [`Self::has_diverged`] reads. A replica of a shared
    /// store has diverged if it has commits that the central database has lost.
    pub(crate) fn set_diverged(&self, has_diverged: bool) {
        // A failure is only logged. Even without the marker, the `high-water` file keeps the host
        // from using a diverged replica.
        if !self.is_real || has_diverged == self.has_diverged() {
            return;
        }
        let changed = match has_diverged {
            true => self.disk.open(DIVERGED_FILE).and_then(|file| file.sync()),
            false => self.disk.remove(DIVERGED_FILE),
        };
        if let Err(error) = changed.and_then(|()| self.disk.sync_directory()) {
            tracing::warn!(%error, "could not update the marker file \"{DIVERGED_FILE}\", which \
                records that this host's copy of the store no longer matches the database. Check \
                this host's disk");
        }
    }
}
