//! Serves HTTP on an `oncue-net` listener, with a time limit on shutdown. Only loopback addresses
//! are allowed unless tokens and TLS are enabled.

use std::convert::Infallible;
use std::future::{Ready, ready as at_once};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::Response;
use axum::serve::IncomingStream;
use bytes::Bytes;
use oncue_core::code::Code;
use oncue_net::listener::{Activity, Connection, Limits, Listener, Protocol};
use oncue_service::Backend;
use tokio::sync::watch;
use tower::Service;

use crate::app::App;
use crate::error::Problem;
use crate::options::ServerOptions;
use crate::security::{Peer, Security};
use crate::wire::header::REQUEST_ID;

/// The placeholder request id in the 503 response to a rejected connection. The server sends that
/// response without reading a request, so there is no real id.
const REFUSED_ID: &str = "connection-refused";

/// The bytes with which an HTTP/2 connection starts. Such connections are rejected, because HTTP/2
/// streams would bypass the connection limits. The check is explicit because another dependency may
/// enable HTTP/2 in hyper.
const OTHER_PROTOCOL: &[u8] = b"PRI ";

/// The error for a listen address that other machines could reach without tokens and TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "refusing to listen on {address}. Other machines can reach that address, and {missing}. For \
     local use only, listen on 127.0.0.1 [invalid-configuration]"
)]
pub struct AddressRefused {
    address: SocketAddr,
    missing: &'static str,
}

/// Checks that a listen address is either a loopback address or protected by tokens and TLS.
///
/// # Errors
/// Returns [`AddressRefused`], which names the missing protection.
pub fn check_address(address: SocketAddr, security: &Security) -> Result<(), AddressRefused> {
    if address.ip().to_canonical().is_loopback() {
        return Ok(());
    }
    let missing = match (security.access.is_enforced(), security.is_secure()) {
        (true, true) => return Ok(()),
        (false, _) => "this host does not require a token; create one with \"oncue token create\"",
        (true, false) => {
            "tokens would be sent unencrypted; set tls-cert and tls-key, or set insecure-http \
             if a proxy terminates TLS"
        }
    };
    Err(AddressRefused { address, missing })
}

/// How the server's shutdown ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// Every request in flight was completed.
    Clean,
    /// Some requests were aborted because [`ServerOptions::stop_time`] elapsed.
    CutOff,
}

