//! Holds the messages whose discard must wait, because a commit failed or a destination is moving.
//!
//! The messages stay claimed, so that no consumer receives one behind a later message. A queue's
//! later discards wait behind them, which keeps its dead letters in order.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::declared::DeathReason;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;

use crate::queues::declared::Discard;
use crate::queues::{ManagerState, QueueState};

/// The maximum number of a queue's messages to read for one new attempt.
const RETRY_MESSAGES: usize = 256;

/// The size at which no more messages are read for one new attempt, in bytes.
const RETRY_BYTES: u64 = 1 << 20;

/// A [`Discard`] without the message's contents.
pub(super) struct Claim {
    queue: Arc<QueueState>,
    owner: OwnerId,
    id: MessageId,
    has_group: bool,
    reason: DeathReason,
}

impl Claim {
    pub(super) fn is_on_deleted_queue(&self) -> bool {
        self.queue.is_deleting()
    }

    /// Notes that the message has been removed, or has returned to its queue.
    pub(super) fn end(self) {
        self.queue.end_discard(self.has_group);
    }

    /// Returns the message to its queue.
    pub(super) fn release(self, shared: &ManagerState) {
        let place = (self.queue.name.clone(), self.id.sequence);
        shared.store.release(self.owner, &[place]);
        self.end();
    }
}

impl From<&Discard> for Claim {
    fn from(discard: &Discard) -> Self {
        Self {
            queue: Arc::clone(&discard.queue),
            owner: discard.owner,
            id: discard.message.header.id,
            has_group: discard.message.header.group.is_some(),
            reason: discard.reason,
        }
    }
}

struct Waiting {
    until: Timestamp,
    claims: BTreeMap<Sequence, Claim>,
}

#[derive(Default)]
pub(super) struct Postponed(BTreeMap<QueueName, Waiting>);

impl Postponed {
    pub(super) fn next_retry(&self) -> Option<Timestamp> {
        self.0.values().map(|it| it.until).min()
    }

    /// Adds a message whose discard has failed. Its queue is not retried before `until`.
    pub(super) fn add(&mut self, claim: Claim, until: Timestamp) {
        let claims = BTreeMap::new();
        let entry = self.0.entry(claim.queue.name.clone());
        let waiting = entry.or_insert(Waiting { until, claims });
        waiting.until = until;
        waiting.claims.insert(claim.id.sequence, claim);
    }

    /// Adds `discard` if an earlier message of its queue is waiting. Returns whether it was added.
    pub(super) fn add_if_behind(&mut self, discard: &Discard) -> bool {
        let sequence = discard.message.header.id.sequence;
        let waiting = self.0.get_mut(&discard.queue.name);
        let Some(waiting) = waiting.filter(|it| it.claims.range(..sequence).next().is_some())
        else {
            return false;
        };
        waiting.claims.insert(sequence, discard.into());
        true
    }

    /// Returns the earliest messages of each queue that is due to the front of the backlog.
    pub(super) fn retry(&mut self, shared: &ManagerState, now: Timestamp) {
        for (queue, waiting) in self.0.iter_mut().filter(|(_, it)| it.until <= now) {
            let later = shared.declared.withdraw_discards(queue);
            let later = later.iter().map(Claim::from);
            waiting.claims.extend(later.map(|it| (it.id.sequence, it)));
            shared.declared.retry_discards(waiting.take_first(shared));
        }
        self.0.retain(|_, it| !it.claims.is_empty());
    }
}

impl Waiting {
    fn take_first(&mut self, shared: &ManagerState) -> Vec<Discard> {
        let (mut discards, mut bytes) = (Vec::new(), 0);
        while discards.len() < RETRY_MESSAGES
            && bytes < RETRY_BYTES
            && let Some((_, claim)) = self.claims.pop_first()
        {
            let queue = &claim.queue.name;
            // The message was deleted with its queue, or the store has reported it as damaged.
            let Ok(Some(found)) = shared.store.find(queue, claim.id) else {
                claim.release(shared);
                continue;
            };
            let discard = Discard {
                queue: claim.queue,
                owner: claim.owner,
                message: found.message,
                reason: claim.reason,
            };
            bytes += discard.bytes();
            discards.push(discard);
        }
        discards
    }
}
