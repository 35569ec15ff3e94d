//! HTTP exchanges in `responses.json`. A request's headers are neither stored nor compared.

use bytes::Bytes;
use oncue_manager::contract::secrets::compression::{MAX_DECOMPRESSED, PlainBody};
use oncue_manager::contract::secrets::credentials::is_credential;
use oncue_runtime::network::intercept::{HttpOutcome, Interceptor, WholeRequest, WholeResponse};
use oncue_runtime::plugin::Digest;
use oncue_terminal::properties::{add_property, property_pairs};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::masking::{Masks, REDACTED, without_ids};
use super::tape::Exchange;
use super::{Outside, RESPONSES};
use crate::handler_tests::body::InputBody;

/// The size in bytes above which a request's body is stored as a digest.
const MAX_INLINE: usize = 64 << 10;

/// The response headers that describe one transfer instead of the resource.
const NOT_RECORDED: [&str; 4] = ["connection", "date", "keep-alive", "transfer-encoding"];

const CONTENT_LENGTH: &str = "content-length";

/// The `error` of a request that had no response when the handler stopped waiting.
const ABANDONED: &str = "abandoned";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct HttpExchange {
    /// The method and the URL, separated by a space.
    request: String,
    /// The request's body as text, or the digests of its parts.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    request_body: Value,
    /// The response's status, which is 200 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    headers: Map<String, Value>,
    #[serde(flatten)]
    body: InputBody,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    trailers: Map<String, Value>,
    /// Whether each character of a header or trailer value stands for one byte, instead of UTF-8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    latin1_headers: bool,
    /// The `wasi:http` error that occurs instead of a response, such as `connection-refused`.
    /// It may also be [`ABANDONED`].
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The `wasi:http` error that occurs at the end of the response's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_error: Option<String>,
}

impl HttpExchange {
    /// Returns whether a value in the response is redacted.
    pub(super) fn has_redacted_value(&self) -> bool {
        serde_json::to_string(&(&self.headers, &self.body, &self.trailers))
            .is_ok_and(|it| it.contains(REDACTED))
    }
}

impl Exchange for HttpExchange {
    const HOW_TO_RECORD: &'static str = "oncue test --record";

    fn head(&self) -> String {
        self.request.clone()
    }

    fn arguments(&self) -> &[Value] {
        std::slice::from_ref(&self.request_body)
    }

    fn arguments_mut(&mut self) -> &mut [Value] {
        std::slice::from_mut(&mut self.request_body)
    }

    /// A handler may cancel a request so soon that the request never reaches the interceptor.
    fn is_optional(&self) -> bool {
        self.error.as_deref() == Some(ABANDONED)
    }
}

impl HttpExchange {
    /// Returns an exchange that has only its request.
    fn begin(request: &WholeRequest, masks: &Masks) -> Self {
        Self::masked(request, |url| masks.url(url), |body| masks.body(body))
    }

    /// Returns the exchange to record for a request and its outcome.
    fn complete(request: &WholeRequest, outcome: &HttpOutcome, masks: &Masks) -> Self {
        let mut exchange = Self::begin(request, masks);
        match outcome {
            HttpOutcome::Response(response) => exchange.set_response(response, masks),
            HttpOutcome::Failure(error) => exchange.error = Some(error.clone()),
            HttpOutcome::Abandoned => exchange.error = Some(ABANDONED.to_owned()),
        }
        exchange
    }

    /// Like [`Self::begin`], but keeps the values of fields that are only named like credentials.
    fn begin_unredacted(request: &WholeRequest, masks: &Masks) -> Self {
        let mask = |text: &str| masks.secrets(text);
        Self::masked(request, mask, mask)
    }

