//! `wasi:http`: the types, and outgoing requests to the origins in `grants.http`.
//!
//! Any component may import the interface. A request to an origin that is not granted fails with
//! `HTTP-request-denied` and is recorded, without a connection or a DNS lookup. Redirects are not
//! followed here: the guest follows them, so each hop is checked. Requests are not part of the unit
//! of work, so backing out a message does not undo them.
//!
//! An unfinished request ends with its instance. [`crate::network`] has TLS, proxies and the pool.
//! Incoming requests are in `style::wasi_http`.

use std::future::{Future, ready};
use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready as done};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HeaderMap};
use http::uri::{Authority, PathAndQuery, Scheme, Uri};
use http::{Method, Request, Response};
use hyper::body::{Body, Frame, SizeHint};
use oncue_manager::tasks::TaskSession;
use tokio_rustls::rustls::{self, AlertDescription};
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi_http::p2::add_only_http_to_linker_async;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::{
    Error, RequestOptions, Result, WasiBody, WasiHttpCtx, WasiHttpCtxView, WasiHttpHooks,
    WasiHttpView,
};

use self::permits::Permits;
use self::send::Client;
use super::Guest;
use crate::network::Network;
use crate::sink::cut;

mod errors;
mod intercept;
mod permits;
mod probe;
mod record;
mod replay;
mod send;
#[cfg(test)]
mod tls_tests;
mod unfinished;

/// The timeout for each stage of connecting: obtaining a permit, DNS and TCP, and TLS.
const CONNECT_TIME: Duration = Duration::from_secs(10);
/// The timeout for the first byte of an HTTP response. The handler's own time limit usually expires
/// sooner.
const FIRST_BYTE_TIME: Duration = Duration::from_secs(300);
/// The timeout between two chunks of a response body.
const BETWEEN_BYTES_TIME: Duration = Duration::from_secs(60);

/// The maximum size of a request body or response body, in bytes.
const MAX_BODY: u64 = 64 << 20;
/// The maximum total size of the header names and values in a response, in bytes.
const MAX_RESPONSE_HEADERS: usize = 64 << 10;
/// The maximum memory for a set of headers that a guest builds, in bytes. A guest that exceeds it
/// is terminated.
pub(super) const MAX_OWN_HEADERS: usize = 128 << 10;

/// The maximum length of the origin that is recorded for a denied request, in bytes.
const MAX_ORIGIN: usize = 300;

/// The `wasi:http` state of one WebAssembly instance. Resources for sending are only acquired on
/// the first request.
pub(crate) struct Http {
    context: WasiHttpCtx,
    filter: RequestFilter,
}

impl Http {
    pub(super) fn new(session: Option<&Arc<TaskSession>>) -> Self {
        let mut context = WasiHttpCtx::new();
        context.set_field_size_limit(MAX_OWN_HEADERS);
        let filter = RequestFilter {
            session: session.cloned(),
            network: None,
            permits: None,
        };
        Self { context, filter }
    }

    /// Returns the shared state for outgoing connections, such as the TLS settings and the
    /// connection pool. Returns `None` if the handler may use neither HTTP nor sockets.
    pub(super) fn network(&self) -> Option<&Network> {
        self.filter.network.as_deref()
    }
}

impl Guest {
    /// Gives the instance access to the host's network, so that it can make the HTTP requests and
    /// socket connections that it is allowed to make.
    pub(crate) fn attach(&mut self, network: &Arc<Network>) {
        self.http.filter.network = Some(Arc::clone(network));
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        // Only an instance that has sent a request has permits.
        if self.http.filter.permits.is_some() {
            unfinished::abort_bodies(&mut self.table);
        }
        if let (Some(sockets), Some(network)) = (&mut self.sockets, self.http.network()) {
            sockets.finish(&mut self.table, network);
        }
    }
}

impl WasiHttpView for Guest {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView {
            ctx: &mut self.http.context,
            table: &mut self.table,
            hooks: &mut self.http.filter,
        }
    }
}

type Code = wasmtime::Result<(Option<ErrorCode>,)>;

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    add_only_http_to_linker_async(linker)?;
    // The library's version does not recognise the errors that its own streams fail with.
    linker.allow_shadowing(true);
    linker.instance("wasi:http/types@0.2.12")?.func_wrap(
        "http-error-code",
        |mut store: StoreContextMut<'_, Guest>, (error,): (Resource<wasmtime::Error>,)| -> Code {
            let guest = store.data_mut();
            let error = guest.table.get(&error)?;
            Ok((code(error, &mut guest.http.filter),))
        },
    )?;
    linker.allow_shadowing(false);
    Ok(())
}

