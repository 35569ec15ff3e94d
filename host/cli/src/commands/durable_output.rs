//! Syncs stdout to disk when it holds what may become the only copy of a message.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};

use oncue_terminal::exit::Failure;

use super::Context;

/// Flushes stdout, and syncs it if it is a regular file.
pub(super) fn sync(context: &Context) -> Result<(), Failure> {
    context.screen.flush()?;
    sync_if_regular(io::stdout().as_fd()).map_err(|error| Failure::output(&error))?;
    Ok(())
}

/// Returns whether the output was synced. Pipes and terminals cannot be.
fn sync_if_regular(output: BorrowedFd<'_>) -> io::Result<bool> {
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
}
