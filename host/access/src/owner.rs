//! The user whom a data directory belongs to: files made there must be readable for that user.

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
    /// Whether a host has run on the directory. If none has, the user is the directory's own.
    pub has_served: bool,
}

impl Owner {
    /// Goes by the audit log's folder, which every host makes itself: the data directory may be a
    /// volume that belongs to root and is only writable for the host.
    ///
    /// # Errors
    /// The directory cannot be looked at.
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

    /// Whether private files made by `writer` would be closed to the host. An ordinary user who may
    /// write to a directory that no host has used is taken to be its future host.
    #[must_use]
    pub fn is_shut_out_by(&self, writer: u32) -> bool {
        self.user != writer && self.user != ROOT && (self.has_served || writer == ROOT)
    }

    /// Gives a file that was just made to this user, if the host could not read it otherwise.
    pub fn adopt(&self, file: &File) -> io::Result<()> {
        if self.is_shut_out_by(file.metadata()?.uid()) {
            fchown(file, Some(self.user), Some(self.group))?;
        }
        Ok(())
    }
}
