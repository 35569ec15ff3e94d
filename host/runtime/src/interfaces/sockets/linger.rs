//! Sends the rest of an instance's socket writes after the instance has ended.
//!
//! The library reports a write as done, and completes it in the background if the socket is full.
//! Dropping the stream with the instance would discard that data, and the peer would see an
//! ordinary end of the stream.

use tokio::time::timeout;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::p2::pipe::ClosedOutputStream;
use wasmtime_wasi::p2::{DynOutputStream, StreamError};
use wasmtime_wasi::runtime::with_ambient_tokio_runtime;

use crate::network::lingering::{LINGER_TIME, Lingering};
use crate::network::quota::Reservation;

/// Keeps the output streams in `table` open until their data is sent. Their sockets count towards
/// `reserved` until then.
#[cold]
pub(super) fn finish_writes(
    table: &mut ResourceTable,
    reserved: Reservation,
    lingering: &Lingering,
) {
    let streams = (table.iter_mut()).filter_map(|it| it.downcast_mut::<DynOutputStream>());
    let pending = Vec::from_iter(streams.filter_map(|stream| {
        let is_pending = stream.flush().is_ok() && matches!(stream.check_write(), Ok(0));
        is_pending.then(|| std::mem::replace(stream, Box::new(ClosedOutputStream)))
    }));
    if pending.is_empty() {
        return;
    }
    let guard = lingering.enter();
    let finish = async move {
        let _guard = guard;
        if timeout(LINGER_TIME, drain(pending)).await != Ok(true) {
            tracing::warn!(
                process = %reserved.process(),
                "data that a handler wrote to a socket before it ended was not sent, because the \
                 peer stopped reading"
            );
        }
    };
    drop(with_ambient_tokio_runtime(|| tokio::spawn(finish)));
}

/// Waits until all `streams` are flushed. Returns whether none of them failed.
async fn drain(streams: Vec<DynOutputStream>) -> bool {
    let mut is_sent = true;
    for mut stream in streams {
        // A stream that the guest has shut down reports that it is closed.
        is_sent &= matches!(stream.write_ready().await, Ok(_) | Err(StreamError::Closed));
    }
    is_sent
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::AsyncReadExt as _;
    use wasmtime_wasi::p2::pipe::AsyncWriteStream;

    use super::*;

    #[tokio::test]
    async fn a_write_that_waits_for_the_peer_outlasts_the_instance() {
        let (near, mut far) = tokio::io::duplex(16);
        let mut stream: DynOutputStream = Box::new(AsyncWriteStream::new(1_000, near));
        stream.write(vec![0; 1_000].into()).expect("it fits");
        let mut table = ResourceTable::new();
        table.push(stream).expect("the table has room");
        let process = "p".parse().expect("a name");
        let reserved = Reservation::new(Arc::default(), process);
        finish_writes(&mut table, reserved, &Lingering::default());
        drop(table);
        let received = far.read_to_end(&mut Vec::new()).await;
        assert_eq!(received.expect("readable"), 1_000);
    }
}
