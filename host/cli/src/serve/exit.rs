//! What the exit code of a host says about its store.

use oncue_core::code::Code;
use oncue_manager::Handle;
use oncue_store::StopReason;
use oncue_terminal::exit::{Exit, Failure};

/// Fails if a sync has failed, be it the last one, as the store was closed.
pub(super) fn store_result(ended: &Handle) -> Result<(), Failure> {
    if ended.store_status().stopped != Some(StopReason::SyncFailed) {
        return Ok(());
    }
    let message = format!(
        "the host has ended after a failed sync of its store; check the disk, then start it again \
         [{}]",
        Code::StoreStopped
    );
    Err(Failure::new(Exit::Failed, message))
}
