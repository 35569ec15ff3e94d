//! The free disk space of a store's directory, and the ballast file that reserves some of it.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use super::{BALLAST_FILE, DataDir};

impl DataDir {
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

    /// Returns whether the disk is too full to accept puts, given that `free` bytes are free. The
    /// configured minimum is `reserve_bytes`.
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

    /// Creates the ballast file, if there is room for it. The file only reserves disk space.
    /// Deleting it when the disk is full lets consumers keep removing messages.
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
            tracing::warn!(%error, "could not reserve emergency disk space (the ballast file). If \
                the disk fills up, both puts and gets may fail");
            self.drop_ballast();
        }
    }

    /// Retries creating the ballast file (the emergency disk reserve), if the last attempt failed
    /// for lack of space.
    pub(crate) fn make_postponed_ballast(&self) {
        // Other failures are not retried. On an unsupported file system, every retry would log
        // another warning.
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
                "the store has run out of space or reached a limit (store-reserve is {reserve} \
                 bytes). The host deleted the file that reserves emergency disk space \
                 (store-ballast), so that consumers can keep getting messages. Check the free disk \
                 space, the disk quota, and the limits on file size and open files",
                reserve = self.reserve_bytes
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::error!(%error, "gets may fail while the disk is full. The host could not \
                    release its emergency disk space (the ballast file). Free some disk space")
            }
        }
    }
}
