//! Masks secrets in a recording before it is stored. This covers the task's secrets and common
//! credentials in HTTP responses.
//!
//! A secret gets the same placeholder everywhere, so a handler that passes it on still makes the
//! recorded calls in a replay.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::escape::{decode, encode_url_part};
use oncue_core::message::{Body, Message};
use oncue_core::sql::{Scalar, SqlResult};

use super::Secrets;
use super::lookalikes::Lookalikes;
use crate::contract::port::PortError;
use crate::contract::recording::{
    Answer, Blob, BodyEnd, Call, Entry, HttpResponse, Recording, placeholder,
};
use crate::contract::secrets::MIN_HIDDEN;
use crate::contract::secrets::compression::{MAX_DECOMPRESSED, PlainBody};
use crate::contract::secrets::credentials::{is_credential, is_oauth_token, url_passwords};
use crate::observe::failed_units::KeptBody;

/// The maximum number of cookies and OAuth tokens to redact from one recording of a handler call.
///
/// The same number of other credentials, such as passwords, can be redacted in addition.
pub(super) const MAX_CREDENTIALS: usize = 64;

/// The maximum number of bytes to redact for one credential in a recorded HTTP response. The rest
/// of a longer credential stays visible.
pub(super) const MAX_TOKEN: usize = 16 << 10;

/// The prefix of the placeholders that replace credentials in recorded HTTP responses:
/// `received-1`, `received-2` and so on.
const RECEIVED: &str = "received-";

/// The characters that separate the parts of a URL.
const SEPARATORS: [char; 4] = ['/', '?', '&', '='];

impl Secrets {
    /// Creates a set of replacements that masks secrets in a recording of a handler call. `granted`
    /// lists each secret's name and value. The value is replaced with `oncue-secret-NAME`.
    pub(crate) fn with_placeholders(granted: &[(String, String)]) -> Self {
        Self::masked_by(granted, placeholder)
    }

    pub(crate) fn mask_recording(mut self, recording: &mut Recording) {
        // The recording shows these anyway, and a replayed handler reads them unmasked.
        let shown = (&recording.process, recording.trigger.queue.as_str());
        let shown = serde_json::to_string(&shown).unwrap_or_default();
        let bodies = self.add_received(recording, &shown);
        if bodies.iter().any(Option::is_none) {
            recording.notes.push(
                "the body of an HTTP response was omitted from the recording, so a replay cannot \
                 read it. Its secrets could not be masked, because the body could not be \
                 decompressed or has too many credentials"
                    .to_owned(),
            );
        }
        for (response, body) in responses(recording).zip(bodies) {
            self.mask_response(response, body);
        }
        if self.0.is_empty() {
            return;
        }
        recording.notes.push(
            "secrets are replaced by placeholders. The handler may behave differently if it parses \
             a secret or uses one to sign or verify data"
                .to_owned(),
        );
        self.mask_text(&mut recording.detail);
        for delivered in recording.messages_mut() {
            self.mask_whole(&mut delivered.message);
        }
        for entry in &mut recording.calls {
            self.mask_entry(entry, &shown);
        }
    }

    /// Adds the credentials in a recording's HTTP responses, such as cookies and OAuth tokens, to
    /// the secrets to mask.
    ///
    /// `shown` is text that the recording stores unmasked. Values that appear in it are skipped.
    ///
    /// Returns the decoded body of each response, or `None` for a body that cannot be masked.
    fn add_received(&mut self, recording: &mut Recording, shown: &str) -> Vec<Option<PlainBody>> {
        let (mut known, mut budget) = (Vec::new(), MAX_DECOMPRESSED);
        let mut lookalikes = Lookalikes::new(recording);
        let mut add = |value| self.add_credential(value, &mut known, MAX_CREDENTIALS, shown);
        let bodies = responses(recording).map(|response| {
            for (name, value) in &mut response.headers {
                let found = header_credentials(name, &value.0, &mut lookalikes);
                if !found.into_iter().all(&mut add) {
                    value.0 = placeholder("omitted").into();
                }
            }
            // The chunks are joined, because a secret may span two of them.
            let chunks: Vec<&[u8]> = response.body.iter().map(|(_, it)| &it.0[..]).collect();
            let headers = response
                .headers
                .iter()
                .map(|(name, it)| (name.as_str(), &it.0[..]));
            let body = PlainBody::decode(headers, chunks.concat().into(), &mut budget)?;
            tokens(&body.bytes, &mut lookalikes)
                .into_iter()
                .all(&mut add)
                .then_some(body)
        });
        let bodies: Vec<Option<PlainBody>> = bodies.collect();
        // An ordinary listing may have hundreds of fields such as `cart_token`. Omitting it would
        // prevent a replay, so values beyond the limit stay in the recording.
        let limit = known.len() + MAX_CREDENTIALS;
        let headers = responses(recording).flat_map(|response| response.headers.iter());
        let headers = headers.map(|(name, value)| (name.as_str(), &value.0[..]));
        let texts = headers.chain(bodies.iter().flatten().map(|body| ("", &body.bytes[..])));
        for value in texts.flat_map(|(name, text)| other_credentials(name, text, &mut lookalikes)) {
            if !self.add_credential(value, &mut known, limit, shown) {
                break;
            }
        }
        self.add_nested(&bodies, &mut known, &mut lookalikes, shown);
        bodies
    }

