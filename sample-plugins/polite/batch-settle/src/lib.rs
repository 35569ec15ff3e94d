//! Demonstrates batching. With `batch = 10` in the manifest, ten messages share one durable write.
//!
//! The handler is still called once per message. The manager sets a savepoint before each call, so
//! a failed message rolls back only its own puts and state changes. The body `fail` makes the
//! handler fail, `trap` makes it panic, and any other body succeeds.

use message_handler::{Content, Failure, Guest, Message, PutOptions, queues, retry, store};

struct BatchSettle;

impl Guest for BatchSettle {
    fn handle(message: &Message) -> Result<(), Failure> {
        let body = message.text()?;
        let options = PutOptions {
            correlation_id: Some(message.metadata().id),
            ..PutOptions::default()
        };

        // The effects deliberately come before the failure, to show that they are rolled back.
        queues::put("settled", &Content::Text(body.clone()), &options)?;
        store::open("default")?.set(&format!("settled.{body}"), b"yes")?;

        match body.as_str() {
            // Only this message is rolled back and retried. The batch continues.
            "fail" => Err(retry("the body says fail")),
            // A trap ends the instance. Earlier messages are committed, this one counts a failed
            // attempt, and the rest of the batch returns to the queue without one.
            "trap" => panic!("the body says trap"),
            _ => Ok(()),
        }
    }
}

message_handler::export!(BatchSettle);
