//! An address of the tests' own at which nobody answers.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::LazyLock;

/// Both ends of a connection whose listener is closed. While they are open the system refuses
/// further connections to the port, and hands it to nobody who asks for a free one.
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
