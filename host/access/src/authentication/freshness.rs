//! Delays requests on a host of a shared store that may have missed a revocation.
//!
//! A revocation does not wait for a host that has been silent for a whole lease. When that host
//! resumes, it must read the store's tokens before it trusts its own.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tokio::time::timeout_at;

use super::Access;

/// How long requests wait for the store's tokens, once per outage. The wait is limited because a
/// host must still serve metrics and diagnostics while the database is unreachable.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// How current this host's copy of the store's tokens is.
#[derive(Default)]
pub(super) struct Freshness {
    /// The time until which no revocation can complete without this host, on a shared store.
    until: Option<Instant>,
    /// The end of the wait. It is set by the first request that finds the tokens outdated.
    deadline: OnceLock<Instant>,
}

impl Freshness {
    fn is_current(&self) -> bool {
        self.until.is_none_or(|until| Instant::now() < until)
    }

    fn wait_deadline(&self) -> Option<Instant> {
        if self.is_current() {
            return None;
        }
        let now = Instant::now();
        let deadline = *self.deadline.get_or_init(|| now + SYNC_TIMEOUT);
        (now < deadline).then_some(deadline)
    }
}

impl Access {
    /// Records that the shared store's tokens were applied, and can be trusted until `until`.
    pub fn note_synchronized(&self, until: Instant) {
        self.0.freshness.send_replace(Freshness {
            until: Some(until),
            deadline: OnceLock::new(),
        });
    }

    /// Waits briefly for the shared store's tokens if this host may have missed a revocation.
    pub async fn wait_until_synchronized(&self) {
        if !self.is_enforced() {
            return;
        }
        let deadline = self.0.freshness.borrow().wait_deadline();
        if let Some(deadline) = deadline {
            let mut freshness = self.0.freshness.subscribe();
            let current = async { freshness.wait_for(Freshness::is_current).await.is_ok() };
            // After the timeout, the last known tokens apply.
            let _ = timeout_at(deadline.into(), current).await;
        }
    }
}