    /// Registers the credential `value` for masking, and appends it to `known`, the credentials
    /// found so far.
    ///
    /// Returns false if `value` needs masking but `known` already has `limit` entries.
    pub(super) fn add_credential(
        &mut self,
        value: String,
        known: &mut Vec<String>,
        limit: usize,
        shown: &str,
    ) -> bool {
        // Masking a value that occurs in `shown` is pointless, because that text is stored
        // unmasked.
        if value.len() < MIN_HIDDEN || known.contains(&value) || shown.contains(&value) {
            return true;
        }
        let has_room = known.len() < limit;
        if has_room {
            let mask = placeholder(&format!("{RECEIVED}{}", known.len() + 1));
            self.0.add(&value, &mask);
            known.push(value);
        }
        has_room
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

    /// Masks the secrets in a URL, including secrets that are percent-encoded.
    pub(crate) fn mask_url(&self, url: &mut String) {
        self.mask_text(url);
        let parts = url.split_inclusive(SEPARATORS).map(|part| {
            let (value, separator) = part.split_at(part.trim_end_matches(SEPARATORS).len());
            for spelling in [value, &value.replace('+', "%20")] {
                let mut plain = decode(spelling.as_bytes()).unwrap_or_default();
                // A replay finds the placeholder of a granted secret here and normalizes the part.
                let is_masked =
                    plain.contains(&placeholder("")) && !plain.contains(&placeholder(RECEIVED));
                if self.mask_text(&mut plain) || is_masked {
                    return encode_url_part(&plain) + separator;
                }
            }
            part.to_owned()
        });
        *url = parts.collect();
    }

    /// Masks any secret that appears in the name of a queue, exchange or database.
    ///
    /// Skips a name that appears in `shown`, the text that the recording reveals anyway, such as
    /// the process definition.
    fn mask_name<N: Display + FromStr>(&self, name: &mut N, shown: &str) {
        let mut text = name.to_string();
        if !shown.contains(&text)
            && self.mask_text(&mut text)
            && let Ok(masked) = text.parse().or_else(|_| placeholder("omitted").parse())
        {
            *name = masked;
        }
    }

    fn mask_entry(&self, entry: &mut Entry, shown: &str) {
        match &mut entry.call {
            Call::Get { queue, .. }
            | Call::Browse { queue }
            | Call::Depth { queue }
            | Call::Put { queue }
            | Call::Request { queue } => self.mask_name(queue, shown),
            Call::Publish { exchange } => self.mask_name(exchange, shown),
            Call::Sql {
                database: Some(name),
                ..
            }
            | Call::Http { method: name, .. } => self.mask_name(name, shown),
            _ => {}
        }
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
                PortError::Full(text)
                | PortError::NotGranted(text)
                | PortError::UnknownQueue(text)
                | PortError::TooLarge(text)
                | PortError::NoReply(text)
                | PortError::Other(text)
                | PortError::OutputLimit(text)
                | PortError::Conflict(text)
                | PortError::Cancelled(text)
                | PortError::Cut(text),
            )
            | Answer::NoResponse { error: text, .. } => {
                self.mask_reason(text);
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
            Answer::Sql(result) => self.mask_sql(result),
            _ => {}
        }
    }

