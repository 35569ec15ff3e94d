//! Rust bindings for the world `message-handler`, shared by all message-style samples.
//!
//! Your own plugin does not need this crate. Copy the `generate!` call below into your `lib.rs`,
//! remove its last two options, and point `path` at your copy of `wit/`. This crate only adds
//! default options and error conversions for `?`. The trigger-style bindings are in `../trigger`.

wit_bindgen::generate!({
    path: "../../../wit",
    world: "message-handler",
    generate_all,
    pub_export_macro: true,
    default_bindings_module: "message_handler",
});

pub use exports::oncue::handler::on_message::Guest;
pub use oncue::handler::types::{Content, Error, Failure, Message, Metadata, PutOptions, Retry};
pub use oncue::handler::{budget, queues};
pub use wasi::keyvalue::{atomics, store};

/// Leaves every option unset, so that the queue's defaults apply.
impl Default for PutOptions {
    fn default() -> Self {
        Self {
            correlation_id: None,
            reply_to: None,
            group: None,
            group_sequence: None,
            priority: None,
            persistent: None,
            content_type: None,
            properties: Vec::new(),
            delay: None,
            expiry: None,
            idempotency_key: None,
        }
    }
}

/// Gets the next message from the handler's own queue, without waiting.
impl Default for queues::GetOptions {
    fn default() -> Self {
        Self {
            queue: None,
            wait: None,
            id: None,
            correlation_id: None,
        }
    }
}

/// Lets `?` turn a failed queue call into a retry of the message, with the error as the reason.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let reason = match error {
            Error::Full(text)
            | Error::NotGranted(text)
            | Error::UnknownQueue(text)
            | Error::TooLarge(text)
            | Error::Other(text) => text,
            Error::NotText => "the body is not UTF-8".to_string(),
        };
        retry(reason)
    }
}

/// Lets `?` turn a failed state operation into a retry of the message.
impl From<store::Error> for Failure {
    fn from(error: store::Error) -> Self {
        retry(format!("state: {error:?}"))
    }
}

/// Returns a failure that retries the message after the queue's configured retry delay.
pub fn retry(reason: impl Into<String>) -> Failure {
    Failure::Retry(Retry {
        reason: reason.into(),
        after: None,
    })
}
