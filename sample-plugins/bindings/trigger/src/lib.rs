//! Rust bindings for the world `trigger-handler`, shared by all trigger-style samples.
//!
//! Your own plugin does not need this crate. Copy the `generate!` call below into your `lib.rs`,
//! remove its last two options, and point `path` at your copy of `wit/`. This crate only adds
//! default options and error conversions for `?`. The message-style bindings are in `../message`.

wit_bindgen::generate!({
    path: "../../../wit",
    world: "trigger-handler",
    generate_all,
    pub_export_macro: true,
    default_bindings_module: "trigger_handler",
});

pub use exports::oncue::handler::on_trigger::Guest;
pub use oncue::handler::types::{
    Content, Error, Failure, Message, Metadata, PutOptions, Retry, TriggerMessage,
};
pub use oncue::handler::{budget, queues, unit_of_work};

/// Gets the next message from the triggered queue, without waiting.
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

/// Lets `?` turn a failed queue call into a rollback and a later retry of the unit of work, with
/// the error as the reason.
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
        Failure::Retry(Retry {
            reason,
            after: None,
        })
    }
}
