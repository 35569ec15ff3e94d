//! One subscription and its prefetch credit.
//!
//! This module does not add, remove or choose consumers. The queue's [`Subscribers`] does that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use oncue_core::canary::canary;
use oncue_core::time::Timestamp;

use super::mailbox::Mailbox;
use super::subscribers::Subscribers;
use crate::contract::consumer::ConsumerId;

/// One subscription.
pub(crate) struct Consumer {
    pub(crate) id: ConsumerId,
    pub(crate) subscribers: Arc<Subscribers>,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) tag: String,
    pub(crate) auto_ack: bool,
    pub(super) exclusive: bool,
    pub(super) priority: i32,
    pub(super) since: Timestamp,
    pub(super) prefetch: AtomicU32,
    pub(super) unacked: AtomicU32,
    /// The number of live [`ConsumerPause`] guards. The consumer receives no messages while this is
    /// nonzero.
    pub(super) pauses: AtomicU32,
    pub(crate) delivered: AtomicU64,
}

impl Consumer {
    /// Returns how many more messages the consumer may receive before it reaches its prefetch
    /// limit. Returns `None` if it has reached the limit, and `Some(u64::MAX)` if no limit applies.
    /// A consumer has no credit during a [`ConsumerPause`].
    pub(super) fn credit(&self) -> Option<u64> {
        if self.pauses.load(Ordering::SeqCst) > 0 {
            return None;
        }
        let prefetch = self.prefetch.load(Ordering::SeqCst);
        if prefetch == 0 || self.auto_ack || canary("prefetch-ignored") {
            return Some(u64::MAX);
        }
        let credit = prefetch.saturating_sub(self.unacked.load(Ordering::SeqCst));
        (credit > 0).then_some(credit.into())
    }

    /// Returns the lower of the consumer's own prefetch limit and its channel's shared limit, or 0
    /// if it has neither.
    pub(super) fn effective_prefetch(&self) -> u32 {
        let own = self.prefetch.load(Ordering::SeqCst);
        match self.mailbox.shared_prefetch() {
            shared if shared > 0 && !self.auto_ack && (own == 0 || shared < own) => shared,
            _ => own,
        }
    }

    /// Returns whether this consumer needs the queue to itself, because it is exclusive or the
    /// queue allows only one active consumer.
    pub(crate) fn excludes_others(&self) -> bool {
        self.exclusive || self.subscribers.has_single_active_consumer()
    }

    /// Raises the prefetch limit. A lower limit is ignored, and 0 means no limit.
    pub(crate) fn raise_prefetch(&self, prefetch: u32) {
        let current = self.prefetch.load(Ordering::SeqCst);
        if current != 0 && (prefetch == 0 || prefetch > current) {
            self.prefetch.store(prefetch, Ordering::SeqCst);
        }
    }
}

/// A guard that pauses deliveries to one consumer until its requeue of a message has been
/// committed. This keeps later messages from overtaking the requeued one.
///
/// After dropping the guard, the caller must call [`Subscribers::dispatch`] to restart deliveries.
pub(super) struct ConsumerPause(Arc<Consumer>);

impl ConsumerPause {
    pub(super) fn begin(consumer: &Arc<Consumer>) -> Self {
        consumer.pauses.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(consumer))
    }

    pub(super) fn subscribers(&self) -> &Arc<Subscribers> {
        &self.0.subscribers
    }
}

impl Drop for ConsumerPause {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Ordering::SeqCst);
    }
}
