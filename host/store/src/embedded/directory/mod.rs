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
//! | `ballast` | reserved space, deleted when the disk is full |
//! | `engine/` | the data of formats 1 and 2, until it is upgraded |
//! | `damaged-N/` | the original files and the report of a repair |

pub(super) mod archive;
pub(super) mod witness;

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use self::archive::Archive;
use super::options::{EmbeddedOptions, OpenError};
use crate::disk::{Directory, Disk, is_damage, is_displaced, sync_folder, unless_missing};
use crate::log::{HIGH_WATER_FILE, is_segment};
use crate::tables::files::Flaw;
use crate::{StoreError, lock_file};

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

/// Returns whether the local copy of a shared store in `path` is marked as having commits that the
/// database has lost. No file is modified.
#[must_use]
pub fn is_diverged_copy(path: &Path) -> bool {
    path.join(DIVERGED_FILE).exists()
}

/// An empty file whose presence records a state of the store.
#[derive(Clone, Copy)]
pub(crate) enum Marker {
    /// Exists from startup until a clean shutdown, so finding it at startup indicates a crash.
    Running,
    /// Exists while the indexes or a local copy are being rebuilt. If it is found at startup, the
    /// rebuild starts again.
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
    /// Whether this is a directory in the file system. A simulated directory has no path, lock or
    /// ballast file.
    is_real: bool,
    pub(crate) archive: Archive,
    /// Whether the `format` file existed when the directory was locked.
    pub(crate) has_format: bool,
    /// The open lock file. The directory stays locked until it is closed.
    lock: Mutex<Option<File>>,
    ballast_bytes: u64,
    /// Whether creating the ballast file was postponed for lack of disk space.
    is_ballast_postponed: AtomicBool,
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
        let lock = lock(path)?;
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
        is_displaced(lock, &self.path.join(LOCK_FILE))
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

    /// Returns whether this copy of a shared store is marked as having commits that the database
    /// has lost.
    pub(crate) fn has_diverged(&self) -> bool {
        self.is_real && is_diverged_copy(&self.path)
    }

    /// Sets or removes the marker which records that this copy has commits that the database has
    /// lost; see [`Self::has_diverged`]. A failure is only logged, because the `high-water` file
    /// also keeps the host from using the copy.
    pub(crate) fn set_diverged(&self, has_diverged: bool) {
        if !self.is_real || has_diverged == self.has_diverged() {
            return;
        }
        let changed = match has_diverged {
            true => self.disk.open(DIVERGED_FILE).and_then(|file| file.sync()),
            false => self.disk.remove(DIVERGED_FILE),
        };
        if let Err(error) = changed.and_then(|()| self.disk.sync_directory()) {
            tracing::warn!(%error, "could not update the file \"{DIVERGED_FILE}\"");
        }
    }

