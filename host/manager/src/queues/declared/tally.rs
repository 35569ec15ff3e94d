//! Counts discarded messages and reports their loss, either at once or after their commit.
//!
//! A client's unit of work can be refused, or be built again with another result. Only the attempt
//! that is committed may count.

use oncue_core::declared::DeathReason;
use oncue_core::message::DeadLetterReason;
use oncue_core::names::QueueName;

use super::losses::Loss;
use super::{DeclaredQueue, Reservations};
use crate::queues::{ManagerState, QueueState};

/// A change to the counters or to the alarm `messages-dropped`.
#[derive(Debug)]
pub(super) enum Tally {
    /// A message left a queue, either as a dead letter or for good.
    Discard {
        queue: QueueName,
        reason: DeathReason,
        is_routed: bool,
    },
    /// A queue dropped a message although no client asked for that.
    Loss(QueueName, Loss),
    /// A dead letter went to the manager's dead-letter queue, because its destination refused it.
    Undeliverable,
}

impl ManagerState {
    /// Counts a message that leaves a queue, now or in [`Self::count_committed`].
    pub(super) fn count_discard(
        &self,
        (queue, declared): (&QueueState, &DeclaredQueue),
        reason: DeathReason,
        is_routed: bool,
        reservations: &mut Reservations,
    ) {
        if reservations.defers_counts {
            reservations.tallies.push(Tally::Discard {
                queue: queue.name.clone(),
                reason,
                is_routed,
            });
        } else {
            self.declared.count(declared, reason, is_routed);
        }
    }

    /// Applies a tally, now or in [`Self::count_committed`].
    pub(super) fn tally(&self, tally: Tally, reservations: &mut Reservations) {
        if reservations.defers_counts {
            reservations.tallies.push(tally);
        } else {
            self.apply_tally(tally);
        }
    }

    /// Applies the deferred tallies of a unit of work that has been committed.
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
            } => {
                let state = self.queue_state(&queue);
                match state.as_ref().and_then(|it| it.declared.as_deref()) {
                    Some(declared) => self.declared.count(declared, reason, is_routed),
                    // The totals outlive a queue that has been deleted in the meantime.
                    None if is_routed => self.declared.dead_lettered[reason as usize].add(1),
                    None => self.declared.dropped[reason as usize].add(1),
                }
            }
            Tally::Loss(queue, loss) => self.declared.losses.note(&queue, loss, self.now()),
            Tally::Undeliverable => {
                let reason = DeadLetterReason::Undeliverable;
                self.metrics.dead_letters(reason, 1);
            }
        }
    }
}