/// Returns the `wasi:http` error code for a stream error, or `None` if it is not an HTTP error.
fn code(error: &wasmtime::Error, filter: &mut RequestFilter) -> Option<ErrorCode> {
    if let Some(code) = error.downcast_ref::<ErrorCode>() {
        return Some(code.clone());
    }
    Some(match error.downcast_ref::<Error>()? {
        Error::Hyper(error) => filter.p2_error_from_hyper(error),
        Error::Tls(error) => filter.p2_error_from_tls(error),
        Error::HttpRequestBodySize(size) => ErrorCode::HttpRequestBodySize(*size),
        Error::HttpResponseBodySize(size) => ErrorCode::HttpResponseBodySize(*size),
        Error::HttpResponseTimeout => ErrorCode::HttpResponseTimeout,
        Error::ConnectionReadTimeout => ErrorCode::ConnectionReadTimeout,
        Error::InternalError(why) => ErrorCode::InternalError(why.clone()),
        Error::HttpResponseIncomplete => ErrorCode::HttpResponseIncomplete,
        Error::ConnectionTerminated => ErrorCode::ConnectionTerminated,
        _ => ErrorCode::HttpProtocolError,
    })
}

/// Checks outgoing HTTP requests against the task's grants, and sends those that are allowed.
#[derive(Default)]
struct RequestFilter {
    /// The task's session. It is `None` during a smoke test, when all requests are denied.
    session: Option<Arc<TaskSession>>,
    /// The host's network, or `None` if the handler is allowed neither HTTP requests nor sockets.
    network: Option<Arc<Network>>,
    /// The semaphores that limit this instance's concurrent requests. They are created by the first
    /// request.
    permits: Option<Permits>,
}

/// A future that drives a connection while the response body is being received.
type Driver = Box<dyn Future<Output = Result<()>> + Send>;
/// A future that sends a request and resolves to the response.
type Sending = Box<dyn Future<Output = Result<(Response<WasiBody>, Driver)>> + Send>;

impl RequestFilter {
    /// Rejects a request unless the plugin's grants allow it and it is an ordinary HTTP request.
    /// Returns the normalised URI, so that the connection goes to exactly the origin that was
    /// checked.
    fn admit<B>(&self, request: &Request<B>) -> Result<Uri> {
        let uri = request.uri();
        let authority = uri.authority().ok_or(Error::HttpRequestUriInvalid)?;
        if authority.as_str().contains('@') {
            return Err(Error::HttpRequestUriInvalid);
        }
        let https = uri.scheme() == Some(&Scheme::HTTPS);
        let (host, port) = (authority.host(), explicit_port(authority)?);
        let session = self.session.as_ref();
        let granted = session.is_some_and(|session| {
            let grants = &session.spec().attributes.grants;
            grants.may_request(https, host, port)
        });
        let scheme = if https { "https" } else { "http" };
        if !granted {
            if let Some(session) = session {
                let port = port.map_or(String::new(), |port| format!(":{port}"));
                let origin = format!("{scheme}://{host}{port}");
                session.refused(&format!("request {}", cut(&origin, MAX_ORIGIN)));
            }
            return Err(Error::HttpRequestDenied);
        }
        // A grant allows requests to the origin, but not a tunnel.
        if request.method() == Method::CONNECT {
            return Err(Error::HttpRequestMethodInvalid);
        }
        if content_length(request.headers()).is_some_and(|length| length > MAX_BODY) {
            return Err(Error::HttpRequestBodySize(Some(MAX_BODY)));
        }
        let usual = if https { 443 } else { 80 };
        let path = uri.path_and_query().cloned();
        Uri::builder()
            .scheme(scheme)
            .authority(format!("{host}:{}", port.unwrap_or(usual)))
            .path_and_query(path.unwrap_or_else(|| PathAndQuery::from_static("/")))
            .build()
            .map_err(|_invalid| Error::HttpRequestUriInvalid)
    }

    /// Returns the HTTP client with which to send a request that has passed the permission checks.
    fn client(&mut self) -> Option<Client> {
        let process = self.session.as_ref()?.spec().process.clone();
        let permits = self.permits.get_or_insert_with(|| Permits::new(&process));
        Some(Client {
            network: self.network.as_deref()?.clone(),
            permits: permits.clone(),
            process,
        })
    }
}

