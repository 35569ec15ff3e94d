//! The thread that owns the sockets and timers of all database connections, and does the work that
//! outlives a caller. It starts at the first use, and runs until the process ends.

use std::io;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

use crate::fault::Fault;

static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("oncue-databases")
        .enable_all()
        .build()
});

/// Runs `work` on the database I/O thread and waits for its result. The work continues if the
/// caller gives up.
pub(crate) async fn run<T: Send + 'static>(
    work: impl Future<Output = Result<T, Fault>> + Send + 'static,
) -> Result<T, Fault> {
    let runtime = RUNTIME.as_ref();
    let runtime = runtime.map_err(|error| Fault::Thread(error.to_string()))?;
    let ended = runtime.spawn(work).await;
    ended.map_err(|error| Fault::Thread(error.to_string()))?
}

/// Runs `work` on the database I/O thread, without waiting for the result.
pub(crate) fn spawn(work: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = &*RUNTIME {
        runtime.spawn(work);
    }
}
