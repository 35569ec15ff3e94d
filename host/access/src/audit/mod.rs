//! The audit log records who changed what, and who was denied access. Each entry is one line of
//! JSON. The files are rotated by size, so the log is bounded. See [`retention`] for which entries
//! are dropped.
//!
//! The log contains names, but never message bodies, tokens or secrets. Puts and gets are not
//! logged, because each message records who put it. An entry is written before the response,
//! unless the disk is slow (see [`writer`]). The response to a change also waits for
//! [`Audit::sync`], so its entry survives a power failure. Other entries are synced by the next
//! call to [`Audit::maintain`].

mod backward;
mod bounded_waits;
mod checkpoint;
mod in_progress;
mod inventory;
mod read;
mod retention;
mod writer;

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub use oncue_api_types::AuditEntry as Entry;
use oncue_manager::{Clock as _, SystemClock};

pub use in_progress::InProgress;
use inventory::Inventory;
pub use read::{AuditEntries, AuditFilter, AuditQuery, Cursor, MAX_ENTRIES, read};
use writer::Writer;

/// The name of the audit log's directory within the data directory.
pub const DIRECTORY: &str = "audit";

/// The name of the current audit file. Rotated files get a numeric suffix; the oldest file has the
/// highest number.
pub const FILE: &str = "audit.jsonl";

/// The size in bytes at which the audit file is rotated.
const FILE_BYTES: u64 = 10 << 20;

/// The number of audit files that are kept.
const FILES: usize = 10;

/// The maximum length of an object name or path in an audit entry, in characters.
pub const MAX_OBJECT: usize = 300;

/// How long a request waits for its audit entry to be synced.
pub const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// The `result` of an audit entry for an operation that succeeded.
pub const DONE: &str = "done";

/// Creates an audit entry, stamped with the current time.
pub fn new_entry(action: &str, object: &str, result: &str) -> Entry {
    Entry {
        time: SystemClock.now().0,
        action: action.to_owned(),
        object: object.chars().take(MAX_OBJECT).collect(),
        result: result.to_owned(),
        ..Entry::default()
    }
}

fn line_of(entry: &Entry) -> Vec<u8> {
    let mut line = serde_json::to_vec(entry).expect("texts and numbers can be written");
    line.push(b'\n');
    line
}

fn host_entry(action: &str, object: &str) -> Entry {
    new_entry(action, object, DONE).by(Some(crate::identity::HOST), None)
}

/// The audit log of a host. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Audit(Arc<AuditInner>);

#[derive(Debug)]
struct AuditInner {
    directory: PathBuf,
    file_bytes: u64,
    open: Mutex<Open>,
    /// The list of rotated audit files that should exist. Lock it only while holding the `open`
    /// lock, which prevents a concurrent log rotation.
    inventory: Mutex<Inventory>,
    /// Ensures that only one caller at a time syncs the audit file to disk. All callers that are
    /// waiting for the lock share the next sync.
    syncing: Mutex<()>,
    /// The time at which the running sync began, if there is one.
    sync_began: Mutex<Option<Instant>>,
    /// Lets one request at a time occupy a thread with a sync.
    request_sync: Arc<tokio::sync::Mutex<()>>,
    /// Does the same for reads.
    request_read: Arc<tokio::sync::Mutex<()>>,
    writer: Writer,
    /// The number of entries that were dropped because too many were waiting for the disk, and that
    /// [`Open::missed`] does not include yet.
    dropped: AtomicU64,
}

#[derive(Debug)]
struct Open {
    file: File,
    length: u64,
    /// The number of entries that could not be written and have not been reported in the log yet.
    missed: u64,
    /// The error of the last write or rotation, if it failed.
    fault: Option<io::Error>,
    /// Whether an entry was written since the last sync began.
    has_unsynced_entries: bool,
    /// Whether the file's directory entry may not be on disk yet.
    has_unsynced_name: bool,
}