    /// Returns the free disk space available to an unprivileged user, in bytes.
    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        if let Some(free) = &self.free_bytes {
            return Ok(free.load(Ordering::Relaxed));
        }
        if !self.is_real {
            return Ok(u64::MAX);
        }
        let found = rustix::fs::statvfs(&self.path)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }

    /// Returns whether `free` bytes are less than the reserve, so that puts must be refused.
    pub(crate) fn is_full(&self, free: u64) -> bool {
        free < self.reserve_bytes
    }

    /// Returns whether `free` bytes of disk space are enough to accept puts again and to recreate
    /// the ballast file (the emergency reserve).
    pub(crate) fn has_room(&self, free: u64) -> bool {
        let ballast = if self.ballast().exists() {
            0
        } else {
            self.ballast_bytes
        };
        free >= self.reserve_bytes.saturating_add(ballast)
    }

    fn ballast(&self) -> PathBuf {
        self.path.join(BALLAST_FILE)
    }

    /// Creates the ballast file, which reserves disk space for draining a full store, if there is
    /// room for it.
    pub(crate) fn make_ballast(&self) {
        if self.ballast_bytes == 0 || self.ballast().exists() {
            return;
        }
        let make = || -> io::Result<()> {
            if !self.has_room(self.free_bytes()?) {
                self.is_ballast_postponed.store(true, Ordering::Relaxed);
                return Ok(());
            }
            let file = File::create(self.ballast())?;
            rustix::fs::fallocate(
                &file,
                rustix::fs::FallocateFlags::empty(),
                0,
                self.ballast_bytes,
            )?;
            Ok(())
        };
        if let Err(error) = make() {
            tracing::warn!(%error, "could not create the ballast file, which reserves disk space; \
                without that reserve, gets may fail too if the disk fills up");
            self.drop_ballast();
        }
    }

    /// Creates the ballast file (the emergency disk reserve) if an earlier attempt failed for lack
    /// of space. Other failures are not retried, so an unsupported file system causes only one
    /// warning.
    pub(crate) fn make_postponed_ballast(&self) {
        if self.is_ballast_postponed.swap(false, Ordering::Relaxed) {
            self.make_ballast();
        }
    }

    /// Deletes the ballast file to free the disk space that it reserves.
    pub(crate) fn drop_ballast(&self) {
        if !self.is_real {
            return;
        }
        match std::fs::remove_file(self.ballast()) {
            Ok(()) => tracing::warn!(
                "the disk is full; released the reserved space (the ballast file) so that \
                 consumers can still get messages; free some disk space"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::error!(%error, "could not delete the ballast file to release its \
                    reserved disk space, so gets may fail while the disk is full; free some disk \
                    space")
            }
        }
    }
}

/// Constructors for the errors of opening this directory.
impl DataDir {
    pub(crate) fn disk_error(&self, error: io::Error) -> OpenError {
        OpenError::Disk {
            path: self.path.clone(),
            error,
        }
    }

    pub(crate) fn beyond_repair(&self, what: String) -> OpenError {
        OpenError::BeyondRepair {
            path: self.path.clone(),
            what,
        }
    }

    pub(crate) fn read_error(&self, error: io::Error) -> OpenError {
        match is_damage(&error) {
            true => self.beyond_repair(error.to_string()),
            false => self.disk_error(error),
        }
    }

    pub(crate) fn store_error(&self, error: StoreError) -> OpenError {
        match error {
            StoreError::Corrupt(what) => self.beyond_repair(what),
            StoreError::Unavailable(why) => self.disk_error(io::Error::other(why)),
            other => self.beyond_repair(other.to_string()),
        }
    }

    /// Creates the error for damage that `oncue repair --accept-loss` can repair.
    pub(crate) fn damaged(&self, what: String) -> OpenError {
        OpenError::Damaged {
            path: self.path.clone(),
            what,
        }
    }

    /// Converts a problem with the store's files into a description for the repair report. A stray
    /// file, which does not belong to the store, produces an error instead, because only an
    /// operator can decide what to do with it.
    pub(crate) fn describe(&self, flaw: Option<Flaw>) -> Result<Option<String>, OpenError> {
        match flaw {
            None => Ok(None),
            Some(Flaw::Stray(path)) => Err(OpenError::Stray { path }),
            Some(Flaw::Broken(file)) => {
                let [file, store] =
                    [&file, &self.path].map(|it| std::path::absolute(it).unwrap_or_default());
                let file = file.strip_prefix(store).unwrap_or(&file).display();
                Ok(Some(format!("\"{file}\" is missing or damaged")))
            }
        }
    }

    /// Fails if the directory holds a standalone store, which has its own log. A host may delete
    /// its copy of a shared store at any time, so mistaking a standalone store for such a copy
    /// would destroy data.
    pub(crate) fn refuse_own_log(&self) -> Result<(), OpenError> {
        let names = self.disk.list().map_err(|error| self.disk_error(error))?;
        match names
            .iter()
            .any(|name| is_segment(name) || name == ENGINE_FOLDER)
        {
            true => Err(OpenError::Foreign {
                path: self.path.clone(),
                found: "the store of a single host".to_owned(),
            }),
            false => Ok(()),
        }
    }

