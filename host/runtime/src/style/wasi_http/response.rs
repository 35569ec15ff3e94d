//! Reads an HTTP handler's response within size limits, and converts it to the message's outcome.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt;
use oncue_core::escape::decode;
use oncue_core::outcome::{Failure, Outcome};
use oncue_core::quantity::format_bytes;
use oncue_core::time::Millis;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::task::Delivered;
use tokio::sync::oneshot::Receiver;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

use super::super::output;
use super::request::PROPERTY_PREFIX;
use crate::interfaces::Guest;
use crate::interfaces::caller::CallResult;
use crate::interfaces::types::MAX_REASON;
use crate::sink::cut;
use crate::stop::Stop;

/// The maximum size of an HTTP handler's response body, in bytes. The body becomes a message on the
/// output queue, so that queue's size limit also applies.
const MAX_BODY: u64 = 64 << 20;

/// The number of bytes from the start of an error response's body that are used as the reason.
const MAX_SHOWN: usize = 512;

/// The maximum delay that a `retry-after` header may request, in milliseconds (seven days).
const MAX_RETRY_AFTER: Millis = 7 * 24 * 3_600_000;

/// The response header with which a handler rejects its message.
const REJECT: &str = "oncue-reject";

/// The response that an HTTP handler produced.
pub(super) enum HandlerResponse {
    /// A complete response: status, headers and body. The body of a failure is truncated.
    Complete(StatusCode, HeaderMap, Bytes),
    /// The handler produced no usable response. The text says what the handler did, such as
    /// "returned without a response".
    Unusable(String),
}

/// Records how far an HTTP handler got with its response, for the error message if the response is
/// left unfinished. Holds the status code once the handler has sent it, and 0 before that.
#[derive(Default)]
pub(super) struct Progress(AtomicU16);

impl Progress {
    /// Describes the failure of an HTTP handler that returned too early: either before sending a
    /// response, or before finishing the response body.
    pub(super) fn left_open(&self) -> HandlerResponse {
        match self.0.load(Ordering::Relaxed) {
            0 => never(),
            status => HandlerResponse::Unusable(format!(
                "answered {status} but returned before it had finished the response body; call \
                 outgoing-body.finish"
            )),
        }
    }
}

fn never() -> HandlerResponse {
    let why = "returned without a response; call response-outparam.set";
    HandlerResponse::Unusable(why.to_owned())
}

/// Returns whether the response reports that the message was handled successfully.
fn is_handled(status: StatusCode, headers: &HeaderMap) -> bool {
    status.is_success() && !headers.contains_key(REJECT)
}

/// Reads the handler's response to its end.
///
/// # Errors
/// Terminates the guest if the body exceeds [`MAX_BODY`].
pub(super) async fn gather(
    receiver: Receiver<Result<Response<HyperOutgoingBody>, ErrorCode>>,
    progress: &Progress,
) -> wasmtime::Result<HandlerResponse> {
    let (parts, mut body) = match receiver.await {
        Ok(Ok(response)) => response.into_parts(),
        Ok(Err(error)) => {
            return Ok(HandlerResponse::Unusable(format!(
                "answered with the error {error:?}"
            )));
        }
        Err(_never) => return Ok(never()),
    };
    let (status, headers) = (parts.status, parts.headers);
    progress.0.store(status.as_u16(), Ordering::Relaxed);
    let most = if is_handled(status, &headers) {
        usize::MAX
    } else {
        MAX_SHOWN
    };
    let (mut kept, mut size) = (Vec::new(), 0_u64);
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return Ok(HandlerResponse::Unusable(format!(
                "answered {} but abandoned the response body; call outgoing-body.finish",
                status.as_u16()
            )));
        };
        // Trailers are ignored.
        let Ok(data) = frame.into_data() else {
            continue;
        };
        size += data.len() as u64;
        if size > MAX_BODY {
            let most = format_bytes(MAX_BODY);
            let detail =
                format!("answered with a body of more than {most}; send a smaller response");
            return Err(Stop::limit(Outcome::OutputLimit, detail).into());
        }
        let room = most.saturating_sub(kept.len());
        kept.extend_from_slice(&data[..data.len().min(room)]);
    }
    Ok(HandlerResponse::Complete(status, headers, kept.into()))
}

