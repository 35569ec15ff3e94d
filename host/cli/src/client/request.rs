//! One request: method, path, query, headers, body; and how text becomes part of an address or of
//! a header.

use std::time::Duration;

use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::escape::{encode, encode_name, encode_url_part};
use percent_encoding::percent_decode;
use serde::Serialize;
use serde_json::Value;
use ureq::http;

use super::limits::MAX_DOCUMENT;

/// What is asked.
pub(crate) struct Request {
    pub(super) method: http::Method,
    path: String,
    query: Vec<(&'static str, String)>,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Option<Vec<u8>>,
    pub(super) wait: Duration,
    /// Longest answer, in bytes.
    pub(super) answer_limit: u64,
    pub(super) when_unknown: Option<String>,
}

impl Request {
    fn new(method: http::Method, path: &[&str]) -> Self {
        let mut written = String::from("/v1");
        for step in path {
            written.push('/');
            written.push_str(&encode_url_part(step));
        }
        Self {
            method,
            path: written,
            query: Vec::new(),
            headers: Vec::new(),
            body: None,
            wait: Duration::ZERO,
            answer_limit: MAX_DOCUMENT,
            when_unknown: None,
        }
    }

    /// A `GET` of a path below `/v1`, given step by step.
    pub(crate) fn get(path: &[&str]) -> Self {
        Self::new(http::Method::GET, path)
    }

    /// A `GET` of one of the host's own paths, which stand beside `/v1`.
    pub(crate) fn of_host(path: &str) -> Self {
        Self {
            path: format!("/{path}"),
            ..Self::new(http::Method::GET, &[])
        }
    }

    /// A `POST`.
    pub(crate) fn post(path: &[&str]) -> Self {
        Self {
            body: Some(Vec::new()),
            ..Self::new(http::Method::POST, path)
        }
    }

    /// A `PUT` of JSON.
    pub(crate) fn put(path: &[&str], json: &Value) -> Self {
        Self::new(http::Method::PUT, path).json(json)
    }

    /// A `PATCH` with JSON.
    pub(crate) fn patch(path: &[&str], json: &Value) -> Self {
        Self::new(http::Method::PATCH, path).json(json)
    }

    /// A `DELETE`.
    pub(crate) fn delete(path: &[&str]) -> Self {
        Self::new(http::Method::DELETE, path)
    }

    /// Adds a parameter, if there is one.
    pub(crate) fn query(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.query
            .extend(value.map(|value| (name, value.to_string())));
        self
    }

    /// Adds a header; text that a header cannot hold is encoded.
    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), encode(value)));
        self
    }

    /// Adds properties, all in one header.
    pub(crate) fn properties(mut self, properties: &[(String, &str)]) -> Self {
        let pairs = properties
            .iter()
            .map(|(name, value)| [encode_url_part(name), encode_url_part(value)].join("="));
        let packed = pairs.collect::<Vec<_>>().join("&");
        self.headers.push(("oncue-properties".to_owned(), packed));
        self
    }

    /// Sets the body.
    pub(crate) fn body(mut self, body: Vec<u8>) -> Self {
        self.body = Some(body);
        self
    }

    /// Sets a JSON body.
    pub(crate) fn json(mut self, json: &impl Serialize) -> Self {
        let body = serde_json::to_vec(json).expect("a request body is plain data");
        self.headers
            .push(("content-type".to_owned(), "application/json".to_owned()));
        self.body = Some(body);
        self
    }

    /// The answer is a message's body as it is, which may be longer than any document.
    pub(crate) fn raw_answer(mut self) -> Self {
        self.answer_limit = MAX_MESSAGE_LENGTH;
        self
    }

    /// The host may take so much longer to answer, because it was asked to wait.
    pub(crate) fn wait(mut self, millis: u64) -> Self {
        self.wait = Duration::from_millis(millis);
        self
    }

    /// What to say if the connection ends before the answer, so that it is not known whether the
    /// request was done: the fact, and how it is repeated safely.
    pub(crate) fn when_unknown(mut self, text: impl Into<String>) -> Self {
        self.when_unknown = Some(text.into());
        self
    }

    /// The whole address.
    pub(super) fn url(&self, base: &str) -> String {
        let mut url = format!("{base}{}", self.path);
        for (index, (name, value)) in self.query.iter().enumerate() {
            url.push(if index == 0 { '?' } else { '&' });
            url.push_str(name);
            url.push('=');
            url.push_str(&encode_url_part(value));
        }
        url
    }
}

/// The header that carries a property. Header names know no capitals, so those are encoded.
pub(crate) fn property_header(name: &str) -> String {
    format!("oncue-property-{}", encode_name(name))
}

/// Reads what a header or a property's name encodes; what is no encoding stands for itself.
pub(crate) fn decode_header(bytes: &[u8]) -> String {
    percent_decode(bytes).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_queries_and_headers_are_encoded() {
        let request = Request::get(&["queues", "a/b?c", "messages"])
            .query("cursor", Some("x&y z"))
            .query("max", None::<u32>);
        assert_eq!(
            request.url("http://h"),
            "http://h/v1/queues/a%2fb%3fc/messages?cursor=x%26y%20z"
        );
        for text in ["order 66", " edge ", "100%", "Größe\n", "%41"] {
            let encoded = encode(text);
            assert!(
                encoded.bytes().all(|b| b.is_ascii_graphic() || b == b' '),
                "{encoded}"
            );
            assert_eq!(decode_header(encoded.as_bytes()), text);
        }
        assert_eq!(property_header("Region"), "oncue-property-%52egion");
        assert_eq!(decode_header(b"5%zz%4"), "5%zz%4");
    }
}
