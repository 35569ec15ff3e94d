//! SIGTERM and SIGINT: the first one asks for an end, a later one demands it. SIGHUP has tokens,
//! certificates and the log's filter read again.

use std::io;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_terminal::exit::{Exit, Failure};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals this soon after the first are the same request: `timeout` signals its child and then the
/// whole group, and wrappers pass on what the terminal has sent already.
const SAME_REQUEST: Duration = Duration::from_secs(1);

/// The signals that are caught.
pub struct Signals {
    hang_up: Signal,
    terminate: Signal,
    interrupt: Signal,
    first: Option<Instant>,
}

impl Signals {
    /// Catches them from now on.
    ///
    /// # Errors
    /// The system refuses the handlers.
    pub fn catch() -> io::Result<Self> {
        Ok(Self {
            hang_up: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            first: None,
        })
    }

    /// Resolves at the next one that asks for the end, with its name; what the other one asks for
    /// is done meanwhile.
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

pub(crate) fn ended_at_once(signal: &str) -> Failure {
    Failure::new(
        Exit::Failed,
        format!("ended at once by a second signal ({signal})"),
    )
}

/// Starts the I/O threads and begins to catch signals.
pub fn start_runtime() -> Result<(Runtime, Signals), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("oncue-io")
        .build()
        .context("start the threads for input and output")?;
    // Caught from the beginning: a signal during the start ends the host cleanly after it.
    let signals = {
        let _entered = runtime.enter();
        Signals::catch().context("catch signals")?
    };
    Ok((runtime, signals))
}
