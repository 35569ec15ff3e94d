//! Builds the response for one message, either as its raw body with its fields in headers, or as
//! JSON.

use std::io;

use axum::body::Body as ResponseBody;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use oncue_core::message::{Body, Message};
use oncue_service::operations::Contents;
use oncue_service::{Session, run_blocking};
use tokio::sync::mpsc;

use crate::endpoints::is_api;
use crate::json_answer::{JsonAnswer, Shape};
use crate::reply::RouteResult;
use crate::stream::Parts;
use crate::wire::cloud_event::essence;
use crate::wire::message::{MessageContext, headers as message_headers};

/// The size of the chunks in which a large body is read from the store, in bytes.
const PART: u64 = 256 << 10;

/// The number of chunks that are buffered for one slow client.
const WAITING_PARTS: usize = 2;

/// Returns whether the `accept` header explicitly lists JSON.
pub(crate) fn wants_json(headers: &HeaderMap) -> bool {
    accepts(headers, "application/json")
}

/// Returns whether the request comes from a browser that expects an HTML page.
pub(crate) fn wants_page(path: &str, headers: &HeaderMap) -> bool {
    !is_api(path) && accepts(headers, "text/html")
}

/// Returns whether the `accept` header explicitly lists a media type. Wildcards and entries with
/// `q=0` do not count.
pub(crate) fn accepts(headers: &HeaderMap, media_type: &str) -> bool {
    let accepted = headers.get_all(header::ACCEPT);
    accepted
        .iter()
        .filter_map(|value| value.to_str().ok())
        .any(|value| {
            value.split(',').any(|range| {
                let is_refused = range.split(';').skip(1).any(|parameter| {
                    matches!(parameter.trim(), "q=0" | "q=0.0" | "q=0.00" | "q=0.000")
                });
                essence(range) == media_type && !is_refused
            })
        })
}

/// Returns one message in the format that the request's `accept` header selects.
pub(crate) async fn one(
    session: &Session,
    message: &Message,
    context: MessageContext<'_>,
    asked: &HeaderMap,
) -> RouteResult<Response> {
    if wants_json(asked) {
        let error = context.state.and_then(|state| {
            let is_forwarded = crate::homes::is_forwarded(asked);
            session.messages().last_error(message, state, is_forwarded)
        });
        return JsonAnswer::new(Shape::Object, [(message, context)])
            .with_last_error(error)
            .respond(session)
            .await;
    }
    let mut headers = message_headers(message, context);
    // A body is untrusted, so a browser must not sniff its type or run it.
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("sandbox"),
    );
    let body = match &message.body {
        Body::Whole(bytes) => ResponseBody::from(bytes.clone()),
        stored @ Body::Stored { size, .. } => {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(*size));
            in_parts(session.messages().contents(), stored.clone())
        }
    };
    Ok((headers, body).into_response())
}

/// Streams a large body at the client's pace. If the message is removed meanwhile, the response
/// ends short of its declared length, which clients detect.
fn in_parts(contents: Contents, body: Body) -> ResponseBody {
    let (sender, receiver) = mpsc::channel::<io::Result<Bytes>>(WAITING_PARTS);
    tokio::spawn(async move {
        let mut offset = 0;
        while offset < body.len() {
            let part = part(&contents, &body, offset).await;
            let end = part.is_err();
            offset += part.as_ref().map_or(0, |bytes| bytes.len() as u64);
            if sender.send(part).await.is_err() || end {
                return;
            }
        }
    });
    ResponseBody::from_stream(Parts(receiver))
}

async fn part(contents: &Contents, body: &Body, offset: u64) -> io::Result<Bytes> {
    let (contents, body) = (contents.clone(), body.clone());
    let read = run_blocking(move || contents.read_body(&body, offset, PART)).await;
    match read.flatten() {
        Ok(bytes) if bytes.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
        read => read.map_err(io::Error::other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(accept: &str, json: bool) {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, accept.parse().expect("a value"));
        assert_eq!(wants_json(&headers), json, "{accept}");
    }

    #[test]
    fn json_is_answered_when_it_is_named() {
        check("application/json", true);
        check("text/plain, Application/JSON;q=0.5", true);
        check("application/json; charset=utf-8", true);
        check("*/*", false);
        check("application/json;q=0", false);
        check("application/jsonp", false);
    }
}
