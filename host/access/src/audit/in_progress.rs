//! Keeps a small file for each audited change that is in progress.
//!
//! An audit entry is written when its change has ended, and a bulk operation commits in many steps.
//! If the host is killed in between, the next start writes the entry from the file. The files are
//! not synced, so they may not survive a power failure.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oncue_core::code::Code;
use serde::Deserialize;

use super::{Audit, Entry, line_of, new_entry};

/// The subdirectory of the audit directory that holds a marker file for each audited change in
/// progress. After a crash, these files show which changes still need an audit entry.
const DIRECTORY: &str = "in-progress";

/// A counter that gives each marker file a unique name. A marker file records that an audited
/// operation is running.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// A guard for the marker file which records that an audited operation is running. Dropping the
/// guard deletes the file, so write the operation's audit entry first.
#[derive(Debug)]
pub struct InProgress {
    audit: Audit,
    number: u64,
}

impl Drop for InProgress {
    fn drop(&mut self) {
        let path = self.audit.marker_path(self.number);
        self.audit.0.writer.run(0, || drop(fs::remove_file(path)));
    }
}

/// The details of an audited operation that are saved before it starts. If the host crashes during
/// the operation, its audit entry is built from them.
#[derive(Deserialize)]
struct Started {
    identity: Option<String>,
    address: Option<String>,
    action: String,
    #[serde(default)]
    object: String,
    message: Option<String>,
}

impl Audit {
    /// Records in a marker file that the operation in `entry` is starting, so that it can still be
    /// audited after a crash.
    ///
    /// The operation goes ahead even if the file cannot be written, because a full disk must not
    /// stop an operator from clearing a queue.
    pub fn begin(&self, entry: &Entry) -> InProgress {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let (path, line) = (self.marker_path(number), line_of(entry));
        self.0.writer.run(line.len(), move || {
            if let Err(error) = write(&path, &line) {
                tracing::debug!(
                    "cannot record the start of a change for the audit log ({error}). If the host \
                     is killed before the change completes, the change will have no audit entry"
                );
            }
        });
        InProgress {
            audit: self.clone(),
            number,
        }
    }

    fn marker_path(&self, number: u64) -> PathBuf {
        self.0.directory.join(format!("{DIRECTORY}/{number:020}"))
    }

    /// Writes an audit entry for each operation that was still running when the host last stopped.
    /// The entry's result is `commit-unknown`, because the operation may or may not have taken
    /// effect.
    pub(super) fn note_interrupted(&self) {
        let Ok(files) = fs::read_dir(self.0.directory.join(DIRECTORY)) else {
            return;
        };
        let mut paths: Vec<PathBuf> = files.flatten().map(|file| file.path()).collect();
        paths.sort();
        for path in paths {
            let bytes = fs::read(&path).unwrap_or_default();
            if let Ok(started) = serde_json::from_slice::<Started>(&bytes) {
                let result = Code::CommitUnknown.as_str();
                let mut entry = new_entry(&started.action, &started.object, result);
                entry.identity = started.identity;
                entry.address = started.address;
                entry.message = started.message;
                self.note(&entry);
                self.0.writer.flush(Duration::MAX);
            }
            let _ = fs::remove_file(&path);
        }
    }
}

fn write(path: &Path, line: &[u8]) -> io::Result<()> {
    // The write reports a missing directory, and a missing parent must not be created.
    let _ = path.parent().map(fs::create_dir);
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(line)
}
