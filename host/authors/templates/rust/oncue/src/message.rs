//! The message in hand.

use serde::de::DeserializeOwned;

use crate::wit::oncue::handler::{queues, types};
use crate::{Body, Metadata, PutOptions, Refusal, Result, put_with, reject};

/// The message in hand, around the plain one. Its body stays with the host until it is asked for.
#[derive(Debug)]
pub struct Message<'a>(pub &'a types::Message);

impl Message<'_> {
    /// Everything but the body.
    pub fn metadata(&self) -> Metadata {
        self.0.metadata()
    }

    /// The last value of a property.
    pub fn property(&self, name: &str) -> Option<String> {
        let mut properties = self.metadata().properties.into_iter();
        Some(properties.rfind(|(key, _)| key == name)?.1)
    }

    /// The body.
    pub fn bytes(&self) -> Vec<u8> {
        self.0.body()
    }

    /// The body, or a rejection if it is not UTF-8.
    pub fn text(&self) -> Result<String> {
        self.0.text().map_err(|error| reject(Refusal::from(error)))
    }

    /// The body as JSON of a type, or a rejection that says what is wrong and where.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_str(self.text()?.trim_start_matches('\u{feff}')).map_err(|error| {
            let what = if error.is_data() { "the expected " } else { "" };
            reject(format!("the body is not {what}JSON: {error}"))
        })
    }

    /// Puts it on to another queue as it is, without reading the body. Returns the new id.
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
