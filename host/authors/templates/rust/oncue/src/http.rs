//! Requests to the origins of the manifest's `grants.http`, with whole bodies. Redirects are
//! followed if their targets are granted too.
//!
//! A failure does not undo a request, so send the message's id as an idempotency key.

use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::wit::oncue::handler::types::Error;
use crate::wit::wasi::http::outgoing_handler;
use crate::wit::wasi::http::types::{
    ErrorCode, Fields, FutureIncomingResponse, IncomingResponse, Method, OutgoingBody,
    OutgoingRequest, RequestOptions, Scheme,
};
use crate::wit::wasi::io::streams::StreamError;
use crate::{Body, Refusal};

mod redirect;

/// The maximum number of redirects that one request follows.
const MAX_REDIRECTS: usize = 10;

/// The maximum size of one blocking write in WASI, in bytes. Reads use the same size.
const WRITE: usize = 4096;
const READ: u64 = 65536;

/// Sends a GET request.
pub fn get(url: &str) -> Result<Response, Refusal> {
    Request::new("GET", url).send("")
}

/// Sends a POST request.
pub fn post(url: &str, body: impl Body) -> Result<Response, Refusal> {
    Request::new("POST", url).send(body)
}

/// A request with any method, headers or a time limit.
#[must_use = "call `send`"]
pub struct Request {
    method: String,
    url: String,
    headers: Vec<(String, Vec<u8>)>,
    timeout: Option<Duration>,
    follows_redirects: bool,
}

impl Request {
    /// Begins a request.
    pub fn new(method: &str, url: &str) -> Self {
        Self {
            method: method.to_ascii_uppercase(),
            url: url.to_owned(),
            headers: Vec::new(),
            timeout: None,
            follows_redirects: true,
        }
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_ascii_lowercase(), value.into()));
        self
    }

    /// Sets the timeout for connecting, for the first byte, and between parts of the response.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Returns a redirect as the response, instead of following it.
    pub fn without_redirects(mut self) -> Self {
        self.follows_redirects = false;
        self
    }

    /// Sends the request and waits for the response, of any status. Pass `""` for no body.
    pub fn send(self, body: impl Body) -> Result<Response, Refusal> {
        self.start(body)?.wait()
    }

    /// Sends the request without waiting for the response. Up to eight requests can overlap.
    pub fn start<B: Body>(mut self, body: B) -> Result<Pending, Refusal> {
        let bytes = body.encode()?;
        if let Some(content_type) = B::CONTENT_TYPE {
            self.default_header("content-type", content_type);
        }
        // The host would cut the body at a smaller length, and the server would accept that part.
        let is_short = |value: &[u8]| {
            let declared = String::from_utf8_lossy(value).trim().parse::<usize>();
            declared.is_ok_and(|length| length < bytes.len())
        };
        self.headers
            .retain(|(name, value)| name != "content-length" || !is_short(value));
        if !bytes.is_empty() || ["POST", "PUT", "PATCH"].contains(&self.method.as_str()) {
            self.default_header("content-length", &bytes.len().to_string());
        }
        Ok(Pending {
            future: self.transmit(&bytes)?,
            request: self,
            body: bytes,
        })
    }

    fn transmit(&self, bytes: &[u8]) -> Result<FutureIncomingResponse, Refusal> {
        let invalid = |()| Refusal::other("the request's method, URL or a header is not valid");
        let (request, options) = self.prepare().map_err(invalid)?;
        let body = request.body().expect("taken once");
        let future = outgoing_handler::handle(request, Some(options)).map_err(refusal)?;
        let stream = body.write().expect("taken once");
        // When the other side stops reading, the response, or its error, says why.
        let mut pieces = bytes.chunks(WRITE);
        let _ = pieces.try_for_each(|piece| stream.blocking_write_and_flush(piece));
        drop(stream);
        let _ = OutgoingBody::finish(body, None);
        Ok(future)
    }

    fn default_header(&mut self, name: &str, value: &str) {
        if !self.headers.iter().any(|(key, _)| key == name) {
            self.headers.push((name.to_owned(), value.into()));
        }
    }

    fn prepare(&self) -> Result<(OutgoingRequest, RequestOptions), ()> {
        let url = self.url.split('#').next().unwrap_or_default();
        let (scheme, rest) = match url.split_once("://") {
            Some(("http", rest)) => (Scheme::Http, rest),
            Some(("https", rest)) => (Scheme::Https, rest),
            _ => return Err(()),
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
        let request = OutgoingRequest::new(Fields::from_list(&self.headers).map_err(drop)?);
        request.set_method(&Method::Other(self.method.clone()))?;
        request.set_scheme(Some(&scheme))?;
        request.set_authority(Some(authority))?;
        request.set_path_with_query(Some(&path))?;
        let options = RequestOptions::new();
        let nanoseconds = self.timeout.and_then(|it| it.as_nanos().try_into().ok());
        options.set_connect_timeout(nanoseconds)?;
        options.set_first_byte_timeout(nanoseconds)?;
        options.set_between_bytes_timeout(nanoseconds)?;
        Ok((request, options))
    }
}

