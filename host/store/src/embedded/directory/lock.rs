//! The lock that keeps a second process from opening the store.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::LOCK_FILE;
use crate::embedded::options::OpenError;
use crate::lock_file;

/// Locks the directory until the returned file is closed, and records the id of this process.
pub(super) fn lock(path: &Path) -> Result<File, OpenError> {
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
