//! The listener: loopback only unless it is guarded, bounded connections, slow clients cut off, a
//! stop that ends.

use std::convert::Infallible;
use std::future::{Ready, ready as at_once};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use axum::serve::{IncomingStream, Listener};
use oncue_manager::api::Handle;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::futures::OwnedNotified;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};
use tower::Service;

use crate::addresses::Addresses;
use crate::app::{App, ServerOptions};
use crate::closing::{Closing, Limit};
use crate::connections::{Activity, ConnectionSlot, Connections};
use crate::security::{Peer, Security};
use crate::socket::Stream;
use crate::throttle::Throttle;
use crate::tls::Tls;

/// How long to wait after a failed accept: it fails for want of file descriptors, and more tries at
/// once would burn a core without gaining one.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Connections that may wait to be accepted. Linux caps this at `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;

/// How a connection begins that speaks HTTP/2 without asking. Other crates may bring it into the
/// server below us, and its streams are not counted as our connections are.
const OTHER_PROTOCOL: &[u8] = b"PRI ";

/// The address is not one that may be listened on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "refuses to listen on {address}, where other machines could reach it: {missing}, or use \
     127.0.0.1 [invalid-configuration]"
)]
pub struct AddressRefused {
    address: SocketAddr,
    missing: &'static str,
}

/// Refuses an address that another machine could reach, unless tokens are asked for, and TLS keeps
/// them secret.
///
/// # Errors
/// [`AddressRefused`] for an address that is not a loopback one, and what is missing.
pub fn check_address(address: SocketAddr, security: &Security) -> Result<(), AddressRefused> {
    if address.ip().to_canonical().is_loopback() {
        return Ok(());
    }
    let missing = match (security.access.is_enforced(), security.is_secure()) {
        (true, true) => return Ok(()),
        (false, _) => "no token is asked for; make one with \"oncue token create\"",
        (true, false) => {
            "tokens would pass in the clear; set tls-cert and tls-key, or insecure-http where a \
             proxy in front does TLS"
        }
    };
    Err(AddressRefused { address, missing })
}

/// How the server ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// Every request in flight was answered.
    Clean,
    /// Some were cut off when [`ServerOptions::stop_time`] was over.
    CutOff,
}

/// Serves `/v1` on a bound listener until `shutdown` resolves; then takes no new connection, ends
/// what waits, and lets requests in flight finish within [`ServerOptions::stop_time`].
///
/// # Errors
/// The listener is where it may not be ([`check_address`]), or cannot be used.
pub async fn serve(
    listener: std::net::TcpListener,
    handle: Handle,
    options: ServerOptions,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Stopped> {
    let app = App::new(handle.clone(), options.clone());
    let api = crate::routes::api_of(app.clone());
    let sampled = crate::console::sample(app.clone());
    let kept = async {
        tokio::spawn(sampled);
        options.security.clone().keep(handle).await;
    };
    let shutdown = async move {
        shutdown.await;
        app.stop();
    };
    let service = move |connection, peer| api.on(connection, peer);
    run(listener, &options, service, kept, shutdown).await
}

/// Gives each connection to a `service`. `kept` runs beside them, and must not end.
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
    listener.set_nonblocking(true)?;
    let connections = Connections::new(options, Closing::new(options).await);
    let listener = BoundedListener {
        inner: with_long_backlog(listener)?,
        connections: Arc::clone(&connections),
        addresses: Addresses::new(options.max_connections_per_address, options.max_connections),
        idle_time: options.idle_time,
        handshake_time: options.handshake_time.min(options.idle_time),
        tls: options.security.tls.clone(),
        warnings: Throttle::default(),
    };
    let stop_time = options.stop_time;
    let (stopping, mut stopped) = watch::channel(false);
    let served = axum::serve(listener, Services(service)).with_graceful_shutdown(async move {
        shutdown.await;
        stopping.send_replace(true);
    });
    let bound = async {
        // Fails only if the future above was dropped, which ends the serving too.
        let _ = stopped.wait_for(|stopped| *stopped).await;
        tokio::time::sleep(stop_time).await;
    };
    tokio::select! {
        biased;
        done = served.into_future() => done.map(|()| Stopped::Clean),
        () = kept => unreachable!("it is kept for as long as the server serves"),
        () = bound => {
            connections.cut_off();
            Ok(Stopped::CutOff)
        }
    }
}

/// Raises the standard library's backlog of 128. When a burst overflows the backlog, the kernel
/// may reset connections that their clients already consider open.
fn with_long_backlog(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    let socket = std::net::TcpStream::from(OwnedFd::from(listener));
    TcpSocket::from_std_stream(socket).listen(BACKLOG)
}

/// Gives each connection its service.
struct Services<F>(F);

impl<S, F: Fn(Arc<Activity>, Peer) -> S> Service<IncomingStream<'_, BoundedListener>>
    for Services<F>
{
    type Response = S;
    type Error = Infallible;
    type Future = Ready<Result<S, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, stream: IncomingStream<'_, BoundedListener>) -> Self::Future {
        let peer = Peer(*stream.remote_addr());
        at_once(Ok((self.0)(Arc::clone(&stream.io().place.activity), peer)))
    }
}

/// Accepts no more connections than there are places.
struct BoundedListener {
    inner: TcpListener,
    connections: Arc<Connections>,
    addresses: Addresses,
    idle_time: Duration,
    handshake_time: Duration,
    tls: Option<Tls>,
    warnings: Throttle,
}

