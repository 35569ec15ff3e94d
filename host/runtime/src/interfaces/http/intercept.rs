//! Passes a request through a test's [`Interceptor`]. Both bodies are buffered whole.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use tokio::time::sleep;
use wasmtime_wasi_http::{Error, RequestOptions, Result, WasiBody};

use super::send::Client;
use super::{Bounded, Driver, FIRST_BYTE_TIME, MAX_BODY, errors};
use crate::network::intercept::{HttpOutcome, Interceptor, WholeRequest, WholeResponse};

pub(super) async fn exchange(
    interceptor: Arc<dyn Interceptor>,
    client: Client,
    request: Request<WasiBody>,
    times: RequestOptions,
) -> Result<(Response<WasiBody>, Driver)> {
    let (mut head, body) = request.into_parts();
    let over = || Error::HttpRequestBodySize(Some(MAX_BODY));
    let body = Bounded::new(body, MAX_BODY, over).collect().await?;
    let whole = WholeRequest {
        method: head.method.to_string(),
        url: head.uri.to_string(),
        body: body.to_bytes(),
    };
    let timeout = times.first_byte_timeout.unwrap_or(FIRST_BYTE_TIME);
    let outcome = match interceptor.answer(&whole) {
        Some(outcome) => outcome,
        None => {
            // A compressed response could be neither reviewed nor searched for credentials.
            let encoding = head.headers.get(ACCEPT_ENCODING);
            if encoding.is_some_and(|value| value != "identity") {
                head.headers.remove(ACCEPT_ENCODING);
            }
            let request = Request::from_parts(head, full(whole.body.clone()));
            let number = interceptor.record_request(&whole);
            let outcome = match send(client, request, times).await {
                Ok(response) => HttpOutcome::Response(response),
                Err(error) => HttpOutcome::Failure(errors::write(&error)),
            };
            interceptor.record_outcome(number, &whole, &outcome);
            outcome
        }
    };
    let whole = match outcome {
        HttpOutcome::Response(whole) => whole,
        HttpOutcome::Failure(text) => return Err(errors::read(&text)),
        HttpOutcome::Abandoned => {
            // The handler's own timer must end the wait, as it did in the recorded run.
            sleep(timeout).await;
            return Err(Error::ConnectionReadTimeout);
        }
    };
    let response = response_of(whole).map_err(|_invalid| Error::HttpProtocolError)?;
    Ok((response, Box::new(ready(Ok(()))) as Driver))
}

async fn send(
    client: Client,
    request: Request<WasiBody>,
    times: RequestOptions,
) -> Result<WholeResponse> {
    let (response, _driver) = client.send(request, times).await?;
    let (head, body) = response.into_parts();
    // An incomplete body is discarded, because a truncated credential could not be redacted.
    let body = body.collect().await;
    let body_error = body.as_ref().err().map(errors::write);
    let body = body.unwrap_or_default();
    Ok(WholeResponse {
        status: head.status.as_u16(),
        headers: pairs(&head.headers),
        trailers: body.trailers().map(pairs).unwrap_or_default(),
        body: body.to_bytes(),
        body_error,
    })
}

fn response_of(whole: WholeResponse) -> http::Result<Response<WasiBody>> {
    let mut body = full(whole.body);
    if let Some(text) = &whole.body_error {
        body = body
            .with_trailers(ready(Some(Err(errors::read(text)))))
            .boxed_unsync();
    } else if !whole.trailers.is_empty() {
        let trailers = ready(Some(Ok(header_map(&whole.trailers)?)));
        body = body.with_trailers(trailers).boxed_unsync();
    }
    let mut response = Response::builder().status(whole.status).body(body)?;
    *response.headers_mut() = header_map(&whole.headers)?;
    Ok(response)
}

fn pairs(fields: &HeaderMap) -> Vec<(String, Bytes)> {
    (fields.iter())
        .map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())))
        .collect()
}

fn header_map(pairs: &[(String, Bytes)]) -> http::Result<HeaderMap> {
    let mut fields = HeaderMap::new();
    for (name, value) in pairs {
        fields.try_append(HeaderName::try_from(name)?, HeaderValue::from_bytes(value)?)?;
    }
    Ok(fields)
}

fn full(bytes: Bytes) -> WasiBody {
    let body = Full::new(bytes);
    body.map_err(|never| match never {}).boxed_unsync()
}
