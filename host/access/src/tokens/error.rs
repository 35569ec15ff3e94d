//! The errors of the tokens file and of changes to it.

use std::io;
use std::path::{Path, PathBuf};

use crate::Owner;

/// An error from reading or changing the tokens file.
#[derive(Debug, thiserror::Error)]
pub enum TokensError {
    /// The file cannot be read or written.
    #[error("tokens file \"{path}\" cannot be {what}: {source}")]
    Io {
        path: PathBuf,
        /// The verb for the error message: `read` or `written`.
        what: &'static str,
        source: io::Error,
    },
    /// The current user lacks permission to read or write the file.
    #[error(
        "tokens file \"{path}\" cannot be {what}: permission denied. The file must belong to the \
         host's user, {user} (chown {user}, chmod 600). Run \"oncue token\" as that user or as \
         root"
    )]
    Denied {
        path: PathBuf,
        /// The verb for the error message: `read` or `written`.
        what: &'static str,
        /// The id of the Unix user that the host runs as, who should own the file.
        user: u32,
    },
    /// The file is writable by its group or by other users.
    #[error("tokens file \"{0}\" can be written by others (mode {1:o}); run chmod 600 on it")]
    Writable(PathBuf, u32),
    /// The file's content is invalid.
    #[error("tokens file \"{0}\" is invalid: {1}")]
    Malformed(PathBuf, String),
    /// No token has the given name.
    #[error("token \"{0}\" does not exist; see \"oncue token list\"")]
    Unknown(String),
    /// The requested change to the named token was rejected, for the given reason.
    #[error("token \"{0}\" {1}")]
    Refused(String, &'static str),
    /// The named token was removed from the file, but not added to the list of revoked tokens.
    #[error(
        "token \"{0}\" is revoked, but it would work again if you put back an older copy of \
         tokens.toml, so remove it from your copies. The revocation was not recorded: {1}"
    )]
    Unrecorded(String, Box<Self>),
}

impl TokensError {
    pub(super) fn io(path: &Path, what: &'static str, source: io::Error) -> Self {
        let owner = Owner::of(directory_of(path));
        let path = path.to_owned();
        match (source.kind(), owner) {
            (io::ErrorKind::PermissionDenied, Ok(Owner { user, .. })) => {
                Self::Denied { path, what, user }
            }
            _ => Self::Io { path, what, source },
        }
    }
}

pub(super) fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}
