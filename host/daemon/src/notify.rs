//! What the service manager (systemd) is told: ready, alive, stopping. Where none has started us,
//! nobody is told and nothing happens.
//!
//! Alive means that the queue manager's loop answers, not only that the process is there: a host
//! that no longer decides is ended and started again, and loses nothing by that.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Once, OnceLock};
use std::time::{Duration, Instant};

use oncue_manager::Handle;
use sd_notify::NotifyState;

/// Of the time after which the service manager thinks us dead, so many parts may pass.
const PARTS: u32 = 3;

/// How long the service manager's start waits for a database or a host. A boot or an upgrade waits
/// with it.
const START_TIME: Duration = Duration::from_secs(20);

/// The start is complete, so [`alive`] is running.
static HAS_STARTED: AtomicBool = AtomicBool::new(false);

/// The host serves.
pub(super) fn ready(address: SocketAddr) {
    ready_as(&format!("serving on http://{address}"));
}

pub(super) fn ready_as(status: &str) {
    HAS_STARTED.store(true, Ordering::Relaxed);
    tell(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that the start waits for another machine. After [`START_TIME`] the service manager is
/// told that the start is over, although the process keeps waiting. Call it within a runtime.
pub(super) fn waiting(status: &str) {
    const MINUTE: u32 = 60_000_000;
    static SINCE: OnceLock<Instant> = OnceLock::new();
    static WATCHDOG: Once = Once::new();
    if SINCE.get_or_init(Instant::now).elapsed() < START_TIME {
        return tell(&[
            NotifyState::Status(status),
            NotifyState::ExtendTimeoutUsec(MINUTE),
        ]);
    }
    tell(&[NotifyState::Ready, NotifyState::Status(status)]);
    WATCHDOG.call_once(|| drop(tokio::spawn(alive_while_starting())));
}

/// Feeds the watchdog, which runs from the ready notice on, until [`alive`] takes over.
async fn alive_while_starting() {
    let Some(limit) = sd_notify::watchdog_enabled() else {
        return;
    };
    while !HAS_STARTED.load(Ordering::Relaxed) {
        tell(&[NotifyState::Watchdog]);
        tokio::time::sleep(limit / PARTS).await;
    }
}

/// The host ends in order.
pub(super) fn stopping() {
    tell(&[NotifyState::Stopping, NotifyState::Status("draining")]);
}

/// Tells that we are alive as often as it is asked for. A follower has no `manager` to ask.
pub(super) async fn alive(manager: impl Fn() -> Option<Handle>) {
    let Some(limit) = sd_notify::watchdog_enabled() else {
        return;
    };
    let mut ticks = tokio::time::interval(limit / PARTS);
    loop {
        ticks.tick().await;
        // An answer that does not come lets the time pass.
        if let Some(handle) = manager()
            && handle.status().await.is_err()
        {
            continue;
        }
        tell(&[NotifyState::Watchdog]);
    }
}

fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "the service manager cannot be told of the host's state");
    }
}