impl WasiHttpHooks for RequestFilter {
    fn send_request(
        &mut self,
        mut request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _answered: Box<dyn Future<Output = Result<()>> + Send>,
    ) -> Sending {
        match self.admit(&request) {
            Ok(to) => {
                *request.uri_mut() = to;
                let session = self.session.clone();
                if let Some(session) = session.as_ref().filter(|session| session.is_replay()) {
                    return replay::answer(session, request, times(options));
                }
                let Some(client) = self.client() else {
                    return Box::new(ready(Err(Error::HttpRequestDenied)));
                };
                let interceptor = client.network.interceptor.lock().clone();
                if let Some(it) = interceptor {
                    return Box::new(intercept::exchange(it, client, request, times(options)));
                }
                let exchange =
                    session.and_then(|session| record::Exchange::begin(session, &request));
                let sending = client.send(request, times(options));
                Box::new(record::recorded(exchange, sending))
            }
            Err(error) => Box::new(ready(Err(error))),
        }
    }

    fn p2_error_from_hyper(&mut self, error: &hyper::Error) -> ErrorCode {
        let ours = std::error::Error::source(error).and_then(|cause| cause.downcast_ref());
        if let Some(Error::HttpRequestBodySize(size)) = ours {
            return ErrorCode::HttpRequestBodySize(*size);
        }
        // With TLS 1.3, a server rejects a client certificate only after the handshake, without
        // reading the request. Any other TLS error can follow a request that the server has acted
        // on, so it must not get the code of a failed handshake, which guests retry.
        let cause = std::error::Error::source(error);
        let io = cause.and_then(|cause| cause.downcast_ref::<std::io::Error>());
        if let Some(ErrorCode::TlsCertificateError) = io.map(|io| self.p2_error_from_tls(io)) {
            return ErrorCode::TlsCertificateError;
        }
        if error.is_timeout() {
            ErrorCode::HttpResponseTimeout
        } else if error.is_parse_too_large() {
            ErrorCode::HttpResponseHeaderSectionSize(None)
        } else if error.is_incomplete_message() || error.is_body_write_aborted() {
            ErrorCode::HttpResponseIncomplete
        } else if error.is_closed() || error.is_canceled() {
            ErrorCode::ConnectionTerminated
        } else {
            ErrorCode::HttpProtocolError
        }
    }

    fn p2_error_from_connect(&mut self, error: &std::io::Error) -> ErrorCode {
        match error.kind() {
            ErrorKind::ConnectionRefused => ErrorCode::ConnectionRefused,
            ErrorKind::TimedOut => ErrorCode::ConnectionTimeout,
            ErrorKind::NetworkUnreachable | ErrorKind::HostUnreachable => {
                ErrorCode::DestinationIpUnroutable
            }
            _ => ErrorCode::DestinationUnavailable,
        }
    }

    fn p2_error_from_tls(&mut self, error: &std::io::Error) -> ErrorCode {
        match tls_error(error) {
            Some(
                rustls::Error::InvalidCertificate(_)
                | rustls::Error::NoCertificatesPresented
                | rustls::Error::AlertReceived(
                    AlertDescription::BadCertificate
                    | AlertDescription::CertificateExpired
                    | AlertDescription::CertificateRequired
                    | AlertDescription::CertificateRevoked
                    | AlertDescription::CertificateUnknown
                    | AlertDescription::UnknownCA,
                ),
            ) => ErrorCode::TlsCertificateError,
            _ => ErrorCode::TlsProtocolError,
        }
    }
}

/// Returns the port that a URL names, if any. `Authority::port_u16` is not enough, because it also
/// returns `None` for an invalid port, and the request would then go to the default port.
fn explicit_port(authority: &Authority) -> Result<Option<u16>> {
    let rest = authority.as_str().strip_prefix(authority.host());
    if matches!(rest, Some("" | ":")) {
        return Ok(None);
    }
    let digits = rest.and_then(|it| it.strip_prefix(':'));
    let digits = digits.filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()));
    let port = digits.and_then(|it| it.parse().ok());
    port.map(Some).ok_or(Error::HttpRequestUriInvalid)
}

