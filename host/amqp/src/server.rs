//! Accepts AMQP connections, and owns the limits that they share.

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf as _;
use oncue_access::overload::Overload;
use oncue_access::quota::Pool;
use oncue_access::throttle::Throttle;
use oncue_net::Tls;
use oncue_net::listener::{Connection, Limits, Listener, Protocol};
use oncue_net::tunnel::{ByteStream, Tunnel};
use oncue_service::Service;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::codec::PROTOCOL_HEADER;
use crate::connection::{self, HANDSHAKE_TIME};
use crate::drain::{Drain, LossWarnings};
use crate::protocol::close_frame;
use crate::socket::Socket;
use crate::{Exception, ReplyCode, relay};

/// The average number of open channels allowed per connection.
///
/// Only the host-wide total is enforced, which is this number times the connection limit.
const CHANNELS_PER_CONNECTION: usize = 8;

/// The host-wide channel limit is never set below this value, so that one connection can always
/// reach its negotiated `channel-max`.
const MIN_CHANNELS: usize = 4_096;

/// The number of sockets beyond [`Options::max_connections`] that the server may open, for clients
/// that are logging in or being refused.
pub const SPARE_SOCKETS: usize = 128;

/// The settings of the AMQP listener.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the only virtual host.
    pub virtual_host: String,
    /// The maximum number of open connections.
    pub max_connections: usize,
    /// The maximum number of connections from one client address.
    ///
    /// If `None`, loopback addresses have no limit of their own, and every other address gets about
    /// a quarter of `max_connections`.
    pub max_connections_per_address: Option<usize>,
    /// The maximum size of a message's body, in bytes.
    pub max_message_size: usize,
    /// The total memory for messages that have been read and are not stored yet, in bytes.
    pub memory: usize,
    /// How long connections may take to close when the server stops.
    pub stop_time: Duration,
    /// How long a connection may take to close instead, if it has had `no-ack` deliveries.
    pub drain_time: Duration,
    /// The TLS certificate, or `None` for plain AMQP.
    pub tls: Option<Tls>,
    /// The record of clients that were refused at a limit.
    pub overload: Overload,
}

/// Where a new connection is served.
pub enum Route {
    /// This host runs the queue manager, so it serves the connection itself.
    Local(Service),
    /// Another host owns the store, so the connection is relayed to that host through this tunnel.
    Relay(Tunnel),
    /// No host can serve the connection, for this reason.
    Refuse(String),
}

/// A callback that takes a new client's address and decides whether this host serves the
/// connection, relays it to the host that owns the store, or refuses it.
pub type Router =
    Arc<dyn Fn(SocketAddr) -> Pin<Box<dyn Future<Output = Route> + Send>> + Send + Sync>;

/// The AMQP server of one host. With a shared store, the same server keeps running while the host
/// gains or loses ownership of the store. Cheap to clone.
#[derive(Clone)]
pub struct Server(Arc<Inner>);

struct Inner {
    options: Options,
    pools: Pools,
    /// Notifies the connections that the server is stopping. Each connection holds a receiver, so
    /// this watch channel closes when the last connection has ended.
    is_stopping: watch::Sender<bool>,
    /// Has one receiver for each [`Drain`].
    drains: watch::Sender<()>,
    warnings: Throttle,
    /// Limits the warnings about lost deliveries, which other warnings must not suppress.
    loss_warnings: Arc<LossWarnings>,
}

/// The server-wide limits on connections, channels and memory. Each access token may use only part
/// of each limit.
pub(crate) struct Pools {
    pub(crate) connections: Arc<Pool>,
    pub(crate) channels: Arc<Pool>,
    pub(crate) memory: Arc<Pool>,
}

impl Server {
    /// Creates a server that does not listen yet.
    pub fn new(options: Options) -> Self {
        let (connections, setting) = (options.max_connections, Some("amqp-max-connections"));
        let channels = MIN_CHANNELS.max(connections.saturating_mul(CHANNELS_PER_CONNECTION));
        let pool = |total, unit, setting| Pool::new(total, unit, setting, &options.overload);
        Self(Arc::new(Inner {
            pools: Pools {
                connections: pool(connections, "AMQP connections", setting),
                channels: pool(channels, "AMQP channels", setting),
                memory: pool(options.memory, "bytes for AMQP", Some("body-limit")),
            },
            options,
            is_stopping: watch::Sender::new(false),
            drains: watch::Sender::new(()),
            warnings: Throttle::default(),
            loss_warnings: Arc::default(),
        }))
    }

