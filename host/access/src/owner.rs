//! Finds the user that owns a data directory, so that files created there stay readable for the
//! host.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

const ROOT: u32 = 0;

/// The user that the host of a data directory runs as.
#[derive(Clone, Copy, Debug)]
pub struct Owner {
    /// The numeric user id.
    pub user: u32,
    group: u32,
    /// Whether a host has run in the directory. If not, `user` is the owner of the directory
    /// itself.
    pub has_served: bool,
}

impl Owner {
    /// Returns the owner of the audit log's directory, which every host creates itself. The data
    /// directory is only a fallback, because it may be a volume that root owns and the host can
    /// write.
    ///
    /// # Errors
    /// Fails if the directory's metadata cannot be read.
    pub fn of(data: &Path) -> io::Result<Self> {
        let made_by_host = fs::metadata(data.join(crate::audit::DIRECTORY));
        let has_served = made_by_host.is_ok();
        let found = made_by_host.or_else(|_| fs::metadata(data))?;
        Ok(Self {
            user: found.uid(),
            group: found.gid(),
            has_served,
        })
    }

    /// Returns whether the host could not read a private file that user `writer` creates. An
    /// ordinary user who writes to a directory that no host has used is assumed to be the future
    /// host's user.
    #[must_use]
    pub fn is_shut_out_by(&self, writer: u32) -> bool {
        self.user != writer && self.user != ROOT && (self.has_served || writer == ROOT)
    }

    /// Changes the owner of a new file to the host's user, if the host could not read it otherwise.
    pub fn adopt(&self, file: &File) -> io::Result<()> {
        if self.is_shut_out_by(file.metadata()?.uid()) {
            fchown(file, Some(self.user), Some(self.group))?;
        }
        Ok(())
    }
}