impl Open {
    /// Returns whether the file was certainly deleted, moved or replaced since it was opened.
    fn is_displaced(&self, path: &Path) -> bool {
        match (self.file.metadata(), std::fs::metadata(path)) {
            (Ok(own), Ok(named)) => (own.dev(), own.ino()) != (named.dev(), named.ino()),
            (_, Err(error)) => matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ),
            (Err(_), Ok(_)) => false,
        }
    }

    /// Logs a warning and corrects the length if another program has truncated the file.
    fn check_truncation(&mut self, path: &Path) {
        let length = self.file.metadata().map_or(self.length, |meta| meta.len());
        if length < self.length {
            tracing::warn!(
                "audit file \"{path}\" was truncated from {before} to {length} bytes while in use, \
                 so entries are missing from it; the host rotates this file itself, so exclude it \
                 from tools such as logrotate",
                path = path.display(),
                before = self.length
            );
            self.length = length;
        }
    }

    /// Terminates a partial last line, which would otherwise make the next entry unreadable too.
    /// A failed write, a power failure or another program can leave such a line.
    fn end_partial_line(&mut self) -> io::Result<()> {
        self.length = self.file.metadata()?.len();
        let mut last = *b"\n";
        if let Some(offset) = self.length.checked_sub(1) {
            self.file.read_exact_at(&mut last, offset)?;
        }
        if last[0] != b'\n' {
            self.file.write_all(b"\n")?;
            self.length += 1;
        }
        Ok(())
    }
}

impl Audit {
    /// Opens the audit log in the data directory `data`, creating the log if necessary. The caller
    /// must hold the data directory's lock.
    ///
    /// If a crash interrupted any audited operations, each is now logged with an unknown outcome.
    ///
    /// # Errors
    /// Fails if the directory or the file cannot be created.
    pub fn open(data: &Path) -> io::Result<Self> {
        let audit = Self::with(data.join(DIRECTORY), FILE_BYTES)?;
        let [oldest, newer] = oldest_two(audit.directory());
        if let Err(error) = retention::finish(&oldest, &newer) {
            tracing::error!("an interrupted merge of audit files cannot be completed: {error}");
        }
        audit.note_lost();
        audit.note_lost_files();
        audit.note_interrupted();
        Ok(audit)
    }

    fn with(directory: PathBuf, file_bytes: u64) -> io::Result<Self> {
        std::fs::create_dir_all(&directory)?;
        let open = open(&directory.join(FILE))?;
        Ok(Self(Arc::new(AuditInner {
            inventory: Mutex::new(Inventory::load(&directory)),
            directory,
            file_bytes,
            open: Mutex::new(open),
            syncing: Mutex::new(()),
            sync_began: Mutex::new(None),
            request_sync: Arc::default(),
            request_read: Arc::default(),
            writer: Writer::start()?,
            dropped: AtomicU64::new(0),
        })))
    }

    /// Checks whether entries that were already on disk have disappeared from the end of the audit
    /// log. If so, logs an error and writes an `entries-lost` audit entry.
    fn note_lost(&self) {
        if checkpoint::is_lost(self.directory()) {
            tracing::error!(
                "audit file \"{path}\" was truncated, edited or removed after the host last wrote \
                 to it, so entries are missing; the host rotates this file itself, so exclude it \
                 from tools such as logrotate",
                path = path_of(self.directory(), 0).display()
            );
            self.note_host("entries-lost", FILE);
        }
    }

    /// Writes an `entries-lost` audit entry for each rotated audit file that has disappeared or
    /// changed.
    fn note_lost_files(&self) {
        let open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        let lost = self.inventory().take_lost();
        drop(open);
        for name in lost {
            self.note_host("entries-lost", &name);
        }
    }

    fn inventory(&self) -> MutexGuard<'_, Inventory> {
        let inventory = &self.0.inventory;
        inventory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an action that the host took by itself.
    pub fn note_host(&self, action: &str, object: &str) {
        self.note(&host_entry(action, object));
    }

