//! Requests a retry of every message, and never succeeds.
//!
//! Each attempt has the outcome `retry` and counts as a failure. At the backout threshold, the
//! message moves to the dead-letter queue.

use message_handler::{Failure, Guest, Message, retry};

struct BacksOut;

impl Guest for BacksOut {
    fn handle(message: &Message) -> Result<(), Failure> {
        let about = message.metadata();
        Err(retry(format!(
            "attempt {} failed, {} left",
            about.backout_count + 1,
            about.attempts_left.saturating_sub(1)
        )))
    }
}

message_handler::export!(BacksOut);
