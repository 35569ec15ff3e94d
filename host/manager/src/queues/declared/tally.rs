//! Counts discarded messages and reports their loss after their commit.
//!
//! A unit of work can be refused, or be built again with another result. Only the attempt
//! that is committed may count.

use oncue_core::declared::DeathReason;
use oncue_core::message::{DeadLetterReason, Header};
use oncue_core::names::QueueName;

use super::Reservations;
use super::losses::Loss;
use crate::queues::ManagerState;

/// The number of buffered metric updates at which a unit of work stops accepting messages.
///
/// A single message can fan out to thousands of queues, and each of them can add an update.
const MAX_TALLIES: usize = 4_096;

/// A pending metric or alarm update about a discarded message. It is applied once the message's
/// unit of work has committed.
#[derive(Debug)]
pub(super) enum Tally {
    /// A queue discarded a message. `is_routed` is true if the message was forwarded as a dead
    /// letter, and false if it was dropped.
    Discard {
        queue: QueueName,
        reason: DeathReason,
        is_routed: bool,
        /// Whether a persistent message was dropped by a queue without a dead-letter exchange.
        is_persistent_drop: bool,
    },
    /// A queue dropped a message unexpectedly, which raises the `messages-dropped` alarm.
    Loss(QueueName, Loss),
    /// A message could not be forwarded through a dead-letter exchange, and went to the manager's
    /// dead-letter queue instead.
    Undeliverable,
}

impl Reservations {
    /// Records that `queue` discards a message, to be counted once the commit succeeds. The message
    /// counts as dead-lettered if `is_routed` is true, and as dropped otherwise.
    pub(super) fn note_discard(&mut self, queue: &QueueName, reason: DeathReason, is_routed: bool) {
        self.tallies.push(Tally::Discard {
            queue: queue.clone(),
            reason,
            is_routed,
            is_persistent_drop: false,
        });
    }

    /// Records that `queue` drops a message because it has no dead-letter exchange. The drop is
    /// counted and logged once the commit succeeds.
    pub(super) fn note_drop(&mut self, queue: &QueueName, reason: DeathReason, header: &Header) {
        self.tallies.push(Tally::Discard {
            queue: queue.clone(),
            reason,
            is_routed: false,
            is_persistent_drop: header.persistent,
        });
    }

    /// Records that a limit kept `queue` from receiving its copy of a message. The drop is counted
    /// and reported once the commit succeeds.
    pub(crate) fn note_dropped_copy(&mut self, queue: &QueueName, loss: Loss) {
        self.note_discard(queue, DeathReason::MaxLength, false);
        self.tallies.push(Tally::Loss(queue.clone(), loss));
    }

    /// Returns whether any metric or alarm updates are deferred until the commit.
    pub(crate) fn has_counts(&self) -> bool {
        !self.tallies.is_empty()
    }

    /// Returns whether the unit of work has buffered too many metric updates. If so, the caller
    /// must add no more messages to it.
    pub(crate) fn is_full(&self) -> bool {
        self.tallies.len() >= MAX_TALLIES
    }

    /// Takes over the deferred metric and alarm updates of `other`, but not its reserved queue
    /// space.
    pub(crate) fn take_counts_of(&mut self, other: &mut Self) {
        self.tallies.append(&mut other.tallies);
    }

    /// Cancels the metric and alarm updates that were deferred until the commit.
    pub(crate) fn forget_counts(&mut self) {
        self.tallies.clear();
    }
}

impl ManagerState {
    /// Counts a message that `queue` did not receive because of `loss`, and raises the
    /// `messages-dropped` alarm.
    ///
    /// Call this after the handler's publish of that message has committed.
    #[cold]
    pub(crate) fn count_dropped_copy(&self, queue: &QueueName, loss: Loss) {
        let mut reservations = Reservations::default();
        reservations.note_dropped_copy(queue, loss);
        self.count_committed(&mut reservations);
    }

    /// Applies the metric and alarm updates that a unit of work deferred. Call this after the unit
    /// has committed.
    #[inline]
    pub(crate) fn count_committed(&self, reservations: &mut Reservations) {
        while let Some(tally) = reservations.tallies.pop() {
            self.apply_tally(tally);
        }
    }

    fn apply_tally(&self, tally: Tally) {
        match tally {
            Tally::Discard {
                queue,
                reason,
                is_routed,
                is_persistent_drop,
            } => {
                let state = self.queue_state(&queue);
                match state.as_ref().and_then(|it| it.declared.as_deref()) {
                    Some(declared) => {
                        self.declared.count(declared, reason, is_routed);
                        if !is_routed {
                            self.log_drop(&queue, declared, reason, is_persistent_drop);
                        }
                    }
                    // The totals outlive a queue that has been deleted in the meantime.
                    None if is_routed => self.declared.dead_lettered[reason as usize].add(1),
                    None => self.declared.dropped[reason as usize].add(1),
                }
            }
            Tally::Loss(queue, loss) => {
                if matches!(loss, Loss::OverShare) {
                    self.warn_of_full_share(&queue);
                }
                self.declared.losses.note(&queue, loss, self.now());
            }
            Tally::Undeliverable => {
                let reason = DeadLetterReason::Undeliverable;
                self.metrics.dead_letters(reason, 1);
            }
        }
    }
}
