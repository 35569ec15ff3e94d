//! Sends a granted HTTP request on a pooled or a new connection.
//!
//! A request moves to another connection only if none of it was written. After that, any failure is
//! returned to the guest, because the server may have acted on the request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HeaderMap, PROXY_AUTHORIZATION, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use oncue_core::names::ProcessName;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, Sleep, sleep, timeout};
use wasmtime_wasi_http::{Error, RequestOptions, Result, WasiBody};

use super::permits::Permits;
use super::{
    BETWEEN_BYTES_TIME, Bounded, CONNECT_TIME, Driver, FIRST_BYTE_TIME, MAX_BODY, check_size,
};
use crate::network::Network;
use crate::network::connection::{Connection, Route};
use crate::network::lingering::{LINGER_TIME, LingerGuard};
use crate::network::pool::{self, Key, Pool};

/// How long to wait, after the guest has dropped a response, for the connection to become reusable.
/// A connection that is still busy after this time is closed.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// The size above which a request may still be in the socket's buffer when its response begins, in
/// bytes. The response to such a request is read for [`DISCARD_TIME`], because a close could reset
/// the connection and discard that buffer.
const LARGE_REQUEST: usize = 32 << 10;

/// This is short, because dropping a streamed response is also how a handler cancels it.
const DISCARD_TIME: Duration = Duration::from_secs(2);

/// The client that sends the outgoing HTTP requests of one WebAssembly instance.
pub(super) struct Client {
    pub(super) network: Network,
    pub(super) process: ProcessName,
    /// The permits for the instance's concurrent requests.
    pub(super) permits: Permits,
}

impl Client {
    pub(super) async fn send(
        self,
        mut request: Request<WasiBody>,
        times: RequestOptions,
    ) -> Result<(Response<WasiBody>, Driver)> {
        let permits = self.permits.acquire();
        let permits = timeout(times.connect_timeout.unwrap_or(CONNECT_TIME), permits).await;
        let Ok(Ok(permits)) = permits else {
            return Err(Error::ConnectionLimitReached);
        };
        super::probe::keep_body(&mut request).await?;
        let uri = request.uri().clone();
        let route = Route::new(&self.network, &self.process, &uri).await?;
        address(&mut request, &route)?;
        let request = request.map(|body| {
            let over = || Error::HttpRequestBodySize(Some(MAX_BODY));
            Bounded::new(body, MAX_BODY, over).boxed_unsync()
        });
        let (connection, mut response) = self.exchange(&route, request, times).await?;
        let status = response.status();
        let is_accepted = status.is_success() || status == StatusCode::SEE_OTHER;
        if !is_accepted {
            connection.backlog.refuse();
        }
        let has_body = !response.body().is_end_stream();
        if has_body {
            check_transfer_coding(response.headers())?;
        }
        remove_overridden_length(response.headers_mut());
        check_size(response.headers(), has_body)?;
        let busy = Busy {
            connection,
            idle_time: pool::idle_time(response.headers()),
            key: route.key,
            accepted: is_accepted.then(|| self.network.lingering.enter()),
            _permits: permits,
        };
        // The driver is dropped with the response, which closes this channel.
        let (mut in_use, dropped) = oneshot::channel();
        let (return_body, unread) = oneshot::channel();
        tokio::spawn(busy.release(self.network.pool, dropped, unread));
        let driver = async move {
            in_use.closed().await;
            Ok(())
        };
        let pause = times.between_bytes_timeout.unwrap_or(BETWEEN_BYTES_TIME);
        let response = response.map(|body| {
            let over = || Error::HttpResponseBodySize(Some(MAX_BODY));
            let timer = Box::pin(sleep(pause));
            let body = TimedBody {
                body: Some((body, return_body)),
                pause,
                timer,
            };
            Bounded::new(body.boxed_unsync(), MAX_BODY, over).boxed_unsync()
        });
        Ok((response, Box::new(driver)))
    }

    /// Sends the request and waits for the head of the response.
    async fn exchange(
        &self,
        route: &Route,
        mut request: Request<WasiBody>,
        times: RequestOptions,
    ) -> Result<(Connection, Response<Incoming>)> {
        let connect = times.connect_timeout.unwrap_or(CONNECT_TIME);
        let first_byte = times.first_byte_timeout.unwrap_or(FIRST_BYTE_TIME);
        loop {
            let pooled = self.network.pool.take(&route.key);
            let is_reused = pooled.is_some();
            let mut connection = match pooled {
                Some(connection) => connection,
                None => route.connect(&self.network, connect).await?,
            };
            connection.backlog.begin();
            let tracked = request.map(|body| connection.backlog.track(body));
            let sending = connection.sender.try_send_request(tracked);
            let sent = timeout(first_byte, sending).await;
            let mut error = match sent.map_err(|_elapsed| Error::ConnectionReadTimeout)? {
                Ok(response) => return Ok((connection, response)),
                Err(error) => error,
            };
            // hyper returns the request only if it has not begun to write it.
            request = match error.take_message() {
                Some(unsent) if is_reused => unsent,
                _ => return Err(error.into_error().into()),
            };
        }
    }
}

