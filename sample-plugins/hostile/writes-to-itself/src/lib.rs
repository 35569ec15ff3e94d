//! Puts a copy of each message to its own queue, which creates an endless loop.
//!
//! The hop count breaks the loop, because a put that exceeds `hop-limit` goes to the dead-letter
//! queue instead. Every task has the outcome `committed`.

use message_handler::{Content, Failure, Guest, Message, PutOptions, queues};

struct WritesToItself;

impl Guest for WritesToItself {
    fn handle(message: &Message) -> Result<(), Failure> {
        let body = Content::Bytes(message.body());
        queues::put("writes-to-itself", &body, &PutOptions::default())?;
        Ok(())
    }
}

message_handler::export!(WritesToItself);