impl Listener for BoundedListener {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        loop {
            match self.inner.accept().await {
                Ok((stream, address)) => {
                    let Some(its) = self.addresses.take(address.ip()) else {
                        if self.warnings.is_due() {
                            tracing::warn!(
                                "connections of {} are refused: it has all that one address may \
                                 have; raise connections-per-address if it is a proxy",
                                address.ip()
                            );
                        }
                        let stream = Stream::new(stream, self.tls.as_ref());
                        self.connections
                            .closing
                            .refuse(stream, Limit::PerAddress, false);
                        continue;
                    };
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!("a connection answers in larger parts: {error}");
                    }
                    let place = self.connections.admit().await;
                    place.activity.count_for_address(its);
                    return (Connection::new(stream, self, place), address);
                }
                Err(error) => {
                    tracing::warn!("a connection could not be accepted: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

/// A connection that is closed when nothing happens on it for too long: no request is worked on,
/// and no byte of an answer could be sent. Bytes that come in do not count, so a request head that
/// comes in drops is cut off too, and so is a greeting.
struct Connection {
    stream: Stream,
    /// Bytes of [`OTHER_PROTOCOL`] that it began with; `None` once it has begun otherwise.
    other: Option<usize>,
    idle_time: Duration,
    idle: Pin<Box<Sleep>>,
    asked_to_close: Pin<Box<OwnedNotified>>,
    place: ConnectionSlot,
}

impl Connection {
    fn new(stream: TcpStream, listener: &BoundedListener, place: ConnectionSlot) -> Self {
        let first = match listener.tls {
            Some(_) => listener.handshake_time,
            None => listener.idle_time,
        };
        Self {
            stream: Stream::new(stream, listener.tls.as_ref()),
            other: Some(0),
            idle_time: listener.idle_time,
            idle: Box::pin(tokio::time::sleep(first)),
            asked_to_close: Box::pin(place.activity.asked_to_close()),
            place,
        }
    }

    /// Has the connection in a state in which it can be used.
    fn poll_greeted(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.stream.poll_greeted(context) {
            Poll::Ready(Ok(true)) => {
                let now = Instant::now();
                self.place.activity.greeted(now);
                self.idle.as_mut().reset(now + self.idle_time);
            }
            Poll::Ready(Ok(false)) => {}
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => return self.poll_too_long(context).map(Err),
        }
        Poll::Ready(Ok(()))
    }

    /// Refuses the protocol that is not spoken here, by the first bytes that came.
    fn check_protocol(&mut self, bytes: &[u8]) -> io::Result<()> {
        for byte in bytes {
            let Some(known) = self.other else {
                return Ok(());
            };
            self.other = (OTHER_PROTOCOL.get(known) == Some(byte)).then_some(known + 1);
            if self.other == Some(OTHER_PROTOCOL.len()) {
                return Err(io::ErrorKind::Unsupported.into());
            }
        }
        Ok(())
    }

    fn moved(&mut self) {
        let now = Instant::now();
        self.place.activity.sent(now);
        self.idle.as_mut().reset(now + self.idle_time);
    }

    /// Called when nothing can be read or written now: ready when that has lasted too long.
    fn poll_too_long(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        while self.asked_to_close.as_mut().poll(context).is_ready() {
            let activity = &self.place.activity;
            if activity.must_close() {
                if activity.awaits_first_response() {
                    let (stream, has_begun) = (self.stream.take(), self.other != Some(0));
                    activity
                        .closing()
                        .refuse(stream, Limit::AllConnections, has_begun);
                }
                return Poll::Ready(io::ErrorKind::ConnectionAborted.into());
            }
            self.asked_to_close
                .set(self.place.activity.asked_to_close());
        }
        // Bounded: a reset timer is not over, so the second turn ends it.
        loop {
            ready!(self.idle.as_mut().poll(context));
            if !self.place.activity.is_working() {
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
            self.moved();
        }
    }

    fn or_too_long<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match polled {
            Poll::Pending => self.poll_too_long(context).map(Err),
            done => done,
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = if let Stream::Plain(stream) = &mut self.stream {
            Pin::new(stream).poll_read(context, buffer)
        } else {
            ready!(self.poll_greeted(context))?;
            self.stream.open().poll_read(context, buffer)
        };
        if self.other.is_some() && polled.is_ready() {
            self.check_protocol(&buffer.filled()[before..])?;
        }
        self.or_too_long(polled, context)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_greeted(context))?;
        let polled = self.stream.open().poll_write(context, bytes);
        self.place.activity.set_sending(polled.is_pending());
        if polled.is_ready() {
            self.moved();
        }
        self.or_too_long(polled, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_greeted(context))?;
        let polled = self.stream.open().poll_write_vectored(context, parts);
        self.place.activity.set_sending(polled.is_pending());
        if polled.is_ready() {
            self.moved();
        }
        self.or_too_long(polled, context)
    }

    fn is_write_vectored(&self) -> bool {
        // So does TLS, which is not yet there when this is asked for.
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_greeted(context))?;
        // Bytes of an answer may still be in what TLS has written.
        let polled = self.stream.open().poll_flush(context);
        self.place.activity.set_sending(polled.is_pending());
        self.or_too_long(polled, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Stream::Greeting(_) | Stream::Closed = self.stream {
            return Poll::Ready(Ok(()));
        }
        let polled = self.stream.open().poll_shutdown(context);
        if matches!(polled, Poll::Ready(Ok(()))) && self.place.activity.has_unread_body() {
            let stream = self.stream.take();
            self.place.activity.closing().linger(stream);
        }
        self.or_too_long(polled, context)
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
        let sentence = "refuses to listen on 0.0.0.0:7373, where other machines could reach it: \
                        no token is asked for; make one with \"oncue token create\", or use \
                        127.0.0.1";
        check("0.0.0.0:7373", Err(sentence));
        check("10.0.0.1:7373", Err("refuses to listen on 10.0.0.1:7373"));
        check("[::]:7373", Err("refuses to listen on [::]:7373"));
    }
}
