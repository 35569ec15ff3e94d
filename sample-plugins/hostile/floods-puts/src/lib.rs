//! Tries to put a billion messages in one unit of work.
//!
//! The task ends with `output-limit` at the manifest's `max-puts`, and all its puts are discarded.

use message_handler::{Content, Failure, Guest, Message, PutOptions, queues};

const PUTS: u64 = 1_000_000_000;

struct FloodsPuts;

impl Guest for FloodsPuts {
    fn handle(_: &Message) -> Result<(), Failure> {
        let content = Content::Text("one of a billion".into());
        let options = PutOptions::default();
        for _ in 0..PUTS {
            // A refused put ends the loop and fails the message in the usual way.
            queues::put("floods-puts.out", &content, &options)?;
        }
        Ok(())
    }
}

message_handler::export!(FloodsPuts);
