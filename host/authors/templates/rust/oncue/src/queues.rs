//! Putting messages.

use std::time::Duration;

use serde::Serialize;

use crate::failure::milliseconds;
use crate::finite::Finite;
use crate::wit::oncue::handler::{exchanges, jobs, queues, types};
use crate::{Refusal, Value};

/// A message body: text, bytes, `json!(...)`, or any serializable value in a [`Json`].
#[diagnostic::on_unimplemented(note = "to send it as JSON, write `oncue_kit::Json(value)`")]
pub trait Body {
    /// The default media type, used if the caller does not set one.
    const CONTENT_TYPE: Option<&'static str> = None;

    /// Returns the bytes to send.
    fn encode(self) -> Result<Vec<u8>, Refusal>;
}

/// A value that is sent as JSON.
#[derive(Debug)]
pub struct Json<T>(pub T);

impl<T: Serialize> Body for Json<T> {
    const CONTENT_TYPE: Option<&'static str> = Some("application/json");

    fn encode(self) -> Result<Vec<u8>, Refusal> {
        serde_json::to_vec(&Finite(&self.0))
            .map_err(|error| Refusal::other(format!("the value has no JSON form: {error}")))
    }
}

impl Body for Value {
    const CONTENT_TYPE: Option<&'static str> = Json::<Self>::CONTENT_TYPE;

    fn encode(self) -> Result<Vec<u8>, Refusal> {
        Json(self).encode()
    }
}

macro_rules! sent_as_it_is {
    ($($kind:ty),*) => {$(
        impl Body for $kind {
            fn encode(self) -> Result<Vec<u8>, Refusal> {
                Ok(self.into())
            }
        }
    )*};
}

sent_as_it_is!(&str, String, &[u8], Vec<u8>);

impl Body for &String {
    fn encode(self) -> Result<Vec<u8>, Refusal> {
        self.as_str().encode()
    }
}

/// The header fields of a message to put. Use `..PutOptions::default()` to give the other fields
/// the queue's defaults.
#[derive(Clone, Copy, Debug, Default)]
pub struct PutOptions<'a> {
    /// An id that links a reply to its request.
    pub correlation_id: Option<&'a str>,
    /// The queue to which the receiver should put replies.
    pub reply_to: Option<&'a str>,
    /// The group to add the message to. A group's messages are handled in order, one at a time.
    pub group: Option<&'a str>,
    /// The message's position in its group. It does not affect the order of delivery.
    pub group_sequence: Option<u32>,
    /// The priority, from 0 to 9. Higher priorities are delivered first.
    pub priority: Option<u8>,
    /// Whether the message survives a restart.
    pub persistent: Option<bool>,
    /// The media type of the body.
    pub content_type: Option<&'a str>,
    /// Application-defined name and value pairs.
    pub properties: &'a [(&'a str, &'a str)],
    /// The time from the commit until the message can be delivered.
    pub delay: Option<Duration>,
    /// The time from the commit until the message expires.
    pub expiry: Option<Duration>,
    /// A key that prevents duplicates. A second put with the same key within the queue's
    /// `idempotency-window` adds no message, and is refused if its body differs.
    pub idempotency_key: Option<&'a str>,
}

/// Puts a message to a queue of the manifest's `grants.put`, and returns its id.
pub fn put(queue: &str, body: impl Body) -> Result<String, Refusal> {
    put_with(queue, body, PutOptions::default())
}

/// Puts a message as [`put`] does, with options.
pub fn put_with<B: Body>(queue: &str, body: B, options: PutOptions) -> Result<String, Refusal> {
    let (content, options) = encode(body, options)?;
    Ok(queues::put(queue, &content, &options)?)
}

/// Puts a message for the next step of a long job, and resets its hop count. The queue's
/// `hop-limit` therefore never stops the chain of messages, so the handler must decide when to
/// stop.
pub fn put_restarting_hops(
    queue: &str,
    body: impl Body,
    options: PutOptions,
) -> Result<String, Refusal> {
    let (content, options) = encode(body, options)?;
    Ok(jobs::put_restarting_hops(queue, &content, &options)?)
}

/// Publishes a message to an exchange of the manifest's `grants.publish`. Returns the number of
/// queues that get a copy, which is 0 if no binding matches.
pub fn publish(
    exchange: &str,
    routing_key: &str,
    body: impl Body,
    options: PutOptions,
) -> Result<u32, Refusal> {
    let (content, options) = encode(body, options)?;
    Ok(exchanges::publish(
        exchange,
        routing_key,
        &content,
        &options,
    )?)
}

/// Converts a body and its options to the types of the low-level interface.
pub(crate) fn encode<B: Body>(
    body: B,
    options: PutOptions,
) -> Result<(types::Content, types::PutOptions), Refusal> {
    let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
    let options = types::PutOptions {
        correlation_id: options.correlation_id.map(String::from),
        reply_to: options.reply_to.map(String::from),
        group: options.group.map(String::from),
        group_sequence: options.group_sequence,
        priority: options.priority,
        persistent: options.persistent,
        content_type: options.content_type.or(B::CONTENT_TYPE).map(String::from),
        properties: options.properties.iter().map(owned).collect(),
        delay: options.delay.map(milliseconds),
        expiry: options.expiry.map(milliseconds),
        idempotency_key: options.idempotency_key.map(String::from),
    };
    Ok((types::Content::Bytes(body.encode()?), options))
}
