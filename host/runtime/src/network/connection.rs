//! Opens an HTTP/1.1 connection for a handler: directly or through a proxy, with or without TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{HOST, PROXY_AUTHORIZATION};
use http::uri::Scheme;
use http::{Request, StatusCode, Uri};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use oncue_core::names::ProcessName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls::ClientConfig;
use wasmtime_wasi::runtime::{AbortOnDropJoinHandle, spawn};
use wasmtime_wasi_http::{Error, Result, WasiBody};

use super::Network;
use super::backlog::{Backlog, Tracked};
use super::pool::Key;
use super::tls::{self, Server};

/// How long one address of a host name may stay silent before the next one is tried too.
const ADDRESS_DELAY: Duration = Duration::from_secs(1);

/// How often a connection that is still sending a body is checked.
const DRAIN_POLL: Duration = Duration::from_millis(20);

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

type Stream = Box<dyn Transport>;

/// An open HTTP connection. Dropping it closes the connection.
pub(crate) struct Connection {
    pub(crate) sender: SendRequest<WasiBody>,
    pub(super) opened: Instant,
    pub(crate) backlog: Backlog,
    io: AbortOnDropJoinHandle<hyper::Result<()>>,
}

impl Connection {
    pub(crate) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<Self> {
        let backlog = Backlog::default();
        let stream = Tracked(stream, backlog.clone());
        let (mut sender, io) = http_client().handshake(TokioIo::new(stream)).await?;
        // The response or its body reports any connection error.
        let io = spawn(io);
        sender.ready().await?;
        Ok(Self {
            sender,
            opened: Instant::now(),
            backlog,
            io,
        })
    }

    /// Waits until everything that was handed to the connection is written. Returns `false` if the
    /// connection ends first.
    pub(crate) async fn drain(&self) -> bool {
        while !self.backlog.is_empty() {
            if self.io.is_finished() {
                return self.backlog.is_empty();
            }
            sleep(DRAIN_POLL).await;
        }
        true
    }
}

/// Returns a client that accepts a folded response header, and spaces before a header's colon.
/// RFC 9112 forbids servers to send them, but some do, and common clients accept them.
fn http_client() -> Builder {
    let mut builder = Builder::new();
    builder
        // hyper's default of 100 is too few for a response that sets many cookies.
        .max_headers(1_000)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true);
    builder
}

/// The settings, such as the proxy and the TLS configuration, with which a handler connects to one
/// HTTP origin.
pub(crate) struct Route {
    pub(crate) key: Key,
    proxy: Option<Intercept>,
    /// The TLS configuration for the origin, if it uses HTTPS.
    tls: Option<Arc<ClientConfig>>,
}

impl Route {
    pub(crate) async fn new(network: &Network, process: &ProcessName, uri: &Uri) -> Result<Self> {
        let (host, port) = endpoint(uri);
        let (mut tls, mut tls_generation) = (None, None);
        if uri.scheme() == Some(&Scheme::HTTPS) {
            let configs = network.tls.current().await.map_err(Error::Tls)?;
            tls = Some(configs.choose(process, Server::Origin(host, port)));
            tls_generation = Some(configs.generation);
        }
        Ok(Self {
            key: Key {
                process: process.clone(),
                host: host.to_ascii_lowercase(),
                port,
                tls_generation,
            },
            proxy: network.proxies.for_request(uri),
            tls,
        })
    }

    /// Returns the proxy for a plain HTTP connection, if there is one. Returns `None` for HTTPS,
    /// where the proxy only provides a tunnel and does not see the requests.
    pub(crate) fn forwarding_proxy(&self) -> Option<&Intercept> {
        self.proxy.as_ref().filter(|_| self.tls.is_none())
    }

    /// Opens a new connection. The timeout `limit` applies once to reaching the server, and once
    /// more to the TLS handshake.
    pub(crate) async fn connect(&self, network: &Network, limit: Duration) -> Result<Connection> {
        let late = |_elapsed| Error::ConnectionTimeout;
        let mut stream = timeout(limit, self.reach(network)).await.map_err(late)??;
        if let Some(config) = &self.tls {
            let secured = tls::handshake(Arc::clone(config), &self.key.host, stream);
            let secured = timeout(limit, secured).await.map_err(late)?;
            stream = Box::new(secured.map_err(Error::Tls)?);
        }
        Connection::over(stream).await
    }

    async fn reach(&self, network: &Network) -> Result<Stream> {
        let Key { host, port, .. } = &self.key;
        let Some(proxy) = &self.proxy else {
            return tcp(host, *port).await.map_err(Error::Connect);
        };
        let stream = reach_proxy(network, proxy.uri()).await.map_err(|error| {
            Error::InternalError(Some(format!("the proxy cannot be reached: {error}")))
        })?;
        match self.tls {
            Some(_) => tunnel(stream, proxy, &format!("{host}:{port}")).await,
            None => Ok(stream),
        }
    }
}

