//! A trigger-style handler that returns successfully without getting any message.
//!
//! The outcome is `no-progress`. The queue then backs off, so that the host does not restart the
//! handler in a busy loop.

use trigger_handler::{Failure, Guest, TriggerMessage};

struct Idle;

impl Guest for Idle {
    fn handle(_: TriggerMessage) -> Result<(), Failure> {
        Ok(())
    }
}

trigger_handler::export!(Idle);
