//! Encodes messages with their bodies as JSON. Large responses are encoded on a blocking thread,
//! and count against a memory pool until the client has read them.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use oncue_api_types::MessageJson;
use oncue_core::message::{Body, Message};
use oncue_core::message_limits::metadata_bytes;
use oncue_core::time::Timestamp;
use oncue_manager::contract::failures::LastFailure;
use oncue_service::Session;
use oncue_service::operations::Contents;

use crate::error::Problem;
use crate::parsing::IN_PLACE;
use crate::reply::RouteResult;
use crate::response_memory::{self, Counted, UNCOUNTED};
use crate::wire::message::{MessageContext, to_json};

/// The maximum total size of the bodies in one JSON response, in bytes before encoding. Bodies that
/// do not fit are marked as omitted.
pub(crate) const MAX_JSON_BODIES: u64 = 16 << 20;

/// How many times longer a response may wait for free memory than a request body may.
///
/// A response waits longer because its operation has already been carried out, and giving up would
/// lose the result.
const WAIT_FACTOR: u32 = 10;

/// The JSON layout of the messages in a response.
#[derive(Clone, Copy)]
pub enum Shape {
    /// One message, encoded as a JSON object.
    Object,
    /// One message, encoded as a newline-terminated JSON object for a JSON Lines export. It is
    /// escaped so that it is safe to print on a terminal.
    Line,
    List,
}

/// A JSON response with messages, before their bodies have been read from the store and encoded.
pub struct JsonAnswer {
    shape: Shape,
    /// Each message with its body, or with `None` if the body exceeds the size limit.
    messages: Vec<(MessageJson, Option<Body>)>,
    /// The total size of the messages' properties and dead-letter records, in bytes.
    metadata: u64,
    /// The time at which the first lease expires, in the response to a get.
    leased_until: Option<Timestamp>,
}

impl JsonAnswer {
    pub fn new<'a>(
        shape: Shape,
        messages: impl IntoIterator<Item = (&'a Message, MessageContext<'a>)>,
    ) -> Self {
        let (mut left, mut metadata) = (MAX_JSON_BODIES, 0);
        let mut leased_until = None;
        let messages = messages.into_iter().map(|(message, context)| {
            let body = (message.body.len() <= left).then(|| message.body.clone());
            left -= body.as_ref().map_or(0, Body::len);
            metadata += metadata_bytes(message);
            leased_until = leased_until.or(context.lease.map(|(_, until)| until));
            (to_json(message, context), body)
        });
        let messages = messages.collect();
        Self {
            shape,
            messages,
            metadata,
            leased_until,
        }
    }

    /// Returns whether any message's body exceeds the size limit and is left out.
    pub fn omits_body(&self) -> bool {
        self.messages.iter().any(|(_, body)| body.is_none())
    }

    /// Adds the error from the last failed attempt to process the message. This is meant for a
    /// response that contains a single message.
    pub(crate) fn with_last_error(mut self, error: Option<LastFailure>) -> Self {
        if let Some((json, body)) = self.messages.pop() {
            self.messages.push((json.with_last_error(error), body));
        }
        self
    }

    /// Encodes the messages as an HTTP response.
    ///
    /// # Errors
    /// Fails as [`Self::encode_counted`] does.
    pub(crate) async fn respond(self, session: &Session) -> RouteResult<Response> {
        let body = self.encode_counted(session).await?;
        let content_type = [(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        )];
        Ok((content_type, Extension(Counted), body).into_response())
    }

    /// Encodes the messages as JSON. A large result counts against the server's memory budget for
    /// responses until the returned bytes are dropped.
    ///
    /// # Errors
    /// Returns `too-many-requests` if the budget is exhausted or no thread is free, or the error
    /// from reading a body.
    pub async fn encode_counted(self, session: &Session) -> RouteResult<Bytes> {
        let (mut share, size) = (
            session.limits().answers.share(session.holder()),
            self.size(),
        );
        if size > IN_PLACE {
            let wait = session
                .limits()
                .bounds
                .body_wait
                .saturating_mul(WAIT_FACTOR);
            let wait = self.within_lease(session, wait);
            share.grow(size, size, wait).await?;
        }
        let json = self.encode(session).await?;
        if json.len() <= IN_PLACE {
            return Ok(json.into());
        }
        // Base64 and field names are tolerated, but escapes can make a text six times as long.
        if json.len() > 2 * (size + UNCOUNTED) {
            share.grow_now(json.len() - size)?;
        }
        Ok(response_memory::holding(json.into(), Arc::new(share)))
    }

    /// Reads the bodies and encodes the messages, on a blocking thread unless they are small.
    ///
    /// # Errors
    /// Returns `too-many-requests` if no thread became free in time, or the error from reading a
    /// body.
    async fn encode(self, session: &Session) -> RouteResult<String> {
        let contents = session.messages().contents();
        if self.size() <= IN_PLACE && self.bodies().all(|body| matches!(body, Body::Whole(_))) {
            return self.write(&contents);
        }
        let wait = self.within_lease(session, session.limits().bounds.thread_wait);
        session
            .limits()
            .on_a_thread_within(session.holder(), wait, move || self.write(&contents))
            .await?
    }

    /// Limits `wait` to half of the remaining lease time. A refused get must release its messages
    /// before their leases expire, because an expired lease counts as a failed attempt.
    fn within_lease(&self, session: &Session, wait: Duration) -> Duration {
        self.leased_until.map_or(wait, |until| {
            wait.min(Duration::from_millis(until.since(session.now()) / 2))
        })
    }

    fn bodies(&self) -> impl Iterator<Item = &Body> {
        self.messages.iter().filter_map(|(_, body)| body.as_ref())
    }

    /// Returns the size of the bodies and metadata in bytes, before base64 and escaping.
    fn size(&self) -> usize {
        usize::try_from(self.metadata + self.bodies().map(Body::len).sum::<u64>())
            .unwrap_or(usize::MAX)
    }

    fn write(self, contents: &Contents) -> RouteResult<String> {
        let mut list = Vec::with_capacity(self.messages.len());
        for (json, body) in self.messages {
            list.push(match body {
                Some(body) => json.with_body(&contents.body(&body)?),
                None => json.without_body(),
            });
        }
        let written = match self.shape {
            Shape::Object => serde_json::to_string(&list.first()),
            Shape::Line => serde_json::to_string(&list.first())
                .map(|line| format!("{}\n", oncue_core::printable::escape_json(&line))),
            Shape::List => serde_json::to_string(&list),
        };
        written.map_err(|error| {
            tracing::error!("a message cannot be written as JSON: {error}");
            Problem::internal()
        })
    }
}
