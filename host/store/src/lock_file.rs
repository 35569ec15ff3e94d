//! Exclusive file locks between processes.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

/// The number of times to retry a lock that another process holds.
const RETRIES: u32 = 40;

/// The pause between two attempts to take a lock.
const PAUSE: Duration = Duration::from_millis(5);

/// Locks a file exclusively until it is closed, retrying for 200 ms.
///
/// The retries are needed because a child process briefly inherits all open files of its parent. A
/// lock that the parent has released stays held until the child calls `exec`.
///
/// # Errors
/// Returns [`TryLockError::WouldBlock`] if another process holds the lock, or the system's error.
#[expect(
    clippy::disallowed_methods,
    reason = "it waits for another process, before the store is open"
)]
pub fn lock(file: &File) -> Result<(), TryLockError> {
    for _ in 0..RETRIES {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => sleep(PAUSE),
            done => return done,
        }
    }
    file.try_lock()
}

/// Locks a directory like [`lock`], so that deleting its lock file does not admit another process.
/// Returns `None` if the directory cannot be locked, as on some network file systems.
///
/// The caller must take the lock file too, because older versions and other machines may not see
/// this lock.
///
/// # Errors
/// Returns [`TryLockError::WouldBlock`] if another process holds the lock.
pub fn lock_directory(path: &Path) -> Result<Option<File>, TryLockError> {
    let Ok(directory) = File::open(path) else {
        return Ok(None);
    };
    match lock(&directory) {
        Ok(()) => Ok(Some(directory)),
        Err(TryLockError::WouldBlock) => Err(TryLockError::WouldBlock),
        Err(TryLockError::Error(_)) => Ok(None),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "real threads")]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_is_given_up_soon_is_waited_for_and_another_is_not() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let open = || File::open(file.path()).expect("it is there");
        let held = open();
        held.try_lock().expect("it is free");
        let refused = lock(&open());
        assert!(matches!(refused, Err(TryLockError::WouldBlock)));
        std::thread::scope(|scope| {
            let wanted = scope.spawn(|| lock(&open()));
            drop(held);
            wanted
                .join()
                .expect("no panic")
                .expect("it is free at last");
        });
    }
}
