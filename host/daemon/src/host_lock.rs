//! The lock that keeps a restore out of a data directory while a host uses it.
//!
//! It is a separate file because the store's own lock moves with the store, and the directory
//! itself is locked while tokens are written. Hosts take a shared lock and a restore takes an
//! exclusive one. Other offline commands only test the lock.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use oncue_core::code::Code;
use oncue_store::lock_file;
use oncue_terminal::exit::{Exit, Failure};

pub(crate) const FILE: &str = "host.lock";

/// A lock that prevents a host and a restore from using a data directory at the same time. It is
/// released on drop.
pub struct HostLock {
    _file: Option<File>,
}

impl HostLock {
    /// Marks the data directory as in use by a host.
    ///
    /// # Errors
    /// Fails if a restore is writing to the directory.
    pub(super) fn for_host(data: &Path) -> Result<Self, Failure> {
        let path = data.join(FILE);
        let opened = File::open(&path).or_else(|_| File::create(&path));
        let locked = opened
            .map_err(TryLockError::Error)
            .and_then(|file| file.try_lock_shared().map(|()| file));
        match locked {
            Ok(file) => Ok(Self { _file: Some(file) }),
            Err(TryLockError::WouldBlock) => {
                let data = data.display();
                let message = format!("a restore into \"{data}\" has not finished; wait for it");
                Err(Failure::coded(Code::RestoreUnfinished, message))
            }
            // A host must be able to start on a disk without free inodes.
            Err(TryLockError::Error(error)) => {
                let path = path.display();
                tracing::warn!(%error, "\"{path}\" cannot be locked, so a restore will not \
                                        detect that this host is running");
                Ok(Self { _file: None })
            }
        }
    }

    /// Returns whether a host or a restore is using the data directory, even if the store's own
    /// lock file was deleted. Returns `false` if the lock cannot be tested.
    #[must_use]
    pub fn is_held(data: &Path) -> bool {
        File::open(data.join(FILE))
            .is_ok_and(|file| matches!(lock_file::lock(&file), Err(TryLockError::WouldBlock)))
    }

    /// Locks the data directory for a restore.
    ///
    /// # Errors
    /// Fails if a host is using the directory, or if the lock file cannot be locked.
    pub fn for_restore(data: &Path) -> Result<Self, Failure> {
        let path = data.join(FILE);
        let locked = File::open(&path)
            .map_err(TryLockError::Error)
            .and_then(|file| lock_file::lock(&file).map(|()| file));
        match locked {
            Ok(file) => Ok(Self { _file: Some(file) }),
            Err(TryLockError::WouldBlock) => {
                let data = data.display();
                let message = format!(
                    "a host is running on data directory \"{data}\"; stop it before the restore, \
                     or name another --data-dir"
                );
                Err(Failure::coded(Code::StoreInUse, message))
            }
            // No host has run here, and the restore's staging directory stops one from starting.
            Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::NotFound => {
                Ok(Self { _file: None })
            }
            Err(TryLockError::Error(error)) => {
                let message = format!("\"{}\" cannot be locked: {error}", path.display());
                Err(Failure::new(Exit::Failed, message))
            }
        }
    }
}
