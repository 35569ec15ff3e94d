//! Signal handling. The first SIGTERM or SIGINT requests a graceful shutdown, and a later one
//! forces an exit. SIGHUP reloads the tokens, certificates and log filter. SIGXFSZ is ignored.

use std::io;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_terminal::exit::{Exit, Failure};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that arrive within this time after the first signal are ignored as duplicates.
/// Duplicates occur because the `timeout` command signals both its child and the process group, and
/// because wrapper scripts forward signals.
const SAME_REQUEST: Duration = Duration::from_secs(1);

/// The handlers for SIGHUP, SIGTERM and SIGINT.
pub struct Signals {
    hang_up: Signal,
    terminate: Signal,
    interrupt: Signal,
    first: Option<Instant>,
}

impl Signals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// Fails if the operating system rejects a handler.
    pub fn catch() -> io::Result<Self> {
        // SIGXFSZ would kill the process at the file size limit. With a handler, the write fails
        // with EFBIG instead. Tokio keeps the handler installed after the stream is dropped.
        let file_too_large = rustix::process::Signal::XFSZ.as_raw();
        drop(signal(SignalKind::from_raw(file_too_large))?);
        Ok(Self {
            hang_up: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            first: None,
        })
    }

    /// Waits for the next SIGTERM or SIGINT and returns its name. Calls `reload` for each SIGHUP.
    pub async fn next(&mut self, reload: impl Fn()) -> &'static str {
        loop {
            let name = tokio::select! {
                _ = self.terminate.recv() => "SIGTERM",
                _ = self.interrupt.recv() => "SIGINT",
                _ = self.hang_up.recv() => {
                    reload();
                    continue;
                }
            };
            if self
                .first
                .is_none_or(|first| first.elapsed() >= SAME_REQUEST)
            {
                self.first.get_or_insert_with(Instant::now);
                return name;
            }
        }
    }
}

pub(crate) fn forced_exit(signal: &str) -> Failure {
    Failure::new(
        Exit::Failed,
        format!("exited immediately on a second signal ({signal})"),
    )
}

/// Starts the Tokio runtime and installs the signal handlers.
pub fn start_runtime() -> Result<(Runtime, Signals), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("oncue-io")
        .build()
        .context("cannot start the I/O threads")?;
    // Install the handlers first, so that a signal during startup leads to a clean shutdown.
    let signals = {
        let _entered = runtime.enter();
        Signals::catch().context("cannot install signal handlers")?
    };
    Ok((runtime, signals))
}
