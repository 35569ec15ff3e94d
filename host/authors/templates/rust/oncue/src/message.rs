//! The message that the handler was called for.

use serde::de::DeserializeOwned;

use crate::wit::oncue::handler::{queues, types};
use crate::{Body, Metadata, PutOptions, Refusal, Result, put_with, reject};

/// A message that was delivered to the handler. Its body stays in the host until it is read.
#[derive(Debug)]
pub struct Message<'a>(pub &'a types::Message);

impl Message<'_> {
    /// Returns the header fields.
    pub fn metadata(&self) -> Metadata {
        self.0.metadata()
    }

    /// Returns the value of a property, or its last value if the property is repeated.
    pub fn property(&self, name: &str) -> Option<String> {
        let mut properties = self.metadata().properties.into_iter();
        Some(properties.rfind(|(key, _)| key == name)?.1)
    }

    /// Returns the body.
    pub fn bytes(&self) -> Vec<u8> {
        self.0.body()
    }

    /// Returns the body as text, or a rejection if it is not UTF-8.
    pub fn text(&self) -> Result<String> {
        self.0.text().map_err(|error| reject(Refusal::from(error)))
    }

    /// Parses the body as JSON, or returns a rejection with the parse error and its position.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_str(self.text()?.trim_start_matches('\u{feff}')).map_err(|error| {
            let what = if error.is_data() { "the expected " } else { "" };
            reject(format!("the body is not {what}JSON: {error}"))
        })
    }

    /// Puts a copy of the message on another queue without reading the body, and returns its id.
    pub fn forward(&self, queue: &str) -> Result<String, Refusal> {
        Ok(queues::forward(self.0, queue)?)
    }

    /// Puts a reply on the message's reply-to queue, and returns the reply's id. Rejects a message
    /// that has no reply-to.
    pub fn reply(&self, body: impl Body) -> Result<String> {
        let request = self.metadata();
        let Some(queue) = &request.reply_to else {
            return Err(reject("the message has no reply-to queue"));
        };
        let options = PutOptions {
            correlation_id: Some(request.correlation_id.as_ref().unwrap_or(&request.id)),
            ..PutOptions::default()
        };
        Ok(put_with(queue, body, options)?)
    }
}
