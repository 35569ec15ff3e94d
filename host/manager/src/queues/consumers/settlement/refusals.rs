//! Decides what a settlement does after the store has refused its commit: retry, save rejected
//! messages from a queue's deletion, or give up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{Settle, Unit};

use super::{Settlement, Touched, UNIT_MESSAGES};
use crate::queues::Phase;
use crate::queues::consumers::held::Held;
use crate::queues::consumers::verdict::{Verdict, keep_rejected};
use crate::queues::declared::{Reservations, SavedKeys};

/// How long a queue pauses deliveries after the store fails to commit a client's acknowledgements,
/// rejections or requeues, in milliseconds.
const BACKOFF: Millis = 1_000;

/// How long to wait before a retry when the store's write queue is full.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// How long to wait before retrying a commit that failed because the store is full or a queue is
/// moving to another queue manager.
const LONG_PAUSE: Duration = Duration::from_millis(250);

impl Settlement {
    /// Returns whether a failed commit should be retried. Before returning true, it sleeps briefly.
    /// The caller must then rebuild the unit of work and submit it again.
    ///
    /// `refusal` is the commit's error code, or `None` if the commit succeeded. `publishes` says
    /// whether the unit also contains messages that the client published in a transaction.
    pub(crate) async fn prepare_retry(&mut self, refusal: Option<Code>, publishes: bool) -> bool {
        let has_puts = publishes || self.has_puts;
        let pause = match refusal {
            Some(Code::StoreBusy) if has_puts => BUSY_PAUSE,
            Some(Code::StoreFull) if has_puts || self.is_awaited => LONG_PAUSE,
            Some(Code::QueueMoving) => LONG_PAUSE,
            _ => return false,
        };
        // A rejected message that returned to its queue now would be deleted, not dead-lettered.
        let must_finish = refusal == Some(Code::StoreBusy)
            && !publishes
            && self.shared.phase() < Phase::Draining
            && self
                .submitted
                .iter()
                .any(|it| it.0.subscribers.queue.is_deleting());
        // The client would never learn that its acknowledgements or rejections were undone. Puts
        // that wait for room give up, because their queues may have to be drained first.
        let outlives_receiver = match refusal {
            Some(Code::QueueMoving) => !publishes,
            _ => !has_puts && self.submitted.iter().any(|it| it.1 == Verdict::Ack),
        };
        if !must_finish && self.must_give_up(outlives_receiver) {
            return false;
        }
        if refusal == Some(Code::StoreFull) && !has_puts {
            // The store cannot even remove messages, so further deliveries would only add to the
            // acknowledgements that wait.
            self.back_off();
        } else if refusal == Some(Code::StoreFull) {
            // The puts may only fit once these consumers have drained their queues.
            let mut touched = Touched::default();
            self.resume_consumers(&mut touched);
            touched.dispatch(&self.shared);
        }
        if !std::mem::replace(&mut self.is_stalled, true) {
            self.mailbox.begin_stall();
        }
        // The dead letters are routed again, because their queues can move in the meantime.
        while let Some((held, verdict, _)) = self.submitted.pop() {
            self.waiting.push_front((held, verdict));
        }
        // A deletion stores these marks when it begins, in case the host stops before it ends.
        for (held, verdict) in &self.waiting {
            if held.owes_dead_letter(*verdict) {
                held.save_from_deletion();
            }
        }
        self.reservations = Reservations::default();
        let clock = Arc::clone(&self.shared.clock);
        clock.sleep(pause).await;
        true
    }

    /// Builds a unit of work that moves rejected messages to the manager's dead-letter queue, if
    /// their own queue may be about to be deleted. Returns `None` if there are none.
    ///
    /// Call this when the store is too full or too busy to copy the messages to their dead-letter
    /// exchange, or when a destination is moving.
    #[cold]
    pub(super) fn rescue_unit(&mut self) -> Option<Unit> {
        // Such messages are normally requeued, but they would then be deleted along with their
        // queue.
        while let Some((held, verdict, _)) = self.submitted.pop() {
            self.waiting.push_front((held, verdict));
        }
        (self.reservations, self.has_puts) = (Reservations::default(), false);
        let (mut settles, mut keys) = (Vec::new(), BTreeMap::new());
        for (held, verdict) in std::mem::take(&mut self.waiting) {
            let queue = &held.subscribers.queue;
            if self.would_lose(&held, verdict) && settles.len() < UNIT_MESSAGES {
                let mut disposition = keep_rejected(&self.shared, &held);
                let keys: &SavedKeys = keys.entry(queue.name.clone()).or_default();
                keys.add_to(&self.shared, &mut disposition, held.id, None);
                settles.push(Settle {
                    queue: queue.name.clone(),
                    sequence: held.id.sequence,
                    disposition: disposition.clone(),
                });
                self.submitted.push((held, verdict, disposition));
            } else {
                self.waiting.push_back((held, verdict));
            }
        }
        (!settles.is_empty()).then(|| Unit {
            owner: Some(self.shared.consumers_owner()),
            settles,
            ..Unit::default()
        })
    }

    /// Returns whether `held` must become a dead letter, but would be deleted with its queue if it
    /// returned there.
    fn would_lose(&self, held: &Held, verdict: Verdict) -> bool {
        let queue = &held.subscribers.queue;
        let Some(declaration) = queue.declaration() else {
            return false;
        };
        // A receiver can close before the deletion of its queues begins. It also closes just before
        // the host stops, and the next start deletes the queues that are not durable.
        let is_leaving = self.mailbox.is_closed() || self.shared.phase() >= Phase::Draining;
        let is_temporary = declaration.exclusive || declaration.is_temporary();
        let is_ending = queue.is_deleting() || (is_leaving && is_temporary);
        is_ending && held.owes_dead_letter(verdict)
    }

    /// Returns whether to stop retrying a failed commit, because the host is shutting down, an
    /// affected queue is being deleted or moved, or the client has gone.
    fn must_give_up(&self, outlives_receiver: bool) -> bool {
        let is_wanted = |held: &Held| {
            held.subscribers.queue.is_deleting() || self.shared.check_no_move(held.queue()).is_err()
        };
        self.shared.phase() >= Phase::Draining
            || (self.mailbox.is_closed() && !outlives_receiver)
            || self.submitted.iter().any(|it| is_wanted(&it.0))
            || self.waiting.iter().any(|it| is_wanted(&it.0))
    }

    /// Pauses deliveries from this batch's queues for [`BACKOFF`] milliseconds after a failed
    /// commit.
    ///
    /// A failed commit returns its messages to their queues. Without the pause, they would be
    /// redelivered in a tight loop for as long as the store refuses writes.
    pub(super) fn back_off(&self) {
        let resumes_at = self.shared.now().after(BACKOFF);
        let submitted = self.submitted.iter().map(|it| &it.0);
        for held in submitted.chain(self.waiting.iter().map(|it| &it.0)) {
            held.subscribers.state.lock().resumes_at = resumes_at;
        }
    }
}
