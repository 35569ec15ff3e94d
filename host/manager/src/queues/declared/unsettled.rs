//! Remembers the deliveries whose rejection the host may have failed to apply, so that deleting
//! their queue saves them.
//!
//! A rejection can wait for a full store or a moving destination, and the channel's later
//! rejections wait unread behind it. Only the newest such message is remembered, so a deletion may
//! also save older ones.

use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::message::Sequence;

use crate::queues::{ManagerState, QueueState};

#[derive(Debug, Default)]
pub(crate) struct UnsettledDeliveries {
    /// The sequence number after that of the newest such message, or zero.
    end: AtomicU64,
}

impl UnsettledDeliveries {
    pub(crate) fn insert(&self, message: Sequence) {
        self.end
            .fetch_max(message.0.saturating_add(1), Ordering::SeqCst);
    }

    pub(super) fn newest(&self) -> Option<Sequence> {
        self.end.load(Ordering::SeqCst).checked_sub(1).map(Sequence)
    }

    pub(crate) fn may_include(&self, message: Sequence) -> bool {
        message.0 < self.end.load(Ordering::SeqCst)
    }
}

impl QueueState {
    /// Makes a deletion of this queue save `message`, if the queue has a dead-letter exchange.
    pub(crate) fn save_from_deletion(&self, message: Sequence) {
        if let Some(declared) = &self.declared
            && self.has_dead_letter_exchange()
        {
            declared.unsettled.insert(message);
        }
    }
}

impl ManagerState {
    /// Makes the deletions that a start begins save their messages, if the host stopped while a
    /// move was blocking puts. It has forgotten which of them were rejected.
    pub(crate) fn save_after_interrupted_switch(&self) {
        if self.homes.holds_any_puts() {
            self.each_queue_state(|queue| {
                if queue.is_deleting() {
                    queue.save_from_deletion(Sequence(u64::MAX));
                }
            });
        }
    }
}
