//! Syncs stdout to disk when it holds what may become the only copy of a message.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};

use oncue_terminal::exit::{Exit, Failure};
use rustix::fs::{OFlags, fcntl_getfl};
use rustix::io::Errno;

use super::Context;

/// Fails if stdout is closed or read-only. Call this before doing anything whose result would be
/// lost with the output.
pub(super) fn require_open() -> Result<(), Failure> {
    check_writable(io::stdout().as_fd()).map_err(|_| {
        let message = "the output cannot be written, because stdout is closed or read-only, so \
            nothing was done; to discard the output, redirect it to /dev/null";
        Failure::new(Exit::Failed, message)
    })
}

/// Flushes stdout, and syncs it if it is a regular file.
pub(super) fn sync(context: &Context) -> Result<(), Failure> {
    context.screen.flush()?;
    sync_if_regular(io::stdout().as_fd()).map_err(|error| Failure::output(&error))?;
    Ok(())
}

/// Fails if the output is not open for writing. This needs its own check, because `io::Stdout`
/// reports a write that fails with `EBADF` as successful.
fn check_writable(output: BorrowedFd<'_>) -> io::Result<()> {
    if !fcntl_getfl(output)?.intersects(OFlags::WRONLY | OFlags::RDWR) {
        return Err(Errno::BADF.into());
    }
    Ok(())
}

/// Syncs the output to disk if it is a regular file, and returns whether it did. Pipes and
/// terminals cannot be synced.
fn sync_if_regular(output: BorrowedFd<'_>) -> io::Result<bool> {
    check_writable(output)?;
    let file = File::from(output.try_clone_to_owned()?);
    let is_regular = file.metadata()?.is_file();
    if is_regular {
        file.sync_all()?;
    }
    Ok(is_regular)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::sync_if_regular;

    #[test]
    fn only_a_regular_file_is_synced() {
        let file = tempfile::tempfile().expect("a file");
        assert!(sync_if_regular(file.as_fd()).expect("a sync"));
        let (_reader, pipe) = std::io::pipe().expect("a pipe");
        assert!(!sync_if_regular(pipe.as_fd()).expect("no error"));
    }

    #[test]
    fn an_output_that_is_open_only_for_reading_is_an_error() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read_only = std::fs::File::open(file.path()).expect("it exists");
        sync_if_regular(read_only.as_fd()).expect_err("nothing can have been written");
    }
}
