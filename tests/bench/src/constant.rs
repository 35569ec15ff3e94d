//! A server that measures the cost of sockets and callers alone. It reads requests of a known
//! length without parsing them, runs an optional operation, and returns a fixed response.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::callers::{Called, Caller};

/// A fixed response with the same length as a real host's response to a put.
const ANSWER: &[u8] = b"HTTP/1.1 201 Created\r\ncontent-type: application/json\r\n\
    location: /v1/queues/constant/messages/000000000000000000000000\r\n\
    oncue-id: 000000000000000000000000\r\noncue-request-id: 00000000-00000\r\n\
    content-length: 33\r\ndate: Thu, 01 Jan 1970 00:00:00 GMT\r\n\r\n\
    {\"id\":\"000000000000000000000000\"}";

/// A server that returns a fixed response. Like a host, it runs on its own threads.
pub(crate) struct ConstantServer {
    pub(crate) address: SocketAddr,
    runtime: Option<Runtime>,
}

impl ConstantServer {
    /// Starts the server. Each connection calls its own clone of `work` before every response.
    pub(crate) fn start(request_bytes: usize, work: impl Caller + Clone) -> anyhow::Result<Self> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = Runtime::new()?;
        // If accepting fails, the socket closes and the callers report the error.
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

/// An operation that does nothing, for a server that only responds.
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
    // Allow one spare byte, because the runtime reads again after a read that fills the buffer.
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
