//! Counts the connections that may still be sending a handler's data, so that a stop can wait for
//! them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use oncue_core::names::ProcessName;
use parking_lot::Mutex;

/// How long the host keeps a connection open to send data that a handler has finished writing.
pub(crate) const LINGER_TIME: Duration = Duration::from_secs(60);

/// How long a stop waits for such connections.
const STOP_TIME: Duration = Duration::from_secs(10);

/// The shortest time between two warnings about one process's closed sockets.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

const POLL: Duration = Duration::from_millis(5);

/// The number of connections that may have unsent data. Clones share the number.
#[derive(Clone, Default)]
pub(crate) struct Lingering(Arc<Shared>);

#[derive(Default)]
struct Shared {
    count: AtomicUsize,
    /// The time of each process's last warning, if that was within [`WARNING_INTERVAL`].
    warned: Mutex<HashMap<ProcessName, Instant>>,
}

/// Counts one connection until it is dropped.
pub(crate) struct LingerGuard(Lingering);

impl Lingering {
    pub(crate) fn enter(&self) -> LingerGuard {
        self.0.count.fetch_add(1, Ordering::Relaxed);
        LingerGuard(self.clone())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.count.load(Ordering::Relaxed)
    }

    /// Returns whether a warning about `process` is due, and if so, starts the next interval.
    pub(crate) fn may_warn(&self, process: &ProcessName) -> bool {
        let mut warned = self.0.warned.lock();
        warned.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
        !warned.contains_key(process) && warned.insert(process.clone(), Instant::now()).is_none()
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
        self.0.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_process_gets_one_warning_in_an_interval() {
        let lingering = Lingering::default();
        let warns = ["a", "a", "b"].map(|it| lingering.may_warn(&it.parse().expect("a name")));
        assert_eq!(warns, [true, false, true]);
    }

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
