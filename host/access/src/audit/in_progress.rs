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

use oncue_core::code::Code;
use serde::Deserialize;

use super::{Audit, Entry, new_entry};

/// The subdirectory of the audit directory that holds one marker file for each change in progress.
const DIRECTORY: &str = "in-progress";

/// A counter that supplies the file name for the next marker of a change in progress.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// Marks a change as in progress. Drop it after the change's audit entry has been written.
#[derive(Debug)]
pub struct InProgress(Box<Path>);

impl Drop for InProgress {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// The fields of an audit entry that are known before its change starts.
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
    /// Marks the change that `entry` describes as in progress. A failed write does not fail the
    /// change, because a full disk must not stop an operator from clearing a queue.
    pub fn begin(&self, entry: &Entry) -> InProgress {
        let directory = self.0.directory.join(DIRECTORY);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = directory.join(format!("{number:020}"));
        // The write reports a missing directory, and a missing parent must not be created.
        let _ = fs::create_dir(&directory);
        if let Err(error) = write(&path, entry) {
            tracing::debug!(
                "cannot record the start of a change for the audit log ({error}); if the host is \
                 killed during the change, the audit log will not record it"
            );
        }
        InProgress(path.into_boxed_path())
    }

    /// Writes an entry with the result `commit-unknown` for each change that was in progress when
    /// the previous process ended.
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
            }
            let _ = fs::remove_file(&path);
        }
    }
}

fn write(path: &Path, entry: &Entry) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(&serde_json::to_vec(entry)?)
}
