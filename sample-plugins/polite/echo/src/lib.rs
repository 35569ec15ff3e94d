//! Puts a copy of each message to the message's reply-to queue.
//!
//! This is the smallest useful message-style handler: one function, called once per message.

use message_handler::{Content, Failure, Guest, Message, PutOptions, queues};

/// The queue for messages that have no reply-to queue. The manifest grants puts to it.
const OUTPUT: &str = "echo.out";

struct Echo;

impl Guest for Echo {
    fn handle(message: &Message) -> Result<(), Failure> {
        // `metadata` returns everything except the body, which is copied in only on request.
        let about = message.metadata();
        let options = PutOptions {
            // The reply identifies its request by the sender's correlation id, or by the request's
            // message id if there is none.
            correlation_id: about.correlation_id.or(Some(about.id)),
            content_type: about.content_type,
            properties: about.properties,
            ..PutOptions::default()
        };
        let target = about.reply_to.as_deref().unwrap_or(OUTPUT);

        // The put is part of this message's unit of work. It becomes visible when `handle` returns
        // `Ok`, in the same write that removes the message from its queue. If the put is refused,
        // `?` fails this attempt and the message is retried later.
        queues::put(target, &Content::Bytes(message.body()), &options)?;
        Ok(())
    }
}

message_handler::export!(Echo);