/// Rewrites the request for the server that receives it next. A proxy gets the absolute URL and the
/// proxy credentials, and an origin server gets only the path.
fn address(request: &mut Request<WasiBody>, route: &Route) -> Result<()> {
    let Some(proxy) = route.forwarding_proxy() else {
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = path
            .unwrap_or_else(|| PathAndQuery::from_static("/"))
            .into();
        return Ok(());
    };
    if let Some(credentials) = proxy.basic_auth() {
        // The response to TRACE echoes the request, and would show the credentials to the guest.
        if request
            .method()
            .as_str()
            .eq_ignore_ascii_case(Method::TRACE.as_str())
        {
            return Err(Error::HttpRequestMethodInvalid);
        }
        let added = request
            .headers_mut()
            .try_insert(PROXY_AUTHORIZATION, credentials.clone());
        added.map_err(|_full| Error::HttpRequestHeaderSectionSize(None))?;
    }
    Ok(())
}

/// Removes a `Content-Length` that `Transfer-Encoding` overrides (RFC 9112, section 6.3). The guest
/// never sees `Transfer-Encoding`, so its HTTP library would cut the body at that length.
fn remove_overridden_length(headers: &mut HeaderMap) {
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
}

/// Rejects a response with an unsupported `Transfer-Encoding`, such as `gzip`.
///
/// hyper decodes only a final `chunked`. The guest never sees this header, so it would not know
/// that the body is still encoded.
///
/// Also rejects `identity` alone together with a `Content-Length`. hyper would ignore the length
/// and read until the connection closes, so a truncated body would look complete.
fn check_transfer_coding(headers: &HeaderMap) -> Result<()> {
    let values = headers.get_all(TRANSFER_ENCODING).into_iter();
    let mut codings = values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .skip_while(|coding| coding.is_empty() || coding.eq_ignore_ascii_case(b"identity"))
        .peekable();
    let ignores_length = codings.peek().is_none()
        && headers.contains_key(TRANSFER_ENCODING)
        && headers.contains_key(CONTENT_LENGTH);
    let unsupported = codings.find(|coding| !coding.eq_ignore_ascii_case(b"chunked"));
    let Some(coding) = unsupported.or(ignores_length.then_some(b"identity")) else {
        return Ok(());
    };
    let coding = String::from_utf8_lossy(coding).into_owned();
    Err(Error::HttpResponseTransferCoding(Some(coding)))
}

/// An HTTP connection on which a response is being received.
struct Busy {
    connection: Connection,
    key: Key,
    idle_time: Duration,
    /// Present if the response reports success, so that the server still expects the whole request.
    accepted: Option<LingerGuard>,
    _permits: [OwnedSemaphorePermit; 3],
}

impl Busy {
    /// Returns the connection to the pool once it is idle.
    ///
    /// If the connection is still busy `SETTLE_TIME` after the handler drops the response, closes
    /// it instead. `dropped` signals that drop. In both cases, an accepted request is first sent to
    /// its end, because a server can respond before it has read the body. `unread` delivers the
    /// rest of a dropped response.
    async fn release(
        mut self,
        pool: Arc<Pool>,
        dropped: oneshot::Receiver<()>,
        unread: oneshot::Receiver<Incoming>,
    ) {
        let (is_accepted, backlog) = (self.accepted.is_some(), self.connection.backlog.clone());
        let abandoned = async {
            let _ = dropped.await;
            if let Ok(Ok(mut body)) = timeout(SETTLE_TIME, unread).await
                && is_accepted
                && backlog.written() > LARGE_REQUEST
            {
                let discard = async { while let Some(Ok(_)) = body.frame().await {} };
                let _ = timeout(DISCARD_TIME, discard).await;
            }
            sleep(SETTLE_TIME).await;
        };
        let is_idle = tokio::select! {
            biased;
            ready = self.connection.sender.ready() => ready.is_ok(),
            () = abandoned => false,
        };
        if self.accepted.is_some()
            && timeout(LINGER_TIME, self.connection.drain()).await != Ok(true)
        {
            tracing::warn!(
                process = %self.key.process,
                "a request to {host}:{port} was truncated, because the server reported success and \
                 then stopped reading the body",
                host = self.key.host,
                port = self.key.port
            );
        } else if is_idle {
            pool.put(self.key, self.connection, self.idle_time);
        }
    }
}