    fn mask_sql(&self, result: &mut SqlResult) {
        let rows = match result {
            Ok(rows) => rows.rows.iter_mut().flatten(),
            Err(error) => {
                for text in error.texts_mut() {
                    self.mask_reason(text);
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

    fn mask_response(&self, response: &mut HttpResponse, body: Option<PlainBody>) {
        let is_whole = matches!(response.end, BodyEnd::Complete | BodyEnd::Trailers(_));
        if body.is_none() {
            response.body.clear();
            if is_whole {
                response.end = BodyEnd::Unknown;
            }
        }
        if self.0.is_empty() {
            return;
        }
        if let Some(mut body) = body
            && self.mask_bytes(&mut body.bytes, is_whole)
        {
            let body = body.encode();
            for (name, value) in &mut response.headers {
                if name == "content-length" && is_whole {
                    value.0 = body.len().to_string().into();
                }
            }
            let after = response.body.last().map_or(0, |(after, _)| *after);
            response.body = vec![(after, Blob(body))];
        }
        if let BodyEnd::Error(error) = &mut response.end {
            self.mask_reason(error);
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

fn responses(recording: &mut Recording) -> impl Iterator<Item = &mut HttpResponse> {
    recording
        .calls
        .iter_mut()
        .filter_map(|entry| match &mut entry.answer {
            Answer::Response(response) => Some(&mut **response),
            _ => None,
        })
}

/// Extracts the cookies and tokens from an HTTP response header.
///
/// `lookalikes` filters out harmless values that only resemble OAuth tokens.
fn header_credentials(name: &str, value: &[u8], lookalikes: &mut Lookalikes) -> Vec<String> {
    let whole = std::str::from_utf8(value)
        .ok()
        .and_then(|value| match name {
            "set-cookie" => Some(value.split(';').next()?.split_once('=')?.1),
            "authorization" => value.rsplit(' ').next(),
            _ => None,
        });
    whole.map_or_else(|| tokens(value, lookalikes), |it| vec![it.to_owned()])
}

/// Extracts the OAuth tokens from `bytes`, which may be JSON, XML, a form or a URL.
///
/// `lookalikes` filters out harmless values that only resemble tokens.
fn tokens(bytes: &[u8], lookalikes: &mut Lookalikes) -> Vec<String> {
    // The text may be incomplete, so it is scanned instead of parsed.
    let text = String::from_utf8_lossy(bytes);
    distinct(values_of(&text, is_oauth_token), lookalikes)
}

/// Extracts URL passwords and the values of credential fields from an HTTP header value or body.
///
/// `header` is the header's name, or is empty for a body. `lookalikes` filters out harmless values.
fn other_credentials(header: &str, bytes: &[u8], lookalikes: &mut Lookalikes) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    // The value of a cookie is masked without its attributes.
    let is_whole = is_credential(header) && header != "set-cookie";
    let whole = text.rsplit(' ').next().filter(|_| is_whole);
    let whole = whole.map(|value| (header, value));
    let passwords = url_passwords(&text).map(|range| ("password", &text[range]));
    let fields = whole.into_iter().chain(passwords).map(|(name, value)| {
        let (value, _) = split_token(value, |_, _| false);
        let plain = decode(value.as_bytes()).unwrap_or_else(|_| value.to_owned());
        (name, plain)
    });
    distinct(fields.chain(values_of(&text, is_credential)), lookalikes)
}

/// Collects the values to mask from `(name, value)` pairs of suspected credentials.
///
/// Skips duplicates, very short values, and values that `lookalikes` considers harmless. Stops once
/// it has more values than can be masked.
fn distinct<'a>(
    fields: impl Iterator<Item = (&'a str, String)>,
    lookalikes: &mut Lookalikes,
) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for (name, value) in fields {
        if value.len() >= MIN_HIDDEN
            && !found.contains(&value)
            && !lookalikes.includes(name, &value)
        {
            found.push(value);
        }
        // The caller cannot mask this many values.
        if found.len() > 2 * MAX_CREDENTIALS {
            break;
        }
    }
    found
}

/// Scans `text` for fields such as `name=value`, and returns those whose name satisfies
/// `is_wanted`.
fn values_of(mut text: &str, is_wanted: fn(&str) -> bool) -> impl Iterator<Item = (&str, String)> {
    // Scanning resumes after each returned value, not inside it, so that the scan takes linear
    // time.
    let is_in_name = |it: char| it.is_ascii_alphanumeric() || it == '_' || it == '-';
    std::iter::from_fn(move || {
        loop {
            let start = &text[text.find(is_in_name)?..];
            text = start.trim_start_matches(is_in_name);
            let name = &start[..start.len() - text.len()];
            // A nested form field has a name such as `user[password]`.
            let closed = ["]", "%5D", "%5d"]
                .iter()
                .find_map(|it| text.strip_prefix(it));
            text = closed.unwrap_or(text);
            if text.starts_with(['=', '"', '\\', '>'])
                && is_wanted(name)
                && let Some((value, rest)) = field_value(name, text)
            {
                text = rest;
                return Some((name, value));
            }
        }
    })
}

/// Returns a field's value and the remaining text, given the text after the field's name.
fn field_value<'a>(name: &str, text: &'a str) -> Option<(String, &'a str)> {
    form_value(text)
        .or_else(|| json_value(text))
        .or_else(|| nested_json_value(text))
        .or_else(|| xml_value(name, text))
}

/// Returns a form field's value and the remaining text, given the text after the field's name.
fn form_value(text: &str) -> Option<(String, &str)> {
    let form = text.strip_prefix('=')?;
    // The form may be the query of a URL in JSON, where a slash can be escaped.
    let (value, rest) = split_token(form, |at, it| {
        it.is_whitespace() || ("&#;,\"'<>\\".contains(it) && !form[at..].starts_with("\\/"))
    });
    let value = value.replace("\\/", "/");
    Some((decode(value.as_bytes()).unwrap_or(value), rest))
}

/// Parses the string value of a JSON field, and returns it with the remaining text. `text` must
/// start right after the field's name.
///
/// If the value's escape sequences are invalid, they are left undecoded.
fn json_value(text: &str) -> Option<(String, &str)> {
    let json = text.strip_prefix('"')?.trim_start().strip_prefix(':')?;
    let mut is_escaped = false;
    let (value, rest) = split_token(json.trim_start().strip_prefix('"')?, |_, it| {
        let is_end = it == '"' && !is_escaped;
        is_escaped = it == '\\' && !is_escaped;
        is_end
    });
    Some((unescape(value), rest))
}

/// Parses the string value of a field in double-encoded JSON, such as `\"name\":\"value\"`, and
/// returns it with the remaining text.
///
/// `text` must start right after the field's name.
fn nested_json_value(text: &str) -> Option<(String, &str)> {
    let json = text.strip_prefix("\\\"")?.trim_start().strip_prefix(':')?;
    // Whether the next character is escaped in the outer string, and in the inner string.
    let (mut outer, mut inner) = (false, false);
    let (value, rest) = split_token(json.trim_start().strip_prefix("\\\"")?, |_, it| {
        let is_end = it == '"' && !(outer && inner);
        outer = it == '\\' && !outer;
        if !outer {
            inner = it == '\\' && !inner;
        }
        is_end
    });
    let value = value.strip_suffix('\\').unwrap_or(value);
    Some((unescape(&unescape(value)), rest))
}

/// Returns the content of a JSON string without its escapes, or unchanged if it is invalid.
pub(super) fn unescape(value: &str) -> String {
    serde_json::from_str(&format!("\"{value}\"")).unwrap_or_else(|_| value.to_owned())
}

/// Returns an XML element's text and the remaining text, given the text after the element's name.
/// Returns `None` if the element has attributes or children.
fn xml_value<'a>(name: &str, text: &'a str) -> Option<(String, &'a str)> {
    let is_bracket = |_: usize, it: char| it == '<' || it == '>';
    let (value, rest) = split_token(text.strip_prefix('>')?, is_bracket);
    let (end_tag, _) = split_token(rest.strip_prefix("</")?, is_bracket);
    let is_closed = end_tag.ends_with(name);
    is_closed.then(|| (value.trim().to_owned(), rest))
}

/// Splits `text` before the first character for which `is_end(offset, character)` returns true. If
/// no such character comes within [`MAX_TOKEN`] bytes, splits there instead.
fn split_token(text: &str, mut is_end: impl FnMut(usize, char) -> bool) -> (&str, &str) {
    let mut characters = text.char_indices();
    let end = characters.find(|&(at, it)| at >= MAX_TOKEN || is_end(at, it));
    text.split_at(end.map_or(text.len(), |(at, _)| at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_form_field_is_recognised_by_its_last_name() {
        let found = values_of("a[password]=1&a%5Bsecret%5D=2&a[name]=3", is_credential);
        assert_eq!(Vec::from_iter(found.map(|it| it.1)), ["1", "2"]);
    }
}