    pub(crate) fn refuse_losses(
        &self,
        losses: &[String],
        are_accepted: bool,
    ) -> Result<(), OpenError> {
        if losses.is_empty() || are_accepted {
            return Ok(());
        }
        Err(OpenError::Lost {
            path: self.path.clone(),
            what: losses.join("; "),
        })
    }
}

/// Fails if the directory is not a store and contains unrelated files.
fn check_contents(path: &Path) -> Result<(), OpenError> {
    let known = [
        FORMAT_FILE,
        "format.new",
        LOCK_FILE,
        RUNNING_FILE,
        REBUILDING_FILE,
        HIGH_WATER_FILE,
        BALLAST_FILE,
        DIVERGED_FILE,
        ENGINE_FOLDER,
        TABLES_FOLDER,
        NEW_TABLES_FOLDER,
        "lost+found",
    ];
    let disk = |error| OpenError::Disk {
        path: path.to_owned(),
        error,
    };
    if path.join(FORMAT_FILE).exists() {
        return Ok(());
    }
    let mut strange = Vec::new();
    for entry in std::fs::read_dir(path).map_err(disk)? {
        let name = entry
            .map_err(disk)?
            .file_name()
            .to_string_lossy()
            .into_owned();
        if !known.contains(&name.as_str())
            && !name.starts_with(archive::PREFIX)
            && !is_segment(&name)
        {
            strange.push(name);
        }
    }
    strange.sort();
    match strange.first() {
        None => Ok(()),
        Some(first) => Err(OpenError::Foreign {
            path: path.to_owned(),
            found: match strange.len() {
                1 => format!("\"{first}\""),
                count => format!("\"{first}\" and {} more", count - 1),
            },
        }),
    }
}

/// Returns whether the directory has a `format` file. Fails if this version cannot read that
/// format.
fn check_format(path: &Path) -> Result<bool, OpenError> {
    let has_rows = || path.join(TABLES_FOLDER).exists() || path.join(ENGINE_FOLDER).exists();
    let text = match std::fs::read(path.join(FORMAT_FILE)) {
        Ok(text) if text.is_empty() && has_rows() => return Ok(false),
        Ok(text) => String::from_utf8_lossy(&text).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => {
            return Err(OpenError::Disk {
                path: path.join(FORMAT_FILE),
                error,
            });
        }
    };
    let found = text.strip_prefix(FORMAT_WORDS).unwrap_or(&text).trim();
    match found.parse::<u32>() {
        Ok(version) if (1..=FORMAT).contains(&version) => Ok(true),
        Ok(0) | Err(_) if has_rows() => Err(OpenError::FormatFile {
            path: path.join(FORMAT_FILE),
        }),
        _ => {
            let found = found.chars().take(40).collect();
            Err(OpenError::Version {
                path: path.to_owned(),
                found,
                known: FORMAT,
            })
        }
    }
}

fn lock(path: &Path) -> Result<File, OpenError> {
    let name = path.join(LOCK_FILE);
    let disk = |error| OpenError::Disk {
        path: name.clone(),
        error,
    };
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&name)
        .map_err(disk)?;
    match lock_file::lock(&file) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut process = String::new();
            let known = file.read_to_string(&mut process).is_ok() && !process.trim().is_empty();
            let process = if known {
                process.trim().to_owned()
            } else {
                "of unknown id".to_owned()
            };
            return Err(OpenError::InUse {
                path: path.to_owned(),
                process,
            });
        }
        Err(TryLockError::Error(error)) => return Err(disk(error)),
    }
    file.set_len(0)
        .and_then(|()| file.write_all_at(format!("{}\n", std::process::id()).as_bytes(), 0))
        .map_err(disk)?;
    Ok(file)
}
