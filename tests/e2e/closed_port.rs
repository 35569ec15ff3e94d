//! A loopback address, reserved by the tests, that refuses all connections.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::LazyLock;

/// Both ends of a connection whose listener has been closed. While they stay open, the system
/// refuses new connections to the port and does not assign it to another socket.
static RESERVED: LazyLock<(TcpStream, TcpStream)> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (listener.accept().unwrap().0, client)
});

pub fn address() -> SocketAddr {
    RESERVED.0.local_addr().unwrap()
}

pub fn url() -> String {
    format!("http://{}", address())
}
