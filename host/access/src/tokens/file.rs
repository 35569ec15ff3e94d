//! Reads, locks and atomically replaces the tokens file.

use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::error::{TokensError, directory_of};
use super::{Tokens, revocations};
use crate::owner::{Owner, ROOT};

/// An empty file beside the tokens file, which records that the host requires tokens.
pub(crate) const MARKER: &str = "tokens-required";

/// The maximum size of the tokens file, in bytes.
const MAX_FILE: u64 = 8 << 20;

/// The Unix permission bits that let the group or other users write a file.
const WRITABLE_BY_OTHERS: u32 = 0o022;

impl Tokens {
    /// Reads a tokens file without its revoked tokens, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the file is unreadable, a broken link, writable by other users, or malformed, or if
    /// the list of revoked tokens is unreadable.
    pub fn read(path: &Path) -> Result<Option<Self>, TokensError> {
        let Some(listed) = Self::read_with_revoked(path)? else {
            return Ok(None);
        };
        let (revoked, mut tokens) = (revocations::read(path)?, Self::default());
        for token in listed.all {
            match revoked.contains(&revocations::id_of(&token.hash)) {
                true => tokens.ignored.push(token.identity.name.clone()),
                false => tokens.insert(token),
            }
        }
        Ok(Some(tokens))
    }

    /// Reads every token that a tokens file lists, or returns `None` if the file does not exist.
    pub(super) fn read_with_revoked(path: &Path) -> Result<Option<Self>, TokensError> {
        let failed = |source| TokensError::io(path, "read", source);
        let file = match std::fs::File::open(path) {
            // A link into a volume that is not mounted must not turn authentication off.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path.is_symlink() => {
                return Err(failed(io::Error::other(
                    "the path is a symbolic link to a missing file; restore the missing file or \
                     remove the link",
                )));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed)?,
        };
        let mode = file.metadata().map_err(failed)?.mode() & 0o777;
        if mode & WRITABLE_BY_OTHERS != 0 {
            return Err(TokensError::Writable(path.to_owned(), mode));
        }
        let text = oncue_core::text::read_text(file, MAX_FILE).map_err(failed)?;
        let read = Self::parse(&text);
        read.map(Some).map_err(|fault| {
            let text = format!(
                "{fault}. Correct the file, or as a last resort empty it and run \"oncue token \
                 create\". Emptying the file discards all tokens except those in a shared store, \
                 which reappear in the file and stay valid until you revoke them"
            );
            TokensError::Malformed(path.to_owned(), text)
        })
    }
}

/// Takes an exclusive lock on the directory that contains the tokens file at `path`.
pub(super) fn lock(path: &Path) -> Result<std::fs::File, TokensError> {
    // The directory itself is locked, because a lock file would belong to the user who created it,
    // and other users might be unable to open it.
    // Symbolic links are resolved first, so that all links to one tokens file share one lock.
    let failed = |source| TokensError::io(path, "written", source);
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let directory = std::fs::File::open(directory_of(&target)).map_err(failed)?;
    directory.lock().map_err(failed)?;
    Ok(directory)
}

/// Records that the host requires authentication, by creating the empty file [`MARKER`] beside the
/// tokens file at `path`. Does nothing if the marker already exists.
pub(super) fn create_marker(path: &Path) -> io::Result<()> {
    // `create_new` does not follow links, so root cannot be tricked into giving away another file.
    let marker = match std::fs::File::create_new(path.with_file_name(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        created => created?,
    };
    Owner::of(directory_of(path))?.adopt(&marker)?;
    std::fs::File::open(directory_of(path))?.sync_all()
}

/// Creates a private temporary file at `path`, to which new contents are written before they
/// replace the real file.
fn create_draft(path: &Path) -> io::Result<std::fs::File> {
    // An interrupted write may have left a temporary file with other content or permissions.
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // `create_new` does not follow links, so root cannot be tricked into giving away another file.
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(path)
}

/// Resolves the symbolic link `link`, so that the Unix user `writer` can write to its target.
///
/// # Errors
/// Fails unless `writer` is the trusted user. That is normally `host`, the user that the host runs
/// as. If `host` is root, it is the owner of the link's directory.
pub(super) fn link_target(link: &Path, host: u32, writer: u32) -> io::Result<PathBuf> {
    // Without this check, an unprivileged user could point the link at any file and have root
    // overwrite that file.
    let directory = std::fs::metadata(directory_of(link))?.uid();
    let user = if host == ROOT { directory } else { host };
    if writer != user {
        return Err(io::Error::other(format!(
            "the path is a symbolic link, and only user {user} may write to the link's target; \
             run the command as that user, or replace the link with a copy of its target"
        )));
    }
    link.canonicalize()
}

/// Atomically replaces the contents of the file at `path` with `text`. If `path` is a symbolic
/// link, the link's target is replaced.
///
/// The caller must hold the directory lock returned by [`lock`].
pub(super) fn replace(path: &Path, text: &str) -> Result<(), TokensError> {
    let failed = |source| TokensError::io(path, "written", source);
    let owner = Owner::of(directory_of(path)).map_err(failed)?;
    let (mut target, mut new) = (path.to_owned(), path.with_extension("new"));
    let mut file = create_draft(&new).map_err(failed)?;
    if path.is_symlink() {
        // The owner of a new file is the user that this process runs as.
        let writer = file.metadata().map_err(failed)?.uid();
        std::fs::remove_file(&new).map_err(failed)?;
        target = link_target(path, owner.user, writer).map_err(failed)?;
        new = target.with_extension("oncue-new");
        file = create_draft(&new).map_err(|source| TokensError::Io {
            path: target.clone(),
            what: "written",
            source,
        })?;
    }
    let written = owner
        .adopt(&file)
        .and_then(|()| file.write_all(text.as_bytes()))
        .and_then(|()| file.sync_all())
        .and_then(|()| std::fs::rename(&new, &target))
        .and_then(|()| std::fs::File::open(directory_of(&target))?.sync_all());
    if written.is_err() {
        // The first error is the one to report; the next change removes what this leaves.
        let _ = std::fs::remove_file(&new);
    }
    written.map_err(failed)
}