fn tls_error(error: &std::io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns the timeouts that the guest requested, capped at the host's maximums.
fn times(options: Option<RequestOptions>) -> RequestOptions {
    let options = options.unwrap_or_default();
    let within = |asked: Option<Duration>, most: Duration| asked.map_or(most, |it| it.min(most));
    RequestOptions {
        connect_timeout: Some(within(options.connect_timeout, CONNECT_TIME)),
        first_byte_timeout: Some(within(options.first_byte_timeout, FIRST_BYTE_TIME)),
        between_bytes_timeout: Some(within(options.between_bytes_timeout, BETWEEN_BYTES_TIME)),
    }
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Rejects a response whose headers or declared content length exceed the limits. The length is not
/// checked if the response has no body, as after `HEAD` or with status 304, because it then
/// describes content that is not sent.
fn check_size(headers: &HeaderMap, has_body: bool) -> Result<()> {
    let size = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
        name.as_str().len() + value.as_bytes().len()
    };
    let bytes: usize = headers.iter().map(size).sum();
    if bytes > MAX_RESPONSE_HEADERS {
        let bytes = u32::try_from(bytes).ok();
        return Err(Error::HttpResponseHeaderSectionSize(bytes));
    }
    match content_length(headers) {
        Some(length) if has_body && length > MAX_BODY => {
            Err(Error::HttpResponseBodySize(Some(length)))
        }
        _ => Ok(()),
    }
}

/// An HTTP body that returns an error once it exceeds a size limit.
struct Bounded {
    body: WasiBody,
    left: u64,
    over: fn() -> Error,
}

impl Bounded {
    fn new(body: WasiBody, most: u64, over: fn() -> Error) -> Self {
        Self {
            body,
            left: most,
            over,
        }
    }
}

impl Body for Bounded {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let frame = done!(Pin::new(&mut this.body).poll_frame(context));
        let length = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, |data| data.len() as u64),
            Some(Err(_)) | None => 0,
        };
        match this.left.checked_sub(length) {
            Some(left) => this.left = left,
            None => return Poll::Ready(Some(Err((this.over)()))),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full};

    use super::*;

    #[test]
    fn a_guest_may_ask_for_less_time_and_not_for_more() {
        let asked = |time| RequestOptions {
            connect_timeout: time,
            first_byte_timeout: time,
            between_bytes_timeout: time,
        };
        let most = asked(None);
        let most = RequestOptions {
            connect_timeout: most.connect_timeout.or(Some(CONNECT_TIME)),
            first_byte_timeout: Some(FIRST_BYTE_TIME),
            between_bytes_timeout: Some(BETWEEN_BYTES_TIME),
        };
        assert_eq!(times(None), most);
        assert_eq!(times(Some(asked(Some(Duration::MAX)))), most);
        let short = asked(Some(Duration::from_millis(5)));
        assert_eq!(times(Some(short)), short);
    }

    fn body(bytes: &'static [u8]) -> WasiBody {
        Full::new(Bytes::from_static(bytes))
            .map_err(|never| match never {})
            .boxed_unsync()
    }

    #[test]
    fn a_body_ends_at_its_bound() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.expect("builds");
        let over = || Error::HttpResponseBodySize(Some(4));
        let fits = runtime.block_on(Bounded::new(body(b"four"), 4, over).collect());
        assert_eq!(fits.expect("it fits").to_bytes(), "four");
        let refused = runtime.block_on(Bounded::new(body(b"fives"), 4, over).collect());
        let error = refused.expect_err("too large");
        assert!(
            matches!(error, Error::HttpResponseBodySize(Some(4))),
            "{error}"
        );
    }

    #[test]
    fn an_answer_that_says_it_is_too_large_is_refused() {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_LENGTH, MAX_BODY.into());
        assert!(check_size(&headers, true).is_ok());
        headers.insert(CONTENT_LENGTH, (MAX_BODY + 1).into());
        assert!(check_size(&headers, true).is_err());
        assert!(check_size(&headers, false).is_ok());
        headers.remove(CONTENT_LENGTH);
        let long = "x".repeat(MAX_RESPONSE_HEADERS);
        headers.insert("x", long.parse().expect("a value"));
        assert!(check_size(&headers, false).is_err());
    }

    #[test]
    fn nothing_is_granted_to_a_component_that_is_tried_out() {
        let filter = RequestFilter::default();
        let refused = |uri: &str| {
            let request = Request::builder().uri(uri).body(()).expect("a request");
            filter.admit(&request).expect_err("refused")
        };
        assert!(matches!(refused("http://a.b/"), Error::HttpRequestDenied));
        assert!(matches!(
            refused("http://a@b.c/"),
            Error::HttpRequestUriInvalid
        ));
        assert!(matches!(refused("/path"), Error::HttpRequestUriInvalid));
        for uri in ["http://a.b:99999/", "http://a.b:8o80/", "http://[::1]:+80/"] {
            assert!(
                matches!(refused(uri), Error::HttpRequestUriInvalid),
                "{uri}"
            );
        }
        for uri in ["http://a.b:/", "http://[::1]/", "http://[::1]:8080/"] {
            assert!(matches!(refused(uri), Error::HttpRequestDenied), "{uri}");
        }
    }
}
