//! Counts suppressed warnings about lost messages, and logs the count later.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// The time from the first suppressed warning until the count is logged.
const INTERVAL: Duration = Duration::from_secs(60);

/// A count of suppressed warnings. It is logged after [`INTERVAL`], or when it is dropped.
pub(crate) struct Suppressed {
    summary: &'static str,
    connection: Option<u64>,
    count: AtomicU64,
    interval: Duration,
    /// Ends the timer task when the count is dropped.
    alive: watch::Sender<()>,
}

impl Suppressed {
    pub(crate) fn new(summary: &'static str, connection: Option<u64>) -> Arc<Self> {
        Arc::new(Self {
            summary,
            connection,
            count: AtomicU64::new(0),
            interval: INTERVAL,
            alive: watch::Sender::new(()),
        })
    }

    /// Counts one suppressed warning. Must be called within a Tokio runtime.
    pub(crate) fn add(self: &Arc<Self>) {
        if self.count.fetch_add(1, Ordering::Relaxed) > 0 {
            return;
        }
        let (weak, mut alive) = (Arc::downgrade(self), self.alive.subscribe());
        let interval = self.interval;
        tokio::spawn(async move {
            if timeout(interval, alive.changed()).await.is_err()
                && let Some(suppressed) = weak.upgrade()
            {
                suppressed.write();
            }
        });
    }

    /// Logs the count unless it is zero, and resets it.
    pub(crate) fn write(&self) {
        let count = self.count.swap(0, Ordering::Relaxed);
        if count > 0 {
            tracing::warn!(connection = self.connection, count, "{}", self.summary);
        }
    }
}

impl Drop for Suppressed {
    fn drop(&mut self) {
        self.write();
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Duration, Ordering, Suppressed};

    #[tokio::test]
    async fn the_count_is_logged_without_a_further_warning() {
        let mut suppressed = Suppressed::new("lost", None);
        Arc::get_mut(&mut suppressed).expect("one owner").interval = Duration::ZERO;
        suppressed.add();
        suppressed.add();
        assert_eq!(suppressed.count.load(Ordering::Relaxed), 2);
        // The timer task holds the only receiver.
        suppressed.alive.closed().await;
        assert_eq!(suppressed.count.load(Ordering::Relaxed), 0);
    }
}
