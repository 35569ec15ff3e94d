//! The lock that keeps a second process from opening the store.

use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::LOCK_FILE;
use crate::embedded::options::OpenError;
use crate::lock_file;

/// The locks on a store's lock file and on its directory. Both are released on drop.
pub(super) struct Lock {
    pub(super) file: File,
    _directory: Option<File>,
}

/// Locks the directory, and records the id of this process in the lock file.
pub(super) fn lock(path: &Path) -> Result<Lock, OpenError> {
    // The directory comes first, so that a refused process does not recreate a deleted lock file.
    let directory = lock_file::lock_directory(path).map_err(|_| in_use(path))?;
    let name = path.join(LOCK_FILE);
    let disk = |error| OpenError::Disk {
        path: name.clone(),
        error,
    };
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&name)
        .map_err(disk)?;
    match lock_file::lock(&file) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(in_use(path)),
        Err(TryLockError::Error(error)) => return Err(disk(error)),
    }
    file.set_len(0)
        .and_then(|()| file.write_all_at(format!("{}\n", std::process::id()).as_bytes(), 0))
        .map_err(disk)?;
    Ok(Lock {
        file,
        _directory: directory,
    })
}

/// Returns the error for a locked store, with the process id from the lock file if it has one.
fn in_use(path: &Path) -> OpenError {
    let recorded = std::fs::read_to_string(path.join(LOCK_FILE)).unwrap_or_default();
    let process = match recorded.trim() {
        "" => "of unknown id",
        id => id,
    };
    OpenError::InUse {
        path: path.to_owned(),
        process: process.to_owned(),
    }
}
