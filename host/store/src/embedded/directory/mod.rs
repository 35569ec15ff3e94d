//! The data directory as a place: its lock, its small files, and the room on its disk.
//!
//! | file | meaning |
//! |---|---|
//! | `format` | what kind of directory this is, as text |
//! | `lock` | locked while a process has the store; holds its id |
//! | `running`, `rebuilding` | see [`Marker`] |
//! | `*.wal`, `high-water` | the log |
//! | `tables/` | what the log was folded into; `tables.new/` while they are made |
//! | `ballast` | given up when the disk is full |
//! | `engine/` | formats 1 and 2, until they are taken over |
//! | `damaged-N/` | files as they were before a loss was accepted, and a report |

pub(super) mod archive;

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

/// The newest format that this version reads and the one it writes.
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

/// What an opening reads beside the rows.
pub(crate) const SMALL_FILES: [&str; 4] =
    [FORMAT_FILE, HIGH_WATER_FILE, RUNNING_FILE, REBUILDING_FILE];

/// An empty file that says something by being there.
#[derive(Clone, Copy)]
pub(crate) enum Marker {
    /// From an opening until a clean end.
    Running,
    /// While indexes or a copy are made anew; an opening that finds it begins that again.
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
    /// False when `disk` is all there is: no path, no lock, no ballast.
    is_real: bool,
    pub(crate) archive: Archive,
    /// It had a format file when it was entered.
    pub(crate) has_format: bool,
    /// Held for its lock, until the end.
    lock: Mutex<Option<File>>,
    ballast_bytes: u64,
    /// There was no room for the ballast when it was to be made.
    is_ballast_postponed: AtomicBool,
    reserve_bytes: u64,
    free_bytes: Option<Arc<AtomicU64>>,
}

impl DataDir {
    /// Locks a directory that is a store or may become one. Makes it when it does not exist.
    pub(crate) fn acquire(path: &Path, options: &EmbeddedOptions) -> Result<Self, OpenError> {
        let disk = |error| OpenError::Disk {
            path: path.to_owned(),
            error,
        };
        std::fs::create_dir_all(path).map_err(disk)?;
        check_contents(path)?;
        // Of another version not even the lock is touched.
        check_format(path)?;
        let lock = lock(path)?;
        // Asked again: only now nobody else can make it one.
        let has_format = check_format(path)?;
        if !has_format {
            // Its own name and its parent's may be as new. One that we may not read is not.
            for parent in std::path::absolute(path)
                .map_err(disk)?
                .ancestors()
                .skip(1)
                .take(2)
            {
                if let Err(error) = sync_folder(parent) {
                    tracing::debug!(%error, "a folder above the store cannot be synced");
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

    /// A directory that is nothing but `disk`.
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

    /// Has the directory say that it is of this format.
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

    /// Whether it was deleted under this process, lock and all.
    pub(crate) fn was_deleted(&self) -> bool {
        self.is_real && matches!(self.path.join(LOCK_FILE).try_exists(), Ok(false))
    }

    /// Returns whether a store with a log of its own has lost its directory, its tables or all of
    /// its log files while this process has it open.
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

    /// Another process may have the directory.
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

    /// Bytes free for an ordinary user.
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

    /// True when puts must be refused.
    pub(crate) fn is_full(&self, free: u64) -> bool {
        free < self.reserve_bytes
    }

    /// True when there is room for puts, and for the ballast besides.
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

    /// Sets space aside, when there is enough.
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
            tracing::warn!(%error, "no space can be set aside for a full disk");
            self.drop_ballast();
        }
    }

    /// Tries again only if room was lacking: a file system that cannot do it is warned of once.
    pub(crate) fn make_postponed_ballast(&self) {
        if self.is_ballast_postponed.swap(false, Ordering::Relaxed) {
            self.make_ballast();
        }
    }

    /// Gives up what was set aside.
    pub(crate) fn drop_ballast(&self) {
        if !self.is_real {
            return;
        }
        match std::fs::remove_file(self.ballast()) {
            Ok(()) => tracing::warn!(
                "the disk is full; the ballast file was given up so that gets can go on"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::error!(%error, "the ballast file cannot be removed"),
        }
    }
}

/// Why the directory does not open.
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

    /// Damage that accepting a loss repairs.
    pub(crate) fn damaged(&self, what: String) -> OpenError {
        OpenError::Damaged {
            path: self.path.clone(),
            what,
        }
    }

    /// What is broken. A stray file is an error, as only a person knows what to do with it.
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

    /// A copy may be deleted at any time, so a store of its own must not be taken for one.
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

/// Refuses a directory in which something else stands.
fn check_contents(path: &Path) -> Result<(), OpenError> {
    let known = [
        FORMAT_FILE,
        "format.new",
        LOCK_FILE,
        RUNNING_FILE,
        REBUILDING_FILE,
        HIGH_WATER_FILE,
        BALLAST_FILE,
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

/// Whether it is a data directory, when it is one that this version can read.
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