/// Serves `/v1` on a bound listener until `shutdown` resolves. It then stops accepting connections,
/// ends waiting requests, and gives requests in flight [`ServerOptions::stop_time`] to finish.
///
/// # Errors
/// Fails if [`check_address`] rejects the listener's address, or the listener cannot be used.
pub async fn serve(
    listener: std::net::TcpListener,
    backend: impl Into<Backend>,
    options: ServerOptions,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Stopped> {
    Server::new(backend, options)
        .serve(listener, shutdown)
        .await
}

/// An HTTP server that has not started yet. Creating it is a separate step, so that other front
/// ends, such as AMQP, can share its `Service`.
pub struct Server(App);

impl Server {
    /// Creates an HTTP server for the queue manager `backend`, without starting it.
    pub fn new(backend: impl Into<Backend>, options: ServerOptions) -> Self {
        Self(App::new(backend.into(), options))
    }

    /// Returns the service that the routes call.
    pub fn service(&self) -> oncue_service::Service {
        self.0.service.clone()
    }

    /// Runs the server, as [`serve`] describes.
    ///
    /// # Errors
    /// Fails if [`check_address`] rejects the listener's address, or the listener cannot be used.
    pub async fn serve(
        self,
        listener: std::net::TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Stopped> {
        let (app, service) = (&self.0, self.service());
        let api = crate::routes::api_of(app.clone());
        let shutdown = async move {
            shutdown.await;
            service.stop();
        };
        let routes = move |connection, peer| api.on(connection, peer);
        run(listener, &app.options, routes, app.upkeep(), shutdown).await
    }
}

/// Runs the accept loop, and serves each connection with a tower service that `service` creates.
/// `kept` is a background future that runs alongside and must never complete.
pub(crate) async fn run<S>(
    listener: std::net::TcpListener,
    options: &ServerOptions,
    service: impl Fn(Arc<Activity>, Peer) -> S + Send + 'static,
    kept: impl Future<Output = ()>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Stopped>
where
    S: Service<Request, Response = Response, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    let refused = |error| io::Error::new(io::ErrorKind::AddrNotAvailable, error);
    check_address(listener.local_addr()?, &options.security).map_err(refused)?;
    let limits = Limits {
        max_connections: options.max_connections,
        max_connections_per_address: options.max_connections_per_address,
        max_closing: options.max_closing,
        idle_time: options.idle_time,
        crowded_idle_time: options.crowded_idle_time,
        handshake_time: options.handshake_time,
    };
    let protocol = Protocol {
        alpn: b"http/1.1",
        rejected_preface: OTHER_PROTOCOL,
        refusal_when_full: response(
            "the host has reached its connection limit",
            "max-connections",
        )
        .await,
        refusal_per_address: response(
            "the client's IP address has too many connections to this host",
            "connections-per-address",
        )
        .await,
    };
    let (tls, access) = (options.security.tls.clone(), &options.security.access);
    let listener = Listener::new(listener, limits, protocol, tls, access.overload().clone())?;
    let connections = listener.connections();
    let listener = HttpListener(listener);
    let stop_time = options.stop_time;
    let (stopping, mut stopped) = watch::channel(false);
    let served = axum::serve(listener, Services(service)).with_graceful_shutdown(async move {
        shutdown.await;
        stopping.send_replace(true);
    });
    let bound = async {
        // This fails only if the future above was dropped, which also stops the server.
        let _ = stopped.wait_for(|stopped| *stopped).await;
        tokio::time::sleep(stop_time).await;
    };
    tokio::select! {
        biased;
        done = served.into_future() => done.map(|()| Stopped::Clean),
        () = kept => unreachable!("the `kept` future never ends while the server runs"),
        () = bound => {
            connections.cut_off();
            Ok(Stopped::CutOff)
        }
    }
}

/// Returns the raw bytes of an HTTP 503 response for a rejected connection. `fact` says which limit
/// was reached, and `setting` names the setting that raises it.
async fn response(fact: &str, setting: &str) -> Bytes {
    let detail = format!("{fact}. The request was not processed. Try again, or raise {setting}");
    let problem = Problem::new(Code::TooManyRequests, detail);
    let (parts, body) = problem.write(REFUSED_ID).into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let mut head = format!(
        "HTTP/1.1 {}\r\nconnection: close\r\ncontent-length: {}\r\n{REQUEST_ID}: {REFUSED_ID}\r\n",
        parts.status,
        body.len()
    );
    for (name, value) in &parts.headers {
        head.extend([
            name.as_str(),
            ": ",
            value.to_str().unwrap_or_default(),
            "\r\n",
        ]);
    }
    [head.as_bytes(), b"\r\n", &body].concat().into()
}

/// Creates the tower service for each accepted connection.
struct Services<F>(F);

impl<S, F: Fn(Arc<Activity>, Peer) -> S> Service<IncomingStream<'_, HttpListener>> for Services<F> {
    type Response = S;
    type Error = Infallible;
    type Future = Ready<Result<S, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, stream: IncomingStream<'_, HttpListener>) -> Self::Future {
        let peer = Peer(*stream.remote_addr());
        at_once(Ok((self.0)(Arc::clone(stream.io().activity()), peer)))
    }
}

/// Adapts the listener to axum.
struct HttpListener(Listener);

impl axum::serve::Listener for HttpListener {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        self.0.accept().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(address: &str, wanted: Result<(), &str>) {
        let address: SocketAddr = address.parse().expect("an address");
        let security = Security::default();
        let got = check_address(address, &security).map_err(|error| error.to_string());
        match (got, wanted) {
            (Ok(()), Ok(())) => {}
            (Err(message), Err(part)) => assert!(message.contains(part), "{message}"),
            (got, wanted) => panic!("{address} gave {got:?}, wanted {wanted:?}"),
        }
    }

    #[test]
    fn only_loopback_is_listened_on_without_tokens() {
        check("127.0.0.1:7373", Ok(()));
        check("127.3.2.1:0", Ok(()));
        check("[::1]:7373", Ok(()));
        check("[::ffff:127.0.0.1]:7373", Ok(()));
        let sentence = "refusing to listen on 0.0.0.0:7373. Other machines can reach that \
             address, and this host does not require a token; create one with \"oncue token \
             create\". For local use only, listen on 127.0.0.1";
        check("0.0.0.0:7373", Err(sentence));
        check("10.0.0.1:7373", Err("refusing to listen on 10.0.0.1:7373"));
        check("[::]:7373", Err("refusing to listen on [::]:7373"));
    }
}