/// A response body that fails if the server sends nothing for `pause`.
struct TimedBody {
    /// The body, and the channel that returns it to its connection when this value is dropped.
    body: Option<(Incoming, oneshot::Sender<Incoming>)>,
    pause: Duration,
    timer: Pin<Box<Sleep>>,
}

impl Drop for TimedBody {
    fn drop(&mut self) {
        if let Some((body, connection)) = self.body.take() {
            // The connection may have been released already.
            let _ = connection.send(body);
        }
    }
}

impl Body for TimedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let Some((body, _)) = &mut this.body else {
            return Poll::Ready(None);
        };
        let Poll::Ready(frame) = Pin::new(body).poll_frame(context) else {
            ready!(this.timer.as_mut().poll(context));
            return Poll::Ready(Some(Err(Error::ConnectionReadTimeout)));
        };
        this.timer.as_mut().reset(Instant::now() + this.pause);
        Poll::Ready(frame.map(|frame| frame.map_err(Error::from)))
    }

    fn is_end_stream(&self) -> bool {
        (self.body.as_ref()).is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        (self.body.as_ref()).map_or_else(SizeHint::new, |(body, _)| body.size_hint())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_coding_that_is_not_decoded_is_refused() {
        assert!(check_transfer_coding(&HeaderMap::new()).is_ok());
        for (codings, is_refused) in [
            ("Chunked", false),
            ("identity", false),
            ("gzip", true),
            ("gzip, chunked", true),
            ("chunked, identity", true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(TRANSFER_ENCODING, codings.parse().expect("a value"));
            let checked = check_transfer_coding(&headers);
            let refused = matches!(checked, Err(Error::HttpResponseTransferCoding(_)));
            assert_eq!(refused, is_refused, "{codings}");
            headers.insert(CONTENT_LENGTH, 3_u64.into());
            assert_eq!(
                check_transfer_coding(&headers).is_ok(),
                codings == "Chunked"
            );
        }
    }

    #[tokio::test]
    async fn a_finished_body_is_sent_whole_after_an_early_response() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        let close = "connection: close\r\n";
        for (header, half_closes) in [("", false), (close, false), (close, true)] {
            let (client, mut server) = tokio::io::duplex(1 << 16);
            let mut connection = Connection::over(client).await.expect("a connection");
            let body = http_body_util::Full::new(Bytes::from(vec![b'~'; 4 << 19]));
            let body = connection
                .backlog
                .track(body.map_err(|it| match it {}).boxed_unsync());
            let request = Request::post("/").body(body);
            let response = connection.sender.send_request(request.expect("valid"));
            server.read_u8().await.expect("the start of the request");
            let head = format!("HTTP/1.1 202 Accepted\r\n{header}content-length: 0\r\n\r\n");
            server.write_all(head.as_bytes()).await.expect("open");
            if half_closes {
                server.shutdown().await.expect("open");
            }
            drop(response.await.expect("a response"));
            let permit = || Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned();
            let busy = Busy {
                connection,
                key: Key {
                    process: "p".parse().expect("a name"),
                    host: "server".to_owned(),
                    port: 80,
                    tls_generation: None,
                },
                idle_time: Duration::ZERO,
                accepted: Some(Network::default().lingering.enter()),
                _permits: [(); 3].map(|()| permit().expect("free")),
            };
            tokio::spawn(busy.release(Arc::default(), oneshot::channel().1, oneshot::channel().1));
            sleep(SETTLE_TIME * 3).await;
            let mut received = Vec::new();
            server.read_to_end(&mut received).await.expect("readable");
            assert_eq!(received.iter().filter(|it| **it == b'~').count(), 4 << 19);
        }
    }

    #[test]
    fn only_a_chunked_response_loses_its_content_length() {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_LENGTH, 3_u64.into());
        remove_overridden_length(&mut headers);
        assert!(headers.contains_key(CONTENT_LENGTH));
        headers.insert(TRANSFER_ENCODING, "chunked".parse().expect("a value"));
        remove_overridden_length(&mut headers);
        assert!(!headers.contains_key(CONTENT_LENGTH));
    }
}
