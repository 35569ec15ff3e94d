//! Lets requests and a stopping host wait for the audit log's disk, which may hang.
//!
//! Requests take turns on a blocking thread. Otherwise a disk that hangs would exhaust the pool,
//! which gets and metrics need too.

use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::sync::Mutex;

use super::{Audit, AuditEntries, AuditQuery, SYNC_TIMEOUT, read};

/// How long a reader or a stopping host waits for entries that a slow disk has delayed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `work` on a blocking thread while it holds `turn`. Fails after [`SYNC_TIMEOUT`].
async fn run_in_turn<T: Send + 'static>(
    turn: Arc<Mutex<()>>,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let done = async {
        let guard = turn.lock_owned().await;
        let work = move || {
            let _guard = guard;
            work()
        };
        tokio::task::spawn_blocking(work).await?
    };
    let timed = tokio::time::timeout(SYNC_TIMEOUT, done).await;
    timed.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the disk hangs or is too slow"))?
}

impl Audit {
    /// Waits until the entries written so far are on disk.
    ///
    /// # Errors
    /// Fails like [`Self::sync`], or after [`SYNC_TIMEOUT`].
    pub async fn wait_for_sync(self) -> io::Result<()> {
        run_in_turn(Arc::clone(&self.0.request_sync), move || self.sync()).await
    }

    /// Reads a page of entries.
    ///
    /// # Errors
    /// Fails like [`read()`], or after [`SYNC_TIMEOUT`].
    pub async fn read_page(self, query: AuditQuery) -> io::Result<AuditEntries> {
        run_in_turn(Arc::clone(&self.0.request_read), move || {
            self.0.writer.flush(FLUSH_TIMEOUT);
            read(self.directory(), &query)
        })
        .await
    }

    /// Waits briefly for delayed entries before the process exits, and logs an error if any will be
    /// lost.
    pub fn close(&self) {
        let mut is_written = self.0.writer.flush(FLUSH_TIMEOUT);
        if is_written {
            let audit = self.clone();
            let count_missed = move || {
                let mut open = audit.0.open.lock().unwrap_or_else(PoisonError::into_inner);
                let missed = audit.write_missed(&mut open);
                if missed > 0 {
                    tracing::error!("{missed} entries could not be written to the audit log");
                }
            };
            is_written = self.0.writer.run(0, count_missed) && self.0.writer.flush(FLUSH_TIMEOUT);
        }
        if !is_written {
            tracing::error!(
                "the audit log in \"{directory}\" is incomplete, because its disk has not written \
                 the entries of the last {seconds} s",
                directory = self.0.directory.display(),
                seconds = self.0.writer.busy_for().as_secs()
            );
        }
    }
}
