//! Masks secrets in a recording before it is stored. This covers the task's secrets and common
//! credentials in HTTP responses.
//!
//! A secret gets the same placeholder everywhere, so a handler that passes it on still makes the
//! recorded calls in a replay.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::escape::{decode, encode_url_part};
use oncue_core::message::{Body, Message};
use oncue_core::sql::{Scalar, SqlResult};
use serde_json::Value;

use super::{MIN_HIDDEN, Secrets};
use crate::contract::port::PortError;
use crate::contract::recording::{
    Answer, Blob, BodyEnd, Call, Entry, HttpResponse, Recording, placeholder,
};
use crate::observe::failed_units::KeptBody;

/// The fields of an OAuth token response.
const TOKEN_FIELDS: [&str; 3] = ["access_token", "refresh_token", "id_token"];

/// The maximum number of credentials from HTTP responses that are masked in one recording.
const MAX_CREDENTIALS: usize = 64;

/// The characters that separate the parts of a URL.
const SEPARATORS: [char; 4] = ['/', '?', '&', '='];

impl Secrets {
    /// Creates masks that replace each secret with its replay placeholder, from pairs of name and
    /// value.
    pub(crate) fn with_placeholders(granted: &[(String, String)]) -> Self {
        Self::masked_by(granted, placeholder)
    }

    pub(crate) fn mask_recording(mut self, recording: &mut Recording) {
        let responses = recording
            .calls
            .iter()
            .filter_map(|entry| match &entry.answer {
                Answer::Response(response) => Some(&**response),
                _ => None,
            });
        let mut found: Vec<(String, String)> = Vec::new();
        for value in responses.flat_map(credentials) {
            if found.len() < MAX_CREDENTIALS && found.iter().all(|(_, known)| *known != value) {
                found.push((format!("received-{}", found.len() + 1), value));
            }
        }
        self.0.extend(Self::with_placeholders(&found).0);
        if self.0.is_empty() {
            return;
        }
        recording.notes.push(
            "secrets are replaced by placeholders; a handler that parses a secret, or signs or \
             verifies with it, may behave differently"
                .to_owned(),
        );
        self.mask_text(&mut recording.detail);
        for delivered in recording.messages_mut() {
            self.mask_whole(&mut delivered.message);
        }
        for entry in &mut recording.calls {
            self.mask_entry(entry);
        }
    }

    /// Masks the headers of a message, and its body if the body is in memory.
    pub(crate) fn mask_whole(&self, message: &mut Message) {
        let mut none = KeptBody {
            bytes: Bytes::new(),
            size: 0,
        };
        self.mask_message(&mut message.header, &mut none);
        if let Body::Whole(bytes) = &mut message.body {
            self.mask_bytes(bytes, true);
        }
    }

    fn mask_bytes(&self, bytes: &mut Bytes, is_whole: bool) -> bool {
        let size = bytes.len() as u64 + u64::from(!is_whole);
        let mut body = KeptBody {
            bytes: bytes.clone(),
            size,
        };
        let found = self.mask_body(&mut body);
        *bytes = body.bytes;
        found
    }

    /// Masks a URL, however its parts are percent-encoded.
    pub(crate) fn mask_url(&self, url: &mut String) {
        self.mask_text(url);
        let parts = url.split_inclusive(SEPARATORS).map(|part| {
            let (value, separator) = part.split_at(part.trim_end_matches(SEPARATORS).len());
            for spelling in [value, &value.replace('+', "%20")] {
                let mut plain = decode(spelling.as_bytes()).unwrap_or_default();
                if self.mask_text(&mut plain) {
                    return encode_url_part(&plain) + separator;
                }
            }
            part.to_owned()
        });
        *url = parts.collect();
        // Some encoders leave slashes as they are, which spreads a value over several parts.
        for (value, mask) in self.0.iter().filter(|(value, _)| value.len() >= MIN_HIDDEN) {
            let encoded = encode_url_part(value)
                .replace("%2f", "/")
                .to_ascii_lowercase();
            for (at, _) in url.to_ascii_lowercase().rmatch_indices(&encoded) {
                url.replace_range(at..at + encoded.len(), mask);
            }
        }
    }

    fn mask_entry(&self, entry: &mut Entry) {
        match &mut entry.call {
            Call::Get {
                select: Some(text), ..
            }
            | Call::StateKeys { after: Some(text) }
            | Call::State { key: text }
            | Call::Sql {
                statement: text, ..
            } => {
                self.mask_text(text);
            }
            Call::Http { url, .. } => self.mask_url(url),
            _ => {}
        }
        match &mut entry.answer {
            Answer::Refused(
                PortError::Other(text) | PortError::NoReply(text) | PortError::Conflict(text),
            ) => {
                self.mask_text(text);
            }
            Answer::Page { messages, .. } => {
                for found in messages {
                    self.mask_whole(&mut Arc::make_mut(&mut found.0).message);
                }
            }
            Answer::Value(Some(value)) => {
                self.mask_bytes(&mut value.0, true);
            }
            Answer::Keys(keys) => {
                for key in keys {
                    self.mask_text(key);
                }
            }
            Answer::Response(response) => self.mask_response(response),
            Answer::Sql(result) => self.mask_sql(result),
            _ => {}
        }
    }

    fn mask_sql(&self, result: &mut SqlResult) {
        let rows = match result {
            Ok(rows) => rows.rows.iter_mut().flatten(),
            Err(error) => {
                for text in error.texts_mut() {
                    self.mask_text(text);
                }
                return;
            }
        };
        for scalar in rows.flat_map(|value| value.scalars_mut()) {
            if let Scalar::Bytes(bytes) = scalar {
                self.mask_bytes(bytes, true);
            } else if let Some(text) = scalar.text_mut() {
                self.mask_text(text);
            }
        }
    }

    fn mask_response(&self, response: &mut HttpResponse) {
        // Mask the joined body, because a secret may span two chunks.
        let mut body = joined(response);
        let is_whole = matches!(response.end, BodyEnd::Complete | BodyEnd::Trailers(_));
        if self.mask_bytes(&mut body, is_whole) {
            for (name, value) in &mut response.headers {
                if name == "content-length" && is_whole {
                    value.0 = body.len().to_string().into();
                }
            }
            let after = response.body.last().map_or(0, |(after, _)| *after);
            response.body = vec![(after, Blob(body))];
        }
        let trailers = match &mut response.end {
            BodyEnd::Trailers(trailers) => trailers.as_mut_slice(),
            _ => &mut [],
        };
        for (_, value) in response.headers.iter_mut().chain(trailers) {
            self.mask_bytes(&mut value.0, true);
        }
    }
}

fn joined(response: &HttpResponse) -> Bytes {
    let pieces: Vec<&[u8]> = response
        .body
        .iter()
        .map(|(_, piece)| &piece.0[..])
        .collect();
    pieces.concat().into()
}

/// Returns the cookies and tokens in an HTTP response.
fn credentials(response: &HttpResponse) -> Vec<String> {
    let in_headers = response.headers.iter().filter_map(|(name, value)| {
        let value = std::str::from_utf8(&value.0).ok()?;
        match name.as_str() {
            "set-cookie" => Some(value.split(';').next()?.split_once('=')?.1),
            "authorization" => value.rsplit(' ').next(),
            _ => None,
        }
    });
    let json: Value = serde_json::from_slice(&joined(response)).unwrap_or_default();
    let in_body = TOKEN_FIELDS.iter().filter_map(|name| json[name].as_str());
    let all = in_headers
        .chain(in_body)
        .filter(|value| value.len() >= MIN_HIDDEN);
    all.map(str::to_owned).collect()
}
