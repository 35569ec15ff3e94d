//! The lock that keeps a restore out of a data directory while a host uses it.
//!
//! The store's own lock moves with the store, and the directory itself is locked by whoever writes
//! tokens, so this is a file of its own. Hosts share the lock; a restore needs it alone.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use oncue_core::code::Code;
use oncue_store::lock_file;
use oncue_terminal::exit::{Exit, Failure};

const FILE: &str = "host.lock";

/// Holds the lock until it is dropped.
pub struct HostLock {
    _file: Option<File>,
}

impl HostLock {
    /// Marks the data directory as in use by a host.
    ///
    /// # Errors
    /// A restore is writing to it.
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
                tracing::warn!(%error, "\"{path}\" is not locked; a restore will miss this host");
                Ok(Self { _file: None })
            }
        }
    }

    /// Checks that no host uses the data directory.
    ///
    /// # Errors
    /// A host does, or that cannot be found out.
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
            // No host has run here, and the staging folder keeps a first one away.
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
