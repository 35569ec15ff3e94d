//! The bounded backlog of messages that are waiting to be dropped or dead-lettered.
//!
//! This module only holds the messages. The scheduler discards them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::declared::DeathReason;
use oncue_core::message::{Body, Message};
use oncue_core::message_limits::metadata_bytes;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::OwnerId;

use super::{DeclaredQueue, DeclaredQueues};
use crate::queues::QueueState;

/// The maximum number of messages in the discard backlog. The backlog holds messages that have been
/// taken from their queues and are waiting for the scheduler to discard them.
const MAX_BACKLOG: usize = 4_096;

/// The number of messages awaiting discard at which the scheduler stops taking expired messages
/// from their queues.
///
/// This is lower than the overall limit ([`MAX_BACKLOG`]), so that a flood of expiries cannot stall
/// the enforcement of length limits.
const MAX_EXPIRY_BACKLOG: usize = 1_024;

/// The maximum total size of the messages that are waiting to be discarded, in bytes.
/// [`MAX_BACKLOG`] limits their number.
const MAX_BACKLOG_BYTES: u64 = 64 << 20;

/// The total size of the messages awaiting discard at which the scheduler stops taking expired
/// messages from their queues, in bytes. See also [`MAX_EXPIRY_BACKLOG`].
const MAX_EXPIRY_BACKLOG_BYTES: u64 = 16 << 20;

/// A message that is waiting for the scheduler to drop or dead-letter it. It is claimed in the
/// store, so no consumer can receive it.
#[derive(Debug)]
pub(crate) struct Discard {
    pub(crate) queue: Arc<QueueState>,
    pub(crate) owner: OwnerId,
    pub(crate) message: Message,
    pub(crate) reason: DeathReason,
}

impl Discard {
    /// Returns the memory that the message occupies, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let body = match &self.message.body {
            Body::Whole(bytes) => bytes.len() as u64,
            Body::Stored { .. } => 0,
        };
        body + metadata_bytes(&self.message)
    }
}

/// Counts one queue's messages from entering the backlog until they are removed or return to the
/// queue.
#[derive(Debug, Default)]
pub(super) struct DiscardCounts {
    begun: AtomicU64,
    ended: AtomicU64,
    /// The pending discards that have a group. Each hides the rest of it from the length limit.
    grouped: AtomicU64,
}

impl DiscardCounts {
    /// Returns a number with which [`Self::has_reached`] waits for the discards begun so far.
    pub(super) fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    pub(super) fn has_reached(&self, begun: u64) -> bool {
        self.ended.load(Ordering::SeqCst) >= begun
    }

    pub(super) fn has_grouped(&self) -> bool {
        self.grouped.load(Ordering::SeqCst) > 0
    }
}

impl QueueState {
    fn begin_discard(&self, has_group: bool) {
        if let Some(DeclaredQueue {
            pending_discards: discards,
            ..
        }) = self.declared.as_deref()
        {
            discards.begun.fetch_add(1, Ordering::SeqCst);
            discards
                .grouped
                .fetch_add(has_group.into(), Ordering::SeqCst);
        }
    }

    /// Notes that a message from the backlog has been removed or has returned to the queue.
    pub(crate) fn end_discard(&self, has_group: bool) {
        if let Some(DeclaredQueue {
            pending_discards: discards,
            ..
        }) = self.declared.as_deref()
        {
            discards.ended.fetch_add(1, Ordering::SeqCst);
            discards
                .grouped
                .fetch_sub(has_group.into(), Ordering::SeqCst);
        }
    }
}

/// The messages that have been taken from their queues and are waiting for the scheduler to discard
/// them, oldest first.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    discards: VecDeque<Discard>,
    bytes: u64,
}

impl DeclaredQueues {
    pub(crate) fn add_to_backlog(&self, discards: impl IntoIterator<Item = Discard>) {
        let mut backlog = self.backlog.lock();
        for discard in discards {
            (discard.queue).begin_discard(discard.message.header.group.is_some());
            backlog.bytes += discard.bytes();
            backlog.discards.push_back(discard);
        }
        self.has_backlog.store(true, Ordering::SeqCst);
    }

    /// Removes and returns the next message that is waiting to be discarded, if `wanted` returns
    /// true for it.
    pub(crate) fn next_discard(&self, wanted: impl FnOnce(&Discard) -> bool) -> Option<Discard> {
        let mut backlog = self.backlog.lock();
        let next = backlog.discards.pop_front_if(|it| wanted(it));
        backlog.bytes -= next.as_ref().map_or(0, Discard::bytes);
        if backlog.discards.is_empty() {
            self.has_backlog.store(false, Ordering::SeqCst);
        }
        next
    }

    /// Adds messages whose discard has failed before to the front of the backlog.
    pub(crate) fn retry_discards(&self, discards: Vec<Discard>) {
        let mut backlog = self.backlog.lock();
        for discard in discards.into_iter().rev() {
            backlog.bytes += discard.bytes();
            backlog.discards.push_front(discard);
            self.has_backlog.store(true, Ordering::SeqCst);
        }
    }

    /// Removes and returns all messages of `queue` that are waiting to be discarded.
    pub(crate) fn withdraw_discards(&self, queue: &QueueName) -> VecDeque<Discard> {
        let mut backlog = self.backlog.lock();
        let all = std::mem::take(&mut backlog.discards).into_iter();
        let withdrawn: VecDeque<Discard>;
        (withdrawn, backlog.discards) = all.partition(|it| it.queue.name == *queue);
        backlog.bytes -= withdrawn.iter().map(Discard::bytes).sum::<u64>();
        self.has_backlog
            .store(!backlog.discards.is_empty(), Ordering::SeqCst);
        withdrawn
    }

    /// Returns whether the backlog of messages awaiting discard is full.
    ///
    /// The limit depends on `reason`, and is lower for expired messages.
    pub(crate) fn is_backlog_full(&self, reason: DeathReason) -> bool {
        if !self.has_backlog.load(Ordering::SeqCst) {
            return false;
        }
        let (max, max_bytes) = match reason {
            DeathReason::Expired => (MAX_EXPIRY_BACKLOG, MAX_EXPIRY_BACKLOG_BYTES),
            _ => (MAX_BACKLOG, MAX_BACKLOG_BYTES),
        };
        let backlog = self.backlog.lock();
        backlog.discards.len() >= max || backlog.bytes >= max_bytes
    }
}
