//! TCP connections, with or without TLS, to the servers in the manifest's `grants.sockets`.
//!
//! What a handler sends is not undone when it fails. `std::net::TcpStream` works too, but cannot
//! start TLS.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use crate::wit::wasi::io::poll::Pollable;
use crate::wit::wasi::io::streams::{InputStream, OutputStream, StreamError};
use crate::wit::wasi::sockets::instance_network::instance_network;
use crate::wit::wasi::sockets::ip_name_lookup::resolve_addresses;
use crate::wit::wasi::sockets::network::{
    ErrorCode, IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress,
    Network,
};
use crate::wit::wasi::sockets::tcp::TcpSocket;
use crate::wit::wasi::sockets::tcp_create_socket::create_tcp_socket;
use crate::wit::wasi::tls::types::{ClientConnection, ClientHandshake};

/// The maximum size of one blocking write in WASI, in bytes.
const MAX_WRITE: usize = 4096;

/// A connection to a server. Dropping it closes the connection.
pub struct Stream {
    // Fields are dropped in order, and WASI requires that streams go before their parents.
    _closer: Option<Closer>,
    input: InputStream,
    output: OutputStream,
    tls: Option<Arc<ClientConnection>>,
    socket: TcpSocket,
    host: String,
}

/// Sends the TLS alert `close_notify` when dropped, so that the server sees a complete stream.
struct Closer {
    writable: Pollable,
    tls: Arc<ClientConnection>,
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.tls.close_output();
        // Dropping the output stream any earlier would cancel the alert.
        self.writable.block();
    }
}

impl Stream {
    /// Connects to `host` without TLS, trying each of its addresses in turn.
    pub fn connect(host: &str, port: u16) -> io::Result<Self> {
        let failed = |code| socket_error(code, host, port);
        let network = instance_network();
        let lookup = resolve_addresses(&network, host).map_err(failed)?;
        lookup.subscribe().block();
        let mut last = ErrorCode::NameUnresolvable;
        while let Some(address) = lookup.resolve_next_address().map_err(failed)? {
            match Self::open(&network, host, address, port) {
                Ok(stream) => return Ok(stream),
                Err(code) => last = code,
            }
        }
        Err(failed(last))
    }

    /// Connects to `host` and starts TLS at once.
    pub fn connect_tls(host: &str, port: u16) -> io::Result<Self> {
        Self::connect(host, port)?.start_tls()
    }

    /// Starts TLS, for example after a `STARTTLS` command. The host verifies the server's
    /// certificate.
    pub fn start_tls(self) -> io::Result<Self> {
        if self.tls.is_some() {
            return Err(io::Error::other("the connection already uses TLS"));
        }
        let handshake = ClientHandshake::new(&self.host, self.input, self.output);
        let future = ClientHandshake::finish(handshake);
        future.subscribe().block();
        let secured = future.get().expect("ready").expect("taken once");
        let (tls, input, output) = secured.map_err(|it| io::Error::other(it.to_debug_string()))?;
        let tls = Arc::new(tls);
        Ok(Self {
            _closer: Some(Closer {
                writable: output.subscribe(),
                tls: Arc::clone(&tls),
            }),
            input,
            output,
            tls: Some(tls),
            socket: self.socket,
            host: self.host,
        })
    }

    fn open(network: &Network, host: &str, to: IpAddress, port: u16) -> Result<Self, ErrorCode> {
        let (family, address) = match to {
            IpAddress::Ipv4(address) => (
                IpAddressFamily::Ipv4,
                IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address }),
            ),
            IpAddress::Ipv6(address) => (
                IpAddressFamily::Ipv6,
                IpSocketAddress::Ipv6(Ipv6SocketAddress {
                    port,
                    address,
                    flow_info: 0,
                    scope_id: 0,
                }),
            ),
        };
        let socket = create_tcp_socket(family)?;
        socket.start_connect(network, address)?;
        socket.subscribe().block();
        let (input, output) = socket.finish_connect()?;
        Ok(Self {
            _closer: None,
            input,
            output,
            tls: None,
            socket,
            host: host.to_owned(),
        })
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.input.blocking_read(buffer.len() as u64) {
            Ok(bytes) => {
                buffer[..bytes.len()].copy_from_slice(&bytes);
                Ok(bytes.len())
            }
            Err(StreamError::Closed) => Ok(0),
            Err(error) => Err(stream_error(error)),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(MAX_WRITE)];
        let written = self.output.blocking_write_and_flush(piece);
        written.map(|()| piece.len()).map_err(stream_error)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn stream_error(error: StreamError) -> io::Error {
    match error {
        StreamError::Closed => ErrorKind::BrokenPipe.into(),
        StreamError::LastOperationFailed(cause) => io::Error::other(cause.to_debug_string()),
    }
}

fn socket_error(code: ErrorCode, host: &str, port: u16) -> io::Error {
    let (kind, fix) = match code {
        ErrorCode::AccessDenied => (ErrorKind::PermissionDenied, "; see grants.sockets"),
        ErrorCode::ConnectionRefused => (ErrorKind::ConnectionRefused, ""),
        ErrorCode::Timeout => (ErrorKind::TimedOut, ""),
        _ => (ErrorKind::Other, ""),
    };
    let cause = code.name();
    io::Error::new(
        kind,
        format!("cannot connect to {host}:{port}: {cause}{fix}"),
    )
}
