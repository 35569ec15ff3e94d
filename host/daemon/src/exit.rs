//! Derives a host's exit status from the final state of its store.

use oncue_core::code::Code;
use oncue_manager::Handle;
use oncue_store::StopReason;
use oncue_terminal::exit::{Exit, Failure};

/// Returns an error if a disk error or missing files stopped the store, either while the host was
/// running or during shutdown.
///
/// `ended` is the handle of the queue manager that has shut down.
pub(super) fn store_result(ended: &Handle) -> Result<(), Failure> {
    let why = match ended.store_status().stopped {
        Some(StopReason::SyncFailed) => {
            "a disk error made the message store stop writing while the host was running. Check \
             the disk, then start the host again"
        }
        Some(StopReason::Missing) => {
            "the message store was deleted, moved or replaced while the host was running. Unless \
             the host's log says that the commits were saved, put the store back or restore a \
             backup"
        }
        _ => return Ok(()),
    };
    let message = format!(
        "the host has exited with an error, because {why} \
        [{}]",
        Code::StoreStopped
    );
    Err(Failure::new(Exit::Failed, message))
}
