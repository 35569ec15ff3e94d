//! The worker's end of the streams, shared by its tasks, and the lease under which they run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::canary::canary;
use oncue_core::time::Millis;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::contract::clock::Clock;
use crate::contract::exchange::frames::Up;
use crate::contract::exchange::stream::Stream;

/// How long a frame that holds up no guest waits for others to go with it, in milliseconds.
const GATHER: Millis = 20;

pub(crate) struct Uplink {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) state: Mutex<Outbox>,
    /// `send_at` has come nearer.
    pub(crate) changed: Notify,
    /// Until then the owner gives no message of these tasks to another, by `Clock::ran`.
    lease: AtomicU64,
    /// When a request was last answered.
    heard: AtomicU64,
}

#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) stream: Stream,
    /// When bytes that no request has carried yet are to go.
    pub(crate) send_at: Option<Millis>,
}

impl Uplink {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            state: Mutex::default(),
            changed: Notify::new(),
            lease: AtomicU64::new(0),
            heard: AtomicU64::new(0),
        }
    }

    pub(crate) fn send(&self, frame: &Up, is_urgent: bool) {
        let at = if is_urgent {
            0
        } else {
            self.clock.ran() + GATHER
        };
        let mut outbox = self.state.lock();
        outbox.stream.write(frame);
        if outbox.send_at.is_none_or(|planned| at < planned) {
            outbox.send_at = Some(at);
            self.changed.notify_one();
        }
    }

    /// The owner has answered a request that left at `sent`. The last fifth of its timeout is for
    /// calls to stop in.
    pub(crate) fn renew(&self, sent: Millis, timeout: Millis) {
        let mut length = timeout - timeout / 5;
        if canary("worker-outlives-lease") {
            length = timeout * 100;
        }
        self.lease
            .fetch_max(sent.saturating_add(length), Ordering::SeqCst);
        self.heard.store(self.clock.ran(), Ordering::Relaxed);
    }

    /// For how long no request was answered.
    pub(super) fn silence(&self) -> Millis {
        let heard = self.heard.load(Ordering::Relaxed);
        self.clock.ran().saturating_sub(heard)
    }

    pub(crate) fn lease_end(&self) -> Millis {
        self.lease.load(Ordering::SeqCst)
    }

    pub(crate) fn has_lapsed(&self) -> bool {
        self.clock.ran() >= self.lease_end()
    }
}
