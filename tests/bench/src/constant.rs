//! What sockets and callers alone allow on this machine: a server that reads a request of known
//! length and answers a constant. It parses nothing, and does in between only what it is given.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::callers::{Called, Caller};

/// As long as a host's.
const ANSWER: &[u8] = b"HTTP/1.1 201 Created\r\ncontent-type: application/json\r\n\
    location: /v1/queues/constant/messages/000000000000000000000000\r\n\
    oncue-id: 000000000000000000000000\r\noncue-request-id: 00000000-00000\r\n\
    content-length: 33\r\ndate: Thu, 01 Jan 1970 00:00:00 GMT\r\n\r\n\
    {\"id\":\"000000000000000000000000\"}";

/// Has threads of its own, as a host has.
pub(crate) struct ConstantServer {
    pub(crate) address: SocketAddr,
    runtime: Option<Runtime>,
}

impl ConstantServer {
    /// Each connection has a copy of `work`, which is called before each answer.
    pub(crate) fn start(request_bytes: usize, work: impl Caller + Clone) -> anyhow::Result<Self> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = Runtime::new()?;
        // Its failure closes the socket, which the callers report.
        runtime.spawn(accept(listener, request_bytes, work));
        Ok(Self {
            address,
            runtime: Some(runtime),
        })
    }
}

impl Drop for ConstantServer {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The work of a server that only answers.
#[derive(Clone)]
pub(crate) struct NoWork;

impl Caller for NoWork {
    async fn call(&mut self) -> anyhow::Result<Called> {
        Ok(Called::Done)
    }
}

async fn accept(
    listener: std::net::TcpListener,
    request_bytes: usize,
    work: impl Caller + Clone,
) -> std::io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(answer(stream, request_bytes, work.clone()));
    }
}

async fn answer(
    mut stream: TcpStream,
    request_bytes: usize,
    mut work: impl Caller,
) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    // With a byte to spare: after a read that fills its buffer, the runtime tries another.
    let mut request = Vec::with_capacity(request_bytes + 1);
    while stream.read_buf(&mut request).await? > 0 {
        if request.len() >= request_bytes {
            request.clear();
            work.call().await?;
            stream.write_all(ANSWER).await?;
        }
    }
    Ok(())
}