/// A request that has been sent.
#[must_use = "dropping a `Pending` cancels its request; call `wait` to get the response"]
pub struct Pending {
    future: FutureIncomingResponse,
    request: Request,
    body: Vec<u8>,
}

impl Pending {
    /// Waits for the response, whatever its status.
    pub fn wait(mut self) -> Result<Response, Refusal> {
        let mut redirects = 0;
        loop {
            self.future.subscribe().block();
            let incoming = self.future.get().expect("ready").expect("taken once");
            let response = Response::read(&incoming.map_err(refusal)?)?;
            let location = redirect::location(&response);
            let Some(location) = location.filter(|_| self.request.follows_redirects) else {
                return Ok(response);
            };
            if redirects == MAX_REDIRECTS {
                let reason = format!("the request was redirected more than {MAX_REDIRECTS} times");
                return Err(Refusal::other(reason));
            }
            redirects += 1;
            redirect::follow(&mut self.request, &mut self.body, response.status, location);
            self.future = self.request.transmit(&self.body)?;
        }
    }
}

fn refusal(code: ErrorCode) -> Refusal {
    const DENIED: &str = "the request is denied; add its origin to grants.http";
    match code {
        ErrorCode::HttpRequestDenied => Error::NotGranted(DENIED.to_owned()).into(),
        code => Refusal::other(format!("the request failed: {code}").replace("ErrorCode::", "")),
    }
}

/// A whole response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
    headers: Vec<(String, Vec<u8>)>,
}

impl Response {
    fn read(incoming: &IncomingResponse) -> Result<Self, Refusal> {
        let mut response = Self {
            status: incoming.status(),
            body: Vec::new(),
            headers: incoming.headers().entries(),
        };
        let body = incoming.consume().expect("taken once");
        let stream = body.stream().expect("taken once");
        loop {
            match stream.blocking_read(READ) {
                Ok(bytes) => response.body.extend(bytes),
                Err(StreamError::Closed) => return Ok(response),
                Err(_) => return Err(Refusal::other("the body of the response broke off")),
            }
        }
    }

    /// Returns an error unless the status is from 200 to 299.
    pub fn error_for_status(self) -> Result<Self, Refusal> {
        match self.status {
            200..300 => Ok(self),
            status => Err(Refusal::other(format!("the response has status {status}"))),
        }
    }

    /// Returns the first value of a header, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        let (_, value) = headers.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        str::from_utf8(value).ok()
    }

    /// Returns the body as text.
    pub fn text(&self) -> Result<&str, Refusal> {
        str::from_utf8(&self.body).map_err(|_| Refusal::other("the response is not UTF-8"))
    }

    /// Parses the body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        let misfit = |error| format!("the response is not the expected JSON: {error}");
        serde_json::from_slice(&self.body).map_err(|error| Refusal::other(misfit(error)))
    }
}