    /// Starts to accept connections, and returns a future that serves them until `shutdown`
    /// resolves. That future then closes every connection with code 320.
    ///
    /// `shutdown` returns the time left for the shutdown. This limits [`Options::drain_time`], but
    /// not [`Options::stop_time`].
    ///
    /// # Errors
    /// Fails if the listener cannot be configured.
    pub fn listen<S: Future<Output = Duration> + Send>(
        self,
        listener: TcpListener,
        router: Router,
        shutdown: S,
    ) -> io::Result<impl Future<Output = ()> + Send + use<S>> {
        let mut listener = self.configure(listener)?;
        Ok(async move {
            let mut shutdown = pin!(shutdown);
            let time_left = loop {
                let (stream, address) = tokio::select! {
                    accepted = listener.accept() => accepted,
                    time_left = &mut shutdown => break time_left,
                };
                let (server, router) = (self.clone(), Arc::clone(&router));
                tokio::spawn(async move { server.accept(stream, address, &router).await });
            };
            drop(listener);
            self.close_connections(time_left).await;
            self.0.loss_warnings.suppressed.write();
        })
    }

    /// Asks all connections to close, and waits for them within the time limits.
    async fn close_connections(&self, time_left: Duration) {
        let (options, drains) = (&self.0.options, &self.0.drains);
        self.0.is_stopping.send_replace(true);
        let closed = timeout(options.stop_time, self.0.is_stopping.closed());
        if closed.await.is_ok() {
            return;
        }
        if self.0.is_stopping.receiver_count() > drains.receiver_count() {
            tracing::warn!(
                "some AMQP connections did not close within the shutdown \
                timeout; the host is stopping without waiting for them"
            );
        }
        let drain_time = options.drain_time.min(time_left);
        let rest = drain_time.saturating_sub(options.stop_time);
        if timeout(rest, drains.closed()).await.is_err() {
            tracing::warn!(
                connections = drains.receiver_count(),
                "some AMQP clients did not confirm that their connections closed, so their last \
                 no-ack deliveries may be lost; use manual acknowledgements, or raise \
                 shutdown-deadline"
            );
        }
    }

    fn configure(&self, listener: TcpListener) -> io::Result<Listener> {
        let options = &self.0.options;
        // Accepted sockets inherit the option, which detects a dead client that has no heartbeats.
        let socket = TcpStream::from(OwnedFd::from(listener.try_clone()?));
        TcpSocket::from_std_stream(socket).set_keepalive(true)?;
        let limits = Limits {
            // A client over the limit still needs a socket, to learn why it is refused.
            max_connections: options.max_connections.saturating_add(SPARE_SOCKETS / 4),
            max_connections_per_address: options.max_connections_per_address,
            max_closing: SPARE_SOCKETS / 2,
            // This never ends an open connection, and the handshake has its own timeouts.
            idle_time: Duration::from_secs(600),
            crowded_idle_time: Duration::from_secs(1),
            handshake_time: HANDSHAKE_TIME,
        };
        let refusal = |detail| close_frame(&Exception::new(ReplyCode::NotAllowed, detail)).freeze();
        let protocol = Protocol {
            alpn: b"amqp",
            rejected_preface: b"",
            refusal_when_full: refusal(
                "the host has reached its limit of AMQP connections; raise amqp-max-connections",
            ),
            refusal_per_address: refusal(
                "the client's IP address has too many connections to this host; close some, or \
                 raise connections-per-address",
            ),
        };
        let (tls, overload) = (options.tls.clone(), options.overload.clone());
        Listener::new(listener, limits, protocol, tls, overload)
    }

