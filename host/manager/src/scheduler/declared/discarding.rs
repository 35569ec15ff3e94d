//! Commits the removal of messages that expired or were pushed out of a declared queue. A message
//! and its dead letters change places in one unit of work, so a crash loses neither.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::task::Poll;

use oncue_core::code::Code;
use oncue_core::declared::DeathReason;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Disposition, Settle, Unit};
use oncue_store::{Commit, CommitError};

use super::postponed::{Claim, Postponed};
use crate::queues::declared::{Discard, Reservations};
use crate::queues::pending::settlement;
use crate::queues::{ManagerState, Settler};

/// The maximum number of expired or overflowing messages to remove in one commit. The same limit
/// applies separately to the dead letters that the commit creates.
const UNIT_MESSAGES: usize = 1_000;

/// The size limit for one commit that removes expired or overflowing messages, in bytes. No more
/// messages are added once the commit's dead letters reach this size.
const UNIT_BYTES: u64 = 4 << 20;

/// The maximum number of pending commits that discard expired or excess messages.
const MAX_UNITS: usize = 4;

/// The delay after a failed attempt to discard a message, in milliseconds. Without it, the attempt
/// would be repeated in a busy loop.
const RETRY_DELAY: Millis = 1_000;

/// The time for which new dead letters are written to disk after the store reports that it is full,
/// in milliseconds. Making them persistent helps if the store has run out of memory.
const SPILL_PERIOD: Millis = 10_000;

struct Submitted {
    commit: Commit,
    claims: Vec<Claim>,
    reservations: Reservations,
    /// The number of expired messages in the unit of work.
    expired: u64,
}

/// Tracks the removal of messages that expired or exceeded a client-declared queue's length limit,
/// until the removal is durable.
#[derive(Default)]
pub(super) struct Discarding {
    submitted: Vec<Submitted>,
    postponed: Postponed,
    /// The messages that must not hold up their queue, because they cannot be read or because
    /// deleting the queue may be the only way to free space. Each returns to its queue at its
    /// timestamp.
    returning: VecDeque<(Timestamp, Claim)>,
    spills_until: Option<Timestamp>,
}

impl Discarding {
    pub(super) fn is_idle(&self) -> bool {
        self.submitted.is_empty()
    }

    pub(super) fn next_turn(&self) -> Option<Timestamp> {
        let returning = self.returning.front().map(|(time, _)| *time);
        // The end of a pending commit wakes the scheduler.
        let postponed = self.postponed.next_retry().filter(|_| self.is_idle());
        postponed.into_iter().chain(returning).min()
    }

    pub(super) fn advance(&mut self, shared: &ManagerState, now: Timestamp) {
        while let Some((_, claim)) = self.returning.pop_front_if(|it| it.0 <= now) {
            claim.release(shared);
        }
        if self.spills_until.take_if(|until| *until <= now).is_some() {
            shared.declared.spills.store(false, Ordering::Relaxed);
        }
        self.poll(shared, now);
        if self.submitted.len() < MAX_UNITS {
            self.postponed.retry(shared, now);
        }
        let has_backlog = &shared.declared.has_backlog;
        while self.submitted.len() < MAX_UNITS && has_backlog.load(Ordering::SeqCst) {
            self.submit(shared, now);
            self.poll(shared, now);
        }
    }

    fn poll(&mut self, shared: &ManagerState, now: Timestamp) {
        self.submitted.retain_mut(|it| {
            match shared.inbox.poll(&mut it.commit) {
                Poll::Pending => return true,
                Poll::Ready(Ok(_)) => {
                    shared.count_committed(&mut it.reservations);
                    shared.metrics.expired.add(it.expired);
                    it.claims.drain(..).for_each(Claim::end);
                }
                Poll::Ready(Err(error)) => {
                    tracing::warn!(%error,
                        "could not remove expired or overflowing messages from a client-declared \
                         queue. The host keeps retrying until the error is fixed");
                    if error == CommitError::Full {
                        shared.declared.spills.store(true, Ordering::Relaxed);
                        self.spills_until = Some(now.after(SPILL_PERIOD));
                    }
                    for claim in it.claims.drain(..) {
                        let until = now.after(RETRY_DELAY);
                        match claim.is_on_deleted_queue() {
                            true => self.returning.push_back((until, claim)),
                            false => self.postponed.add(claim, until),
                        }
                    }
                }
            }
            false
        });
    }

    /// Submits a commit that removes the next batch of messages waiting to be discarded.
    fn submit(&mut self, shared: &ManagerState, now: Timestamp) {
        // A commit has one owner, so the batch ends at the first message that another owner has
        // locked.
        let Some(first) = shared.declared.next_discard(|_| true) else {
            return;
        };
        let owner = first.owner;
        let mut unit = settlement(owner, Vec::new());
        let (mut reservations, mut bytes) = (Reservations::default(), 0);
        let (mut next, mut expired, mut claims) = (Some(first), 0, Vec::new());
        while let Some(discard) = next {
            let Discard { queue, message, .. } = &discard;
            let (sequence, before) = (message.header.id.sequence, unit.puts.len());
            if let Some(disposition) =
                self.prepare(shared, &discard, (&mut unit, &mut reservations), now)
            {
                if discard.reason == DeathReason::Expired
                    && matches!(disposition, Disposition::Remove)
                {
                    expired += 1;
                    shared.remember(&queue.name, message, &disposition, Settler::Timer);
                }
                queue.settled([sequence]);
                claims.push(Claim::from(&discard));
                unit.settles.push(Settle {
                    queue: queue.name.clone(),
                    sequence,
                    disposition,
                });
            }
            bytes += message.header.size * (unit.puts.len() - before) as u64;
            let has_room =
                unit.settles.len().max(unit.puts.len()) < UNIT_MESSAGES && !reservations.is_full();
            next = shared
                .declared
                .next_discard(|it| has_room && bytes < UNIT_BYTES && it.owner == owner);
        }
        self.submitted.push(Submitted {
            claims,
            commit: shared.store.commit(unit),
            reservations,
            expired,
        });
    }

    /// Adds a message's dead letters to `unit`, and returns how to settle the message. Returns
    /// `None` if the message must wait for another attempt.
    fn prepare(
        &mut self,
        shared: &ManagerState,
        discard: &Discard,
        (unit, reservations): (&mut Unit, &mut Reservations),
        now: Timestamp,
    ) -> Option<Disposition> {
        if self.postponed.add_if_behind(discard) {
            return None;
        }
        let (queue, message, reason) = (&discard.queue, &discard.message, discard.reason);
        if let Some(kept) = shared.keep_restored(&queue.name, message, reason) {
            return Some(kept);
        }
        let Err(error) = shared.discard(queue, message, reason, unit, reservations) else {
            return Some(Disposition::Remove);
        };
        let (queue, id, until) = (&queue.name, message.header.id, now.after(RETRY_DELAY));
        tracing::warn!(%queue, %id, %error, "a message cannot be dead-lettered yet");
        if error.code == Code::QueueMoving {
            self.postponed.add(discard.into(), until);
        } else {
            self.returning.push_back((until, discard.into()));
        }
        None
    }
}
