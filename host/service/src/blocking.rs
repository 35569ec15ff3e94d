//! Work that may block, moved off the async threads.

use crate::error::{Result, internal};

/// Runs blocking work, such as a store read or parsing a large body, on a blocking thread.
///
/// # Errors
/// Returns `internal` if the work panicked.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| {
        tracing::error!("a blocking task failed: {error}");
        internal()
    })
}