/// Converts an HTTP handler's response to the outcome of its input `message`: success, retry or
/// rejection. On success, also sends the response body as an output message.
pub(super) async fn settle(
    guest: &mut Guest,
    message: &Delivered,
    answered: HandlerResponse,
) -> CallResult {
    let (status, headers, body) = match answered {
        HandlerResponse::Complete(status, headers, body) => (status, headers, body),
        HandlerResponse::Unusable(reason) => {
            let (reason, after) = (format!("the handler {}", cut(&reason, MAX_REASON)), None);
            return Ok(Err(Failure::Retry { reason, after }));
        }
    };
    if let Some(reason) = headers.get(REJECT) {
        let reason = text(reason.as_bytes());
        let reason = if reason.is_empty() {
            failure_reason(status, &body)
        } else {
            cut(&reason, MAX_REASON)
        };
        return Ok(Err(Failure::Reject(reason)));
    }
    if !status.is_success() {
        let (reason, after) = (failure_reason(status, &body), retry_after(&headers));
        return Ok(Err(Failure::Retry { reason, after }));
    }
    if status == StatusCode::NO_CONTENT {
        return output::reply_empty(guest, message, options(&headers)).await;
    }
    let put = guest
        .session()?
        .put_output_async(message, body.clone(), options(&headers))
        .await;
    match put {
        Ok(Some(_)) => {}
        Ok(None) if body.is_empty() => {}
        Ok(None) => guest.log.line(&String::from_utf8_lossy(&body)),
        Err(error) => return output::refused(guest, error),
    }
    Ok(Ok(()))
}

/// Percent-decodes a header value as UTF-8. If the result is not valid UTF-8, returns the undecoded
/// value with invalid bytes replaced.
fn text(value: &[u8]) -> String {
    decode(value).unwrap_or_else(|_| String::from_utf8_lossy(value).into_owned())
}

/// Formats the status and the start of the body as a reason, such as `answered 503: busy`.
fn failure_reason(status: StatusCode, body: &[u8]) -> String {
    let mut failure_reason = format!("answered {}", status.as_u16());
    let body = String::from_utf8_lossy(&body[..body.len().min(MAX_SHOWN)]);
    let body = body.trim();
    if !body.is_empty() {
        // Cannot fail: it is a String.
        let _ = write!(failure_reason, ": {body}");
    }
    failure_reason
}

/// Returns the delay from the `retry-after` header in milliseconds. The date form is ignored.
fn retry_after(headers: &HeaderMap) -> Option<Millis> {
    let seconds: u64 = headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(seconds.saturating_mul(1000).min(MAX_RETRY_AFTER))
}

/// Builds the put options for the message that is made from an HTTP handler's response. The
/// message's content type and properties are taken from the response's `headers`.
fn options(headers: &HeaderMap) -> PutOptions {
    let properties = headers.iter().filter_map(|(name, value)| {
        let name = name.as_str().strip_prefix(PROPERTY_PREFIX)?;
        Some((text(name.as_bytes()), text(value.as_bytes())))
    });
    let mut properties = Vec::from_iter(properties);
    // A consumer cannot read a compressed body without this header. `/v1` stores it likewise.
    let name = CONTENT_ENCODING.to_string();
    if properties.iter().all(|(known, _)| *known != name) {
        let codings = headers.get_all(CONTENT_ENCODING).iter();
        let codings = codings.filter(|it| !it.as_bytes().eq_ignore_ascii_case(b"identity"));
        properties.extend(codings.map(|it| (name.clone(), text(it.as_bytes()))));
    }
    PutOptions {
        content_type: headers.get(CONTENT_TYPE).map(|it| text(it.as_bytes())),
        properties,
        ..PutOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &str)| {
            let value = value.parse().expect("a value");
            (http::HeaderName::from_static(name), value)
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn retry_after_is_a_number_of_seconds_and_has_a_bound() {
        let check = |value: &str, wanted: Option<Millis>| {
            assert_eq!(retry_after(&headers(&[("retry-after", value)])), wanted);
        };
        check("7", Some(7_000));
        check("0", Some(0));
        check("18446744073709551615", Some(MAX_RETRY_AFTER));
        check("Fri, 31 Dec 1999 23:59:59 GMT", None);
        check("-1", None);
        assert_eq!(retry_after(&HeaderMap::new()), None);
    }

    #[test]
    fn a_reason_is_the_status_and_how_the_body_begins() {
        let long = "x".repeat(2 * MAX_SHOWN);
        assert_eq!(
            failure_reason(StatusCode::SERVICE_UNAVAILABLE, b" busy\n"),
            "answered 503: busy"
        );
        assert_eq!(failure_reason(StatusCode::NOT_FOUND, b""), "answered 404");
        let shown = failure_reason(StatusCode::FOUND, long.as_bytes());
        assert_eq!(shown.len(), "answered 302: ".len() + MAX_SHOWN);
    }

    #[test]
    fn an_answer_carries_its_type_and_properties() {
        let options = options(&headers(&[
            ("content-type", "application/json"),
            ("oncue-property-region", "e%75"),
            ("oncue-property-%52egion", "us"),
            ("x-other", "y"),
            ("content-encoding", "gzip"),
        ]));
        assert_eq!(options.content_type.as_deref(), Some("application/json"));
        let mut properties = options.properties;
        properties.sort();
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let encoding = pair("content-encoding", "gzip");
        assert_eq!(
            properties,
            [pair("Region", "us"), encoding, pair("region", "eu")]
        );
    }
}
