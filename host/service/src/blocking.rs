//! Work that may block, moved off the async threads.

use crate::error::{Result, internal};

/// Runs a read of the store, or work on a large body, on a thread that may block.
///
/// # Errors
/// `internal` if the work panicked.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| {
        tracing::error!("a blocking task failed: {error}");
        internal()
    })
}