    fn masked(
        request: &WholeRequest,
        mask_url: impl Fn(&str) -> String,
        mask_body: impl Fn(&str) -> String,
    ) -> Self {
        let url = without_ids(&mask_url(&without_default_port(&request.url)));
        let text_of =
            |bytes: &[u8]| Some(without_ids(&mask_body(std::str::from_utf8(bytes).ok()?)));
        let digest_of = |bytes: &[u8]| {
            let text = text_of(bytes);
            format!(
                "sha256:{}",
                Digest::of(text.as_ref().map_or(bytes, String::as_bytes))
            )
        };
        let request_body = match text_of(&request.body) {
            Some(text) if text.is_empty() => Value::Null,
            Some(text) if text.len() <= MAX_INLINE => with_fixed_boundary(text).into(),
            _ => match &parts_of(&request.body)[..] {
                [whole] => digest_of(whole).into(),
                parts => parts.iter().copied().map(digest_of).collect(),
            },
        };
        Self {
            request: format!("{} {url}", request.method),
            request_body,
            ..Self::default()
        }
    }

    /// Returns the value to record for a header or a trailer.
    fn field_text(&self, name: &str, value: &[u8], masks: &Masks) -> String {
        if is_credential(name) {
            REDACTED.to_owned()
        } else if self.latin1_headers {
            masks.url(&String::from_iter(
                masks.bytes(value).into_iter().map(char::from),
            ))
        } else {
            masks.url(&String::from_utf8_lossy(value))
        }
    }

    /// Converts recorded headers or trailers to the bytes that the handler receives.
    fn field_bytes(&self, fields: &Map<String, Value>) -> Result<Vec<(String, Bytes)>, String> {
        let convert = |(name, text): (String, String)| {
            if !self.latin1_headers {
                return Ok((name, text.into()));
            }
            match text.chars().map(u8::try_from).collect() {
                Ok(bytes) => Ok((name, bytes)),
                Err(_) => Err(format!(
                    "has a character outside Latin-1 in the header \"{name}\"; replace the \
                     character, or remove latin1-headers"
                )),
            }
        };
        property_pairs(fields)?.into_iter().map(convert).collect()
    }

    fn set_response(&mut self, response: &WholeResponse, masks: &Masks) {
        self.status = Some(response.status);
        let mut fields = response.headers.iter().chain(&response.trailers);
        self.latin1_headers = fields.any(|(_, value)| std::str::from_utf8(value).is_err());
        for (name, value) in &response.headers {
            // Masking may change a body's length, but the response to HEAD has only this header.
            let is_derived = name == CONTENT_LENGTH && !response.body.is_empty();
            if is_derived || NOT_RECORDED.contains(&name.as_str()) {
                continue;
            }
            let text = self.field_text(name, value, masks);
            add_property(&mut self.headers, name, text);
        }
        for (name, value) in &response.trailers {
            let text = self.field_text(name, value, masks);
            add_property(&mut self.trailers, name, text);
        }
        if response.body_error.is_some() {
            self.body_error.clone_from(&response.body_error);
            return;
        }
        // A server may compress a body although the request did not ask for that.
        let headers = response
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), &value[..]));
        let mut budget = MAX_DECOMPRESSED;
        let Some(plain) = PlainBody::decode(headers, response.body.clone(), &mut budget) else {
            self.body = InputBody::of(REDACTED.as_bytes());
            return;
        };
        let masked = match std::str::from_utf8(&plain.bytes) {
            Ok(text) => masks.body(text).into_bytes(),
            Err(_) => masks.bytes(&plain.bytes),
        };
        if masked == plain.bytes {
            self.body = InputBody::of(&response.body);
        } else {
            // The body is stored decompressed, so that the author can replace redacted values.
            self.headers.retain(|name, _| name != "content-encoding");
            self.body = InputBody::of(&masked);
        }
    }
}

/// Replaces the boundary of a multipart body, because it is random.
fn with_fixed_boundary(body: String) -> String {
    let lines = || body.split("\r\n");
    let first = lines().find(|it| it.starts_with("--")).unwrap_or_default();
    if first.is_empty() || !lines().any(|it| it.strip_prefix(first) == Some("--")) {
        return body;
    }
    let fixed = lines().map(|line| match line.strip_prefix(first) {
        Some("") => "--boundary",
        Some("--") => "--boundary--",
        _ => line,
    });
    Vec::from_iter(fixed).join("\r\n")
}