    async fn accept(&self, stream: Connection, address: SocketAddr, router: &Router) {
        let _counted = self.0.is_stopping.subscribe();
        let activity = Arc::clone(stream.activity());
        let mut socket = Socket::new(Box::new(stream));
        let routed = async {
            let is_amqp = timeout(HANDSHAKE_TIME, read_header(&mut socket)).await;
            match is_amqp.unwrap_or_else(|late| Err(late.into()))? {
                true => Ok(Some(router(address).await)),
                false => io::Result::Ok(None),
            }
        };
        let route = tokio::select! {
            route = routed => route,
            () = self.stopping() => return,
        };
        let Ok(route) = route else { return };
        // The futures are boxed so that a connection occupies only the memory of its own route.
        match route {
            Some(Route::Local(service)) => {
                let activity = Some(&*activity);
                Box::pin(connection::serve(self, &service, socket, address, activity)).await;
            }
            Some(Route::Relay(tunnel)) => {
                Box::pin(relay::run(self, socket, address, tunnel, &activity)).await;
            }
            Some(Route::Refuse(reason)) => {
                let reason = Exception::new(ReplyCode::ConnectionForced, reason);
                Box::pin(connection::refuse(self, socket, address, reason)).await;
            }
            None => {
                self.report(address, "refused", &"the client does not speak AMQP 0-9-1");
                // The specification asks the server to answer with the version that it supports.
                socket.send(&PROTOCOL_HEADER[..]);
                Box::pin(socket.hang_up()).await;
            }
        }
    }

    /// Serves an AMQP connection that another host proxies to this one. The proxying host must
    /// already have read the protocol header.
    pub async fn serve_relayed(
        self,
        service: Service,
        stream: Box<dyn ByteStream>,
        address: SocketAddr,
    ) {
        let _counted = self.0.is_stopping.subscribe();
        connection::serve(&self, &service, Socket::new(stream), address, None).await;
    }

    pub(crate) fn virtual_host(&self) -> &str {
        &self.0.options.virtual_host
    }

    pub(crate) fn max_message_size(&self) -> usize {
        self.0.options.max_message_size
    }

    pub(crate) fn overload(&self) -> &Overload {
        &self.0.options.overload
    }

    pub(crate) fn pools(&self) -> &Pools {
        &self.0.pools
    }

    /// Returns a guard for closing a connection that has had `no-ack` deliveries.
    pub(crate) fn drain(&self, address: SocketAddr) -> Drain {
        let warnings = Arc::clone(&self.0.loss_warnings);
        Drain::new(&self.0.drains, warnings, address, self.0.options.drain_time)
    }

    /// Resolves when the server stops.
    pub(crate) async fn stopping(&self) {
        // The sender lives in `self`, so the wait cannot fail.
        let _ = self.0.is_stopping.subscribe().wait_for(|it| *it).await;
    }

    /// Logs a problem with a connection. Warnings are rate-limited, so that a client which
    /// reconnects in a loop cannot flood the log. Problems beyond the limit are logged at debug
    /// level.
    pub(crate) fn report(&self, address: SocketAddr, what: &str, reason: &dyn Display) {
        let reason = reason.to_string();
        if self.0.warnings.is_due() {
            tracing::warn!(%address, reason, "AMQP connection {what}");
        } else {
            tracing::debug!(%address, reason, "AMQP connection {what}");
        }
    }
}

/// Reads the protocol header, and returns whether it is that of AMQP 0-9-1.
async fn read_header(socket: &mut Socket) -> io::Result<bool> {
    /// The header that some older clients send for the same protocol.
    const OLD_HEADER: &[u8; 8] = b"AMQP\x01\x01\x00\x09";

    while socket.input.len() < PROTOCOL_HEADER.len() {
        socket.transfer(true).await?;
    }
    let is_amqp = socket.input.starts_with(PROTOCOL_HEADER) || socket.input.starts_with(OLD_HEADER);
    socket.input.advance(PROTOCOL_HEADER.len());
    Ok(is_amqp)
}

#[cfg(test)]
mod tests {
    use super::{Duration, Options, Overload, Server, timeout};

    #[tokio::test]
    async fn the_wait_for_no_ack_consumers_ends_at_the_shutdown_deadline() {
        let server = Server::new(Options {
            virtual_host: "/".to_owned(),
            max_connections: 10,
            max_connections_per_address: None,
            max_message_size: 1_024,
            memory: 1 << 20,
            stop_time: Duration::ZERO,
            drain_time: Duration::from_secs(3_600),
            tls: None,
            overload: Overload::default(),
        });
        let _connection = server.0.is_stopping.subscribe();
        let _drain = server.drain(([127, 0, 0, 1], 1).into());
        let closed = server.close_connections(Duration::ZERO);
        assert!(timeout(Duration::from_secs(60), closed).await.is_ok());
    }
}
