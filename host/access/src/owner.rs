//! Finds the user that owns a data directory, so that files created there stay readable for the
//! host.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

const ROOT: u32 = 0;

/// The operating system user that runs the host for a data directory.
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
    /// Determines the host's user from the owner of the audit log's directory, which every host
    /// creates itself. The data directory's owner is only a fallback, because that directory may be
    /// a volume owned by root.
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

    /// Returns whether a private file created by user `writer` would be unreadable to the host. If
    /// no host has used the directory yet, a non-root `writer` is assumed to be the user that will
    /// run the host.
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