    /// Writes an audit entry. A failed write does not fail the audited operation. The first failure
    /// is logged, and the audit log records the number of missed entries when it works again.
    pub fn note(&self, entry: &Entry) {
        let (audit, line) = (self.clone(), line_of(entry));
        if !self.0.writer.run(line.len(), move || audit.append(&line)) {
            self.0.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn append(&self, line: &[u8]) {
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        let missed = self.write_missed(&mut open);
        let written = self.write(&mut open, line);
        open.missed = missed + u64::from(written.is_err());
        let Err(error) = written else {
            return;
        };
        let reason = error.to_string();
        open.fault = Some(error);
        drop(open);
        if missed == 0 {
            let directory = self.0.directory.display();
            tracing::error!("the audit log in \"{directory}\" cannot be written: {reason}");
        }
    }

    /// Writes an `entries-missed` audit entry with the number of earlier entries that could not be
    /// written, if there are any. Returns that number if this write fails too, and otherwise 0.
    fn write_missed(&self, open: &mut Open) -> u64 {
        let missed = open.missed + self.0.dropped.swap(0, Ordering::Relaxed);
        if missed > 0 {
            let gap = host_entry("entries-missed", &missed.to_string());
            let written = self.write(open, &line_of(&gap));
            open.missed = if written.is_ok() { 0 } else { missed };
            if let Err(error) = written {
                open.fault = Some(error);
            }
        }
        open.missed
    }

    /// Returns whether [`Self::maintain`] may have anything to do or to report. Does not block.
    pub fn needs_maintenance(&self) -> bool {
        let Ok(open) = self.0.open.try_lock() else {
            return true;
        };
        open.has_unsynced_entries
            || open.fault.is_some()
            || self.0.dropped.load(Ordering::Relaxed) > 0
    }

    /// Performs the audit log's periodic maintenance. Adds entries that report earlier write
    /// failures and missing audit files, and then syncs the log to disk.
    ///
    /// Returns an alarm message if the log cannot be written, rotated or synced.
    pub fn maintain(&self) -> Option<String> {
        self.note_lost_files();
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        let what = match self.write_missed(&mut open) {
            0 => "rotated",
            _ => "written",
        };
        let fault = open.fault.as_ref().map(|error| format!("{what}: {error}"));
        drop(open);
        let synced = self.sync();
        let fault = fault.or_else(|| synced.err().map(|error| format!("synced: {error}")))?;
        let directory = self.0.directory.display();
        Some(format!(
            "the audit log in \"{directory}\" cannot be {fault}"
        ))
    }

    fn write(&self, open: &mut Open, line: &[u8]) -> io::Result<()> {
        let path = path_of(&self.0.directory, 0);
        if open.is_displaced(&path) {
            *open = reopen(&self.0.directory, &path)?;
        }
        open.check_truncation(&path);
        open.fault = None;
        let length = line.len() as u64;
        if open.length > 0 && open.length + length > self.0.file_bytes {
            // Later syncs reach only the new file.
            if let Err(error) = open.file.sync_data() {
                tracing::error!("the audit file cannot be synced before its rotation: {error}");
            }
            let rotation = || rotate(&self.0.directory, self.0.file_bytes);
            let outcome = self.inventory().during(rotation);
            match outcome {
                Ok(rotated) => *open = rotated,
                // The file may grow to twice its size, which gives an operator time to act.
                Err(error) if open.length + length <= 2 * self.0.file_bytes => {
                    open.fault = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        open.end_partial_line()?;
        open.file.write_all(line)?;
        open.has_unsynced_entries = true;
        open.length += length;
        Ok(())
    }

    /// Blocks until the entries written so far are on disk. Concurrent callers share a sync, and
    /// new entries can be written meanwhile.
    ///
    /// # Errors
    /// Fails if the file or its directory cannot be synced.
    pub fn sync(&self) -> io::Result<()> {
        self.0.writer.flush(Duration::MAX);
        let syncing = &self.0.syncing;
        let _syncing = syncing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        if !open.has_unsynced_entries {
            return Ok(());
        }
        let (file, length) = (open.file.try_clone()?, open.length);
        open.has_unsynced_entries = false;
        let is_new = std::mem::take(&mut open.has_unsynced_name);
        drop(open);
        *self.sync_began() = Some(Instant::now());
        let synced = file.sync_data().and_then(|()| match is_new {
            true => sync_directories(&self.0.directory),
            false => Ok(()),
        });
        if synced.is_err() {
            let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
            open.has_unsynced_entries = true;
            open.has_unsynced_name |= is_new;
        } else if let Err(error) = checkpoint::record(&self.0.directory, &file, length) {
            tracing::debug!("the audit log's checkpoint cannot be updated: {error}");
        }
        *self.sync_began() = None;
        synced
    }

    fn sync_began(&self) -> MutexGuard<'_, Option<Instant>> {
        (self.0.sync_began.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an alarm message if a write or a sync has been waiting for longer than
    /// [`SYNC_TIMEOUT`]. Further calls of [`Self::sync`] would then block too.
    pub fn hang(&self) -> Option<String> {
        let what = if self.0.writer.busy_for() >= SYNC_TIMEOUT {
            "written"
        } else {
            self.sync_began()
                .filter(|it| it.elapsed() >= SYNC_TIMEOUT)?;
            "synced"
        };
        let directory = self.0.directory.display();
        Some(format!(
            "the audit log in \"{directory}\" cannot be {what}: the disk hangs or is too slow"
        ))
    }

    /// Returns the directory that contains the audit files.
    pub fn directory(&self) -> &Path {
        &self.0.directory
    }
}

/// Syncs the audit directory and its parent, because the directory may be new as well.
fn sync_directories(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()?;
    File::open(directory.join(".."))?.sync_all()
}

fn open(path: &Path) -> io::Result<Open> {
    let mut options = File::options();
    options.read(true).append(true).create(true).mode(0o600);
    let file = options.open(path)?;
    let length = file.metadata()?.len();
    Ok(Open {
        file,
        length,
        missed: 0,
        fault: None,
        has_unsynced_entries: false,
        has_unsynced_name: true,
    })
}

/// Reopens the audit file at `path` after it was deleted, moved or replaced while in use.
///
/// If the host kept writing to the old file handle, readers would never see the new entries.
fn reopen(directory: &Path, path: &Path) -> io::Result<Open> {
    // A missing data directory is not created, because the next start would take it for a new one.
    match std::fs::create_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let opened = open(path)?;
    let path = path.display();
    tracing::warn!(
        "audit file \"{path}\" was deleted, moved or replaced while in use; the host has reopened \
         that path and writes new entries there"
    );
    Ok(opened)
}

/// Returns the path of an audit file. Number 0 is the current file.
fn path_of(directory: &Path, number: usize) -> PathBuf {
    match number {
        0 => directory.join(FILE),
        number => directory.join(format!("{FILE}.{number}")),
    }
}

/// Returns the paths of the oldest and the second-oldest file of a full audit log.
fn oldest_two(directory: &Path) -> [PathBuf; 2] {
    [FILES - 1, FILES - 2].map(|number| path_of(directory, number))
}

/// Rotates the audit files and opens a new current file.
///
/// If the maximum number of files already exists, the two oldest are first merged into one file of
/// at most `file_bytes` bytes.
fn rotate(directory: &Path, file_bytes: u64) -> io::Result<Open> {
    let current = path_of(directory, 0);
    // An earlier rotation renamed the files but could not create the new one, for example for lack
    // of file descriptors. Renaming them again would drop one more file for every entry.
    if !current.try_exists()? {
        return open(&current);
    }
    let [oldest, newer] = oldest_two(directory);
    // No file may move while an earlier merge is unfinished.
    retention::finish(&oldest, &newer)?;
    // Only the files before the first unused number move. Otherwise a rotation that keeps failing,
    // for example on an append-only current file, would drop one old file at every attempt.
    let unused = (1..FILES).find(|number| !path_of(directory, *number).exists());
    if unused.is_none()
        && let Err(error) = retention::merge(&oldest, &newer, file_bytes)
    {
        // On a full disk, dropping the file is what makes room for new entries.
        let oldest = oldest.display();
        tracing::error!(
            "old audit file \"{oldest}\" cannot be merged into the next audit file during \
             rotation, so all entries of the old file are dropped: {error}"
        );
    }
    retention::finish(&oldest, &newer)?;
    for number in (0..unused.unwrap_or(FILES - 1)).rev() {
        let moved = std::fs::rename(path_of(directory, number), path_of(directory, number + 1));
        match moved {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    open(&current)
}

#[cfg(test)]
mod hang_tests;
#[cfg(test)]
mod tests;
