//! A TCP listener for any protocol, with optional TLS, connection limits and idle timeouts.
//!
//! A front end calls [`Listener::accept`] in a loop and reads and writes each [`Connection`]. It
//! holds [`Activity::work`] for as long as a connection must not be closed for being idle.

mod addresses;
mod closing;
mod connection;
mod connections;
mod options;
mod socket;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use oncue_access::overload::Overload;
use oncue_access::quota::Holder;
use oncue_access::throttle::Throttle;
use tokio::net::{TcpListener, TcpSocket};

use self::addresses::Addresses;

use self::closing::Closing;
pub use self::connection::Connection;
pub use self::connections::{Activity, Connections, RequestGuard};
pub use self::options::{Limits, Protocol};
use self::socket::Stream;
use crate::tls::Tls;

/// The delay after a failed accept. The usual cause is a lack of file descriptors, so retrying
/// immediately would only waste CPU.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Connections that may wait to be accepted. Linux caps this at `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;

/// Accepts connections within its [`Limits`].
pub struct Listener {
    inner: TcpListener,
    connections: Arc<Connections>,
    addresses: Addresses,
    limits: Limits,
    protocol: Protocol,
    tls: Option<Tls>,
    warnings: Throttle,
    overload: Overload,
}

impl Listener {
    /// Creates a listener from a bound socket. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the socket cannot be configured.
    pub fn new(
        socket: std::net::TcpListener,
        limits: Limits,
        protocol: Protocol,
        tls: Option<Tls>,
        overload: Overload,
    ) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            inner: with_long_backlog(socket)?,
            connections: Connections::new(&limits, Closing::new(&limits)),
            addresses: Addresses::new(limits.max_connections_per_address, limits.max_connections),
            limits,
            protocol,
            tls,
            warnings: Throttle::default(),
            overload,
        })
    }

    /// Returns the open connections, so that they can be cut off when the server stops.
    #[must_use]
    pub fn connections(&self) -> Arc<Connections> {
        Arc::clone(&self.connections)
    }

    /// Accepts the next connection, enforcing the total and per-address connection limits. The TLS
    /// handshake is deferred until the first read or write.
    pub async fn accept(&mut self) -> (Connection, SocketAddr) {
        loop {
            let (socket, address) = match self.inner.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    let reason = format!("a connection could not be accepted: {error}");
                    tracing::warn!("{reason}");
                    self.overload.note("accept", &reason);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            if let Err(error) = socket.set_nodelay(true) {
                tracing::debug!("cannot set TCP_NODELAY on a connection: {error}");
            }
            let tls = self
                .tls
                .as_ref()
                .map(|tls| tls.acceptor(self.protocol.alpn));
            let stream = Stream::new(socket, tls);
            if let Some(of_address) = self.addresses.take(address.ip()) {
                let slot = self.connections.admit().await;
                slot.activity.count_for_address(of_address);
                let connection = Connection::new(stream, &self.limits, &self.protocol, slot);
                return (connection, address);
            }
            if self.warnings.is_due() {
                tracing::warn!(
                    "rejecting connections from {address}, which has reached the limit per \
                     address; raise connections-per-address if that address is a proxy that serves \
                     many clients",
                    address = address.ip()
                );
            }
            let (ip, addresses) = (address.ip(), self.addresses.clone());
            self.overload.note_lockout(
                "connections per address",
                &format!("{ip} has reached connections-per-address"),
                Holder::of_address(ip),
                move || addresses.take(ip).is_none(),
            );
            let refusal = self.protocol.refusal_per_address.clone();
            self.connections.closing.refuse(stream, refusal, false);
        }
    }

    /// Returns the address that the listener is bound to.
    ///
    /// # Errors
    /// Fails if the operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

/// Raises the standard library's backlog of 128. When a burst overflows the backlog, the kernel
/// may reset connections that their clients already consider open.
fn with_long_backlog(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    let socket = std::net::TcpStream::from(OwnedFd::from(listener));
    TcpSocket::from_std_stream(socket).listen(BACKLOG)
}
