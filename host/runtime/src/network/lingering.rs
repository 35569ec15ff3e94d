//! Counts the connections that may still be sending a handler's data, so that a stop can wait for
//! them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// How long the host keeps a connection open to send data that a handler has finished writing.
pub(crate) const LINGER_TIME: Duration = Duration::from_secs(60);

/// How long a stop waits for such connections.
const STOP_TIME: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(5);

/// The number of connections that may have unsent data. Clones share the number.
#[derive(Clone, Default)]
pub(crate) struct Lingering(Arc<AtomicUsize>);

/// Counts one connection until it is dropped.
pub(crate) struct LingerGuard(Lingering);

impl Lingering {
    pub(crate) fn enter(&self) -> LingerGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        LingerGuard(self.clone())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Blocks until no connection has unsent data. Logs a warning if that takes too long.
    pub(crate) fn wait(&self) {
        let began = Instant::now();
        while let count @ 1.. = self.count() {
            if began.elapsed() >= STOP_TIME {
                return tracing::warn!(
                    "the stop closed {count} of the handlers' connections, whose data may not \
                     have arrived"
                );
            }
            std::thread::sleep(POLL);
        }
    }
}

impl Drop for LingerGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_a_connection_that_is_still_sending() {
        let lingering = Lingering::default();
        let guard = lingering.enter();
        std::thread::spawn(move || {
            std::thread::sleep(POLL * 10);
            drop(guard);
        });
        lingering.wait();
        assert_eq!(lingering.count(), 0);
    }
}
