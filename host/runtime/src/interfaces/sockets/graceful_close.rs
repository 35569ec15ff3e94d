//! Keeps a closed connection's socket open until the peer closes too, and discards what the peer
//! still sends.
//!
//! If data arrives for a closed socket, the operating system resets the connection and discards
//! what it has not sent yet. A TLS server's session tickets would thus truncate an upload.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::names::ProcessName;
use tokio::time::timeout;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::pipe::ClosedInputStream;
use wasmtime_wasi::p2::{DynInputStream, InputStream, Pollable, StreamError, StreamResult};
use wasmtime_wasi::runtime::with_ambient_tokio_runtime;

use crate::network::Network;
use crate::network::lingering::{LINGER_TIME, Lingering};
use crate::network::quota::{Reservation, SocketQuota};

/// The number of bytes after which the socket closes anyway, as for an abandoned download.
const MAX_DISCARDED: usize = 16 << 20;

/// Makes the input stream in `slot`, which belongs to `process`, close gracefully.
pub(super) fn wrap(slot: &mut DynInputStream, network: &Network, process: &ProcessName) {
    *slot = Box::new(GracefulInput {
        stream: std::mem::replace(slot, Box::new(ClosedInputStream)),
        lingering: network.lingering.clone(),
        quota: Arc::clone(&network.closing_sockets),
        process: process.clone(),
    });
}

struct GracefulInput {
    stream: DynInputStream,
    lingering: Lingering,
    quota: Arc<SocketQuota>,
    process: ProcessName,
}

#[async_trait]
impl Pollable for GracefulInput {
    async fn ready(&mut self) {
        self.stream.ready().await;
    }
}

#[async_trait]
impl InputStream for GracefulInput {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.stream.read(size)
    }
}

impl Drop for GracefulInput {
    fn drop(&mut self) {
        let mut reserved = Reservation::new(Arc::clone(&self.quota), self.process.clone());
        if !reserved.cover(1) {
            return warn_of_doubt(&self.lingering, &self.process);
        }
        let stream = std::mem::replace(&mut self.stream, Box::new(ClosedInputStream));
        let (guard, lingering) = (self.lingering.enter(), self.lingering.clone());
        let close = async move {
            let _guard = guard;
            if timeout(LINGER_TIME, discard(stream)).await != Ok(true) {
                warn_of_doubt(&lingering, reserved.process());
            }
        };
        drop(with_ambient_tokio_runtime(|| tokio::spawn(close)));
    }
}

/// Reads `stream` to its end. Returns whether the peer closed it in an orderly way.
async fn discard(mut stream: DynInputStream) -> bool {
    let mut left = MAX_DISCARDED;
    while left > 0 {
        match stream.blocking_read(left).await {
            Ok(bytes) => left -= bytes.len(),
            Err(error) => return matches!(error, StreamError::Closed),
        }
    }
    false
}

fn warn_of_doubt(lingering: &Lingering, process: &ProcessName) {
    if !lingering.may_warn(process) {
        return;
    }
    tracing::warn!(
        %process,
        "a handler closed a socket, but the server did not close its end in an orderly way. Data \
         that the server had not confirmed may be lost"
    );
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use wasmtime_wasi::p2::pipe::AsyncReadStream;

    use super::*;

    #[tokio::test]
    async fn a_dropped_stream_accepts_data_until_the_peer_closes() {
        let ((near, mut far), network) = (tokio::io::duplex(1 << 10), Network::default());
        let mut stream: DynInputStream = Box::new(AsyncReadStream::new(near));
        wrap(&mut stream, &network, &"p".parse().expect("a name"));
        drop(stream);
        far.write_all(&vec![0; 1 << 20]).await.expect("still open");
        drop(far);
        while network.lingering.count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
