//! Reading messages other than the delivered one: `get`, `browse` and `request`.

use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::failure::milliseconds;
use crate::queues::encode;
use crate::wit::oncue::handler::{queues, types};
use crate::{Body, Message, Metadata, PutOptions, Refusal, Result};

/// The number of messages that [`browse`] asks the host for at a time.
const PAGE_SIZE: u32 = 100;

/// A message that [`get`] or [`request`] returned.
#[derive(Debug)]
pub struct Received(pub types::Message);

impl Received {
    /// Borrows the message, for example to reply to it or to forward it.
    pub fn message(&self) -> Message<'_> {
        Message(&self.0)
    }

    /// Returns the header fields.
    pub fn metadata(&self) -> Metadata {
        self.0.metadata()
    }

    /// Returns the body.
    pub fn bytes(&self) -> Vec<u8> {
        self.0.body()
    }

    /// Returns the body, or a rejection if it is not UTF-8.
    pub fn text(&self) -> Result<String> {
        self.message().text()
    }

    /// Parses the body as JSON, or returns a rejection.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        self.message().json()
    }
}

/// Selects the message that [`get_with`] returns.
#[derive(Clone, Copy, Debug, Default)]
pub struct GetOptions<'a> {
    /// How long to wait for a message, up to a minute.
    pub wait: Duration,
    /// The messages that match.
    pub filter: Filter<'a>,
}

/// Restricts the messages that [`get_with`] may take. It holds no `Option`, so that a missing id
/// cannot match every message by accident.
#[derive(Clone, Copy, Debug, Default)]
pub enum Filter<'a> {
    /// Every message matches.
    #[default]
    Any,
    /// Only the message with this id matches.
    Id(&'a str),
    /// Only a message with this correlation id matches.
    CorrelationId(&'a str),
}

/// Gets a message from the handler's own queue or from one in `grants.get`. The message leaves its
/// queue when the handler commits. Returns `None` if no message is available, or if the unit of
/// work already holds `max-unit` messages.
pub fn get(queue: &str) -> Result<Option<Received>, Refusal> {
    get_with(queue, GetOptions::default())
}

/// Gets a message as [`get`] does, with options.
pub fn get_with(queue: &str, options: GetOptions) -> Result<Option<Received>, Refusal> {
    let (id, correlation_id) = match options.filter {
        Filter::Any => (None, None),
        Filter::Id(id) => (Some(id.to_owned()), None),
        Filter::CorrelationId(id) => (None, Some(id.to_owned())),
    };
    let options = queues::GetOptions {
        queue: Some(queue.to_owned()),
        wait: Some(milliseconds(options.wait)),
        id,
        correlation_id,
    };
    Ok(match queues::get(&options)? {
        queues::Got::Message(message) => Some(Received(message)),
        queues::Got::Empty | queues::Got::Stop => None,
    })
}

/// Iterates over the header fields of a queue's messages, without removing the messages.
pub fn browse(queue: &str) -> impl Iterator<Item = Result<Metadata, Refusal>> {
    let first = queues::browse(queue, None, PAGE_SIZE);
    let mut upcoming = Some(first);
    let (mut messages, mut cursor) = (Vec::new().into_iter(), None::<String>);
    std::iter::from_fn(move || {
        loop {
            if let Some(metadata) = messages.next() {
                return Some(Ok(metadata));
            }
            let next = || Some(queues::browse(queue, Some(&cursor.take()?), PAGE_SIZE));
            match upcoming.take().or_else(next)? {
                Ok(page) => (messages, cursor) = (page.messages.into_iter(), page.next),
                Err(error) => return Some(Err(error.into())),
            }
        }
    })
}

/// Sends a request to a queue in `grants.put`, and waits up to `wait` (at most a minute) for the
/// reply. The request is sent immediately, and a later failure of the handler does not undo it.
pub fn request(queue: &str, body: impl Body, wait: Duration) -> Result<Received, Refusal> {
    request_with(queue, body, wait, PutOptions::default())
}

/// Sends a request as [`request`] does, with options. Returns a refusal if `reply_to` or
/// `idempotency_key` is set, because the host sets both itself.
pub fn request_with(
    queue: &str,
    body: impl Body,
    wait: Duration,
    options: PutOptions,
) -> Result<Received, Refusal> {
    for (name, value) in [
        ("reply_to", options.reply_to),
        ("idempotency_key", options.idempotency_key),
    ] {
        if value.is_some() {
            return Err(Refusal::other(format!(
                "a request takes no {name}, because the host sets its own; remove it"
            )));
        }
    }
    let (content, options) = encode(body, options)?;
    let reply = queues::request(queue, &content, &options, milliseconds(wait))?;
    Ok(Received(reply))
}
