//! Passes a request through a test's [`Interceptor`]. Both bodies are buffered whole.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use http::header::ACCEPT_ENCODING;
use http::{Request, Response};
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
    let mut response = Response::builder().status(whole.status);
    for (name, value) in &whole.headers {
        response = response.header(name.as_str(), &value[..]);
    }
    let response = response.body(full(whole.body));
    let response = response.map_err(|_invalid| Error::HttpProtocolError)?;
    Ok((response, Box::new(ready(Ok(()))) as Driver))
}

async fn send(
    client: Client,
    request: Request<WasiBody>,
    times: RequestOptions,
) -> Result<WholeResponse> {
    let (response, _driver) = client.send(request, times).await?;
    let (head, body) = response.into_parts();
    let body = body.collect().await?;
    // A handler could take a response without its trailers for a success.
    if body.trailers().is_some_and(|it| !it.is_empty()) {
        let text = "a response with trailers cannot be recorded; add it to responses.json by hand";
        return Err(Error::InternalError(Some(text.to_owned())));
    }
    let body = body.to_bytes();
    let headers = head.headers.iter();
    let headers = headers.map(|(name, value)| {
        let value = Bytes::copy_from_slice(value.as_bytes());
        (name.to_string(), value)
    });
    Ok(WholeResponse {
        status: head.status.as_u16(),
        headers: headers.collect(),
        body,
    })
}

fn full(bytes: Bytes) -> WasiBody {
    let body = Full::new(bytes);
    body.map_err(|never| match never {}).boxed_unsync()
}
