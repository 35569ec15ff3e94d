//! Panics on every message.
//!
//! A panic is a trap, so the outcome is `trapped`. The panic message (`cannot handle ...`) goes to
//! standard error, and the task record keeps the end of that output.

use message_handler::{Failure, Guest, Message};

struct Traps;

impl Guest for Traps {
    fn handle(message: &Message) -> Result<(), Failure> {
        panic!(
            "cannot handle {} of {} bytes",
            message.metadata().id,
            message.metadata().size
        );
    }
}

message_handler::export!(Traps);
