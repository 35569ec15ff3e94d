//! A trigger-style handler that panics before its first get.
//!
//! The outcome is `trapped`. No message was in flight, so no failed attempt is counted against one.
//! The host starts the task again after an increasing delay.

use trigger_handler::{Failure, Guest, TriggerMessage};

struct TrapsBeforeGet;

impl Guest for TrapsBeforeGet {
    fn handle(trigger: TriggerMessage) -> Result<(), Failure> {
        panic!("no wish to work {:?}", trigger.queue);
    }
}

trigger_handler::export!(TrapsBeforeGet);