fn endpoint(uri: &Uri) -> (&str, u16) {
    let is_https = uri.scheme() == Some(&Scheme::HTTPS);
    let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    (uri.host().unwrap_or_default(), port)
}

async fn tcp(host: &str, port: u16) -> std::io::Result<Stream> {
    let addresses = lookup_host((host.trim_matches(['[', ']']), port)).await?;
    let stream = connect_to_any(addresses.collect(), ADDRESS_DELAY, TcpStream::connect).await?;
    // On a reused connection, Nagle's algorithm would delay a body until the head is acknowledged.
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// Returns the first connection to any of `addresses`. Each attempt begins when the previous one
/// has failed or has lasted for `delay`, and a slow attempt keeps running.
async fn connect_to_any<T, F>(
    addresses: Vec<SocketAddr>,
    delay: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> std::io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = std::io::Result<T>> + Send + 'static,
{
    let (mut addresses, mut attempts) = (addresses.into_iter(), JoinSet::new());
    let mut error = std::io::Error::other("the host name has no address");
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(connect(address));
        }
        let ended = match addresses.len() {
            0 => Ok(attempts.join_next().await),
            _ => timeout(delay, attempts.join_next()).await,
        };
        match ended {
            Ok(None) => return Err(error),
            Ok(Some(result)) => match result? {
                Ok(stream) => return Ok(stream),
                Err(failure) => error = failure,
            },
            Err(_elapsed) => {}
        }
    }
}

async fn reach_proxy(network: &Network, proxy: &Uri) -> std::io::Result<Stream> {
    let (host, port) = endpoint(proxy);
    let stream = tcp(host, port).await?;
    if proxy.scheme() != Some(&Scheme::HTTPS) {
        return Ok(stream);
    }
    let config = Arc::clone(&network.tls.current().await?.anonymous);
    Ok(Box::new(tls::handshake(config, host, stream).await?))
}

/// Asks the proxy for a tunnel to `authority` with `CONNECT`.
async fn tunnel(stream: Stream, proxy: &Intercept, authority: &str) -> Result<Stream> {
    let mut request = Request::connect(authority).header(HOST, authority);
    if let Some(credentials) = proxy.basic_auth() {
        request = request.header(PROXY_AUTHORIZATION, credentials);
    }
    let request = request.body(String::new());
    let request = request.map_err(|_invalid| Error::HttpRequestUriInvalid)?;
    let (mut sender, io) = http_client().handshake(TokioIo::new(stream)).await?;
    let _io = spawn(io.with_upgrades());
    let response = sender.send_request(request).await?;
    let status = response.status();
    if !status.is_success() {
        let fix = match status {
            StatusCode::PROXY_AUTHENTICATION_REQUIRED | StatusCode::UNAUTHORIZED => {
                "; check the credentials in handler-proxy"
            }
            _ => "",
        };
        let why = format!("the proxy refused a tunnel to {authority} with status {status}{fix}");
        return Err(Error::InternalError(Some(why)));
    }
    let tunnel = hyper::upgrade::on(response).await?;
    Ok(Box::new(TokioIo::new(tunnel)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_silent_address_leaves_time_for_the_next() {
        let addresses = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let connect = |address: SocketAddr| async move {
            match address.port() {
                1 => std::future::pending().await,
                port => Ok(port),
            }
        };
        let connected = connect_to_any(addresses.into(), Duration::ZERO, connect).await;
        assert_eq!(connected.expect("a connection"), 2);
    }

    #[tokio::test]
    async fn a_slow_address_is_used_if_the_next_one_refuses() {
        let addresses = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let has_refused = Arc::new(tokio::sync::Notify::new());
        let connect = |address: SocketAddr| {
            let has_refused = Arc::clone(&has_refused);
            async move {
                if address.port() == 2 {
                    has_refused.notify_one();
                    return Err(std::io::ErrorKind::ConnectionRefused.into());
                }
                has_refused.notified().await;
                Ok(address.port())
            }
        };
        let connected = connect_to_any(addresses.into(), Duration::ZERO, connect).await;
        assert_eq!(connected.expect("a connection"), 1);
    }

    #[tokio::test]
    async fn a_response_may_fold_a_header_or_have_a_space_before_a_colon() {
        let (client, mut server) = tokio::io::duplex(1024);
        let mut connection = Connection::over(client).await.expect("a connection");
        let request = Request::new(WasiBody::default());
        let response = connection.sender.send_request(request);
        server.read_u8().await.expect("the start of the request");
        let head = b"HTTP/1.1 204 No Content\r\nFolded: a\r\n b\r\nSpaced : c\r\n\r\n";
        server.write_all(head).await.expect("an open connection");
        let response = response.await.expect("a response");
        assert_eq!(response.headers()["folded"], "a b");
        assert_eq!(response.headers()["spaced"], "c");
    }
}
