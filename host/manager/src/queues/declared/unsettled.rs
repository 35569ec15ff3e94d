//! Remembers the deliveries whose rejection the host may have failed to apply, so that deleting
//! their queue saves them.
//!
//! A rejection can wait for a full store or a moving destination, and the channel's later
//! rejections wait unread behind it. Only the newest such message is remembered, so a deletion may
//! also save older ones.

use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::message::Sequence;
use oncue_core::names::QueueName;

use crate::queues::QueueState;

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

    pub(crate) fn includes_all(&self) -> bool {
        self.end.load(Ordering::SeqCst) == u64::MAX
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

    /// Makes a deletion of this queue save every message, if the queue has a dead-letter exchange.
    /// A starting host cannot tell which messages were about to be dead-lettered when it stopped.
    pub(crate) fn save_all_from_deletion(&self) {
        self.save_from_deletion(Sequence(u64::MAX));
    }
}

/// Returns how to recover a message that was saved when `queue` was deleted.
pub(crate) fn queue_gone_fix(queue: &QueueName) -> &'static str {
    match queue.is_server_named() {
        true => "To recover the message, resend it to another queue",
        false => "To recover the message, declare the queue again if it is gone, and redrive",
    }
}
