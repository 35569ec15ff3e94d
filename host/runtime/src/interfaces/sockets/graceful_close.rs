//! Keeps a closed connection's socket open briefly, and discards what the peer still sends.
//!
//! If data arrives for a closed socket, the operating system resets the connection and discards
//! what it has not sent yet. A TLS server's session tickets would thus truncate an upload.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::pipe::ClosedInputStream;
use wasmtime_wasi::p2::{DynInputStream, InputStream, Pollable, StreamResult};
use wasmtime_wasi::runtime::with_ambient_tokio_runtime;

use crate::network::lingering::Lingering;
use crate::network::quota::MAX_HOST_SOCKETS;

/// How long the socket waits for the peer to close its direction.
const CLOSE_TIME: Duration = Duration::from_secs(2);

/// The number of bytes after which the socket closes anyway, as for an abandoned download.
const MAX_DISCARDED: usize = 64 << 10;

/// Makes the input stream in `slot` close gracefully.
pub(super) fn wrap(slot: &mut DynInputStream, lingering: &Lingering) {
    let stream = std::mem::replace(slot, Box::new(ClosedInputStream));
    *slot = Box::new(GracefulInput(stream, lingering.clone()));
}

struct GracefulInput(DynInputStream, Lingering);

#[async_trait]
impl Pollable for GracefulInput {
    async fn ready(&mut self) {
        self.0.ready().await;
    }
}

#[async_trait]
impl InputStream for GracefulInput {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.0.read(size)
    }
}

impl Drop for GracefulInput {
    fn drop(&mut self) {
        // These sockets are outside the handlers' quota, so they need a limit of their own.
        if self.1.count() >= MAX_HOST_SOCKETS {
            return;
        }
        let stream = std::mem::replace(&mut self.0, Box::new(ClosedInputStream));
        let guard = self.1.enter();
        let close = async move {
            let _guard = guard;
            let _ = timeout(CLOSE_TIME, discard(stream)).await;
        };
        drop(with_ambient_tokio_runtime(|| tokio::spawn(close)));
    }
}

async fn discard(mut stream: DynInputStream) {
    let mut left = MAX_DISCARDED;
    while left > 0
        && let Ok(bytes) = stream.blocking_read(left).await
    {
        left -= bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use wasmtime_wasi::p2::pipe::AsyncReadStream;

    use super::*;

    #[tokio::test]
    async fn a_dropped_stream_accepts_data_until_the_peer_closes() {
        let ((near, mut far), lingering) = (tokio::io::duplex(16), Lingering::default());
        let mut stream: DynInputStream = Box::new(AsyncReadStream::new(near));
        wrap(&mut stream, &lingering);
        drop(stream);
        far.write_all(&[0; 1_000]).await.expect("still open");
        drop(far);
        while lingering.count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