/// Splits a multipart body at its boundary, which is random and must not affect a digest. Any other
/// body is one part.
fn parts_of(body: &[u8]) -> Vec<&[u8]> {
    let mut lines = body.split_inclusive(|byte| *byte == b'\n');
    let first = lines.next().unwrap_or_default();
    let Some(boundary) = first
        .strip_suffix(b"\r\n")
        .filter(|it| it.starts_with(b"--"))
    else {
        return vec![body];
    };
    let (mut parts, mut start, mut end) = (Vec::new(), first.len(), first.len());
    for line in lines {
        if line.starts_with(boundary) {
            parts.push(&body[start..end]);
            start = end + boundary.len();
        }
        end += line.len();
    }
    match body[start..].trim_ascii_end() {
        b"--" => parts,
        _ => vec![body],
    }
}

impl Outside {
    fn outcome(&self, exchange: &HttpExchange) -> Result<HttpOutcome, String> {
        match exchange.error.as_deref() {
            Some(ABANDONED) => return Ok(HttpOutcome::Abandoned),
            Some(error) => return Ok(HttpOutcome::Failure(error.to_owned())),
            None => {}
        }
        let body = exchange.body.bytes(&self.folder)?;
        let mut headers = exchange.field_bytes(&exchange.headers)?;
        // A response with trailers is chunked, and the full length of a failed body is unknown.
        let has_length = exchange.trailers.is_empty() && exchange.body_error.is_none();
        if has_length && !exchange.headers.contains_key(CONTENT_LENGTH) {
            headers.push((CONTENT_LENGTH.to_owned(), body.len().to_string().into()));
        }
        Ok(HttpOutcome::Response(WholeResponse {
            status: exchange.status.unwrap_or(200),
            headers,
            body,
            trailers: exchange.field_bytes(&exchange.trailers)?,
            body_error: exchange.body_error.clone(),
        }))
    }
}

impl Interceptor for Outside {
    fn answer(&self, request: &WholeRequest) -> Option<HttpOutcome> {
        if self.http.is_live() {
            return None;
        }
        // An author may write the expected value of a field such as `card_token` into the file.
        let mut wanted = HttpExchange::begin_unredacted(request, &self.masks);
        if !self.http.can_play(&wanted) {
            // The file may contain a dummy secret in an encoded form.
            wanted = HttpExchange::begin_unredacted(request, &Masks::default());
        }
        if !self.http.can_play(&wanted) {
            wanted = HttpExchange::begin(request, &self.masks);
        }
        let found = self.http.play(&wanted);
        let outcome = found.and_then(|exchange| {
            let request = &exchange.request;
            let invalid = |fault| format!("{RESPONSES}: the response to {request} {fault}");
            let outcome = self.outcome(&exchange);
            outcome.map_err(|it| self.http.report(invalid(it))).ok()
        });
        let missing = || HttpOutcome::Failure(format!("internal-error not in {RESPONSES}"));
        Some(outcome.unwrap_or_else(missing))
    }

    fn record_request(&self, request: &WholeRequest) -> usize {
        // The request counts as abandoned until its outcome is known.
        let exchange = HttpExchange::complete(request, &HttpOutcome::Abandoned, &self.masks);
        self.http.record(exchange)
    }

    fn record_outcome(&self, number: usize, request: &WholeRequest, outcome: &HttpOutcome) {
        let exchange = HttpExchange::complete(request, outcome, &self.masks);
        self.http.replace(number, exchange);
    }
}

fn without_default_port(url: &str) -> String {
    let shortened = [("https://", ":443"), ("http://", ":80")].map(|(scheme, port)| {
        let (authority, path) = url.strip_prefix(scheme)?.split_once('/')?;
        Some(format!("{scheme}{}/{path}", authority.strip_suffix(port)?))
    });
    let shortened = shortened.into_iter().flatten().next();
    shortened.unwrap_or_else(|| url.to_owned())
}
