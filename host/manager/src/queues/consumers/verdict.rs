//! The reasons why a client stops holding a message, and what each means for that message. This
//! module only decides. [`super::settlement`] commits the decisions.

use std::sync::Arc;

use oncue_core::backout::Trouble;
use oncue_core::declared::{DeathReason, QueueKind};
use oncue_core::message::{Attempts, DeadLetter, DeadLetterReason, Header, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Unit};
use oncue_store::StoreError;

use super::held::{Held, without_body};
use super::redeliveries::Past;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::declared::Reservations;
use crate::queues::lease_end::consumer_failed;

/// The outcome of delivering a message to a client, such as an acknowledgement, a rejection or a
/// lost connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ack,
    Reject,
    /// The client requeued the message, or closed its channel or connection cleanly without
    /// settling the message.
    Return,
    /// The client's connection was lost while it held the message.
    ///
    /// If `is_charged` is true, the message probably crashed the client, so the delivery counts as
    /// a failed attempt. This is assumed if the message's previous delivery also ended in a lost
    /// connection, and it was the client's only message with that history.
    Lost {
        is_charged: bool,
    },
    /// The host interrupted the delivery for its own reasons, so no failed attempt is counted.
    Interrupted,
    /// The client never received the message.
    Unsent,
}

impl Verdict {
    /// Returns whether settling the delivery `held` in this way requires a store write, for example
    /// to remove the message or count a failed attempt.
    pub(super) fn is_written(self, held: &Held) -> bool {
        match self {
            Self::Ack | Self::Reject => true,
            Self::Return => held.is_on_quorum_queue(),
            Self::Lost { is_charged } => is_charged || held.is_on_quorum_queue(),
            Self::Interrupted | Self::Unsent => false,
        }
    }

    /// Returns whether this outcome removes the message from its queue, as an acknowledgement or a
    /// rejection does.
    ///
    /// A removed message cannot be overtaken, so deliveries can continue while the outcome is being
    /// committed.
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Ack | Self::Reject)
    }

    /// Returns the message's updated counts of requeues and consecutive connection losses, or
    /// `None` if the message has never reached a client.
    ///
    /// On client-declared queues, the count of connection losses stays at 0.
    pub(super) fn past(self, held: &Held) -> Option<Past> {
        let before = held.past.unwrap_or_default();
        let returns = before.returns.saturating_add(1);
        match self {
            Self::Unsent => held.past,
            Self::Lost { .. } if held.subscribers.queue.declaration().is_none() => {
                let losses = before.losses.saturating_add(1);
                Some(Past { returns, losses })
            }
            Self::Return | Self::Lost { .. } => Some(Past { returns, losses: 0 }),
            Self::Ack | Self::Reject | Self::Interrupted => Some(before),
        }
    }
}

impl Held {
    fn is_on_quorum_queue(&self) -> bool {
        let declaration = self.subscribers.queue.declaration();
        declaration.is_some_and(|it| it.arguments.kind == QueueKind::Quorum)
    }

    /// Returns why `verdict` discards the message from a client-declared queue, if it does.
    fn death_reason(&self, verdict: Verdict) -> Option<DeathReason> {
        let limit = self.subscribers.queue.declaration()?.delivery_limit();
        match verdict {
            Verdict::Ack => None,
            Verdict::Reject => Some(DeathReason::Rejected),
            _ => limit
                .filter(|it| self.attempts.backout_count >= *it)
                .map(|_| DeathReason::DeliveryLimit),
        }
    }

    /// Makes a deletion of the message's queue save the message, which may have been rejected.
    pub(crate) fn save_from_deletion(&self) {
        self.subscribers.queue.save_from_deletion(self.id.sequence);
    }

    /// Returns whether committing `verdict` sends the message to its queue's dead-letter exchange.
    pub(super) fn owes_dead_letter(&self, verdict: Verdict) -> bool {
        self.subscribers.queue.has_dead_letter_exchange() && self.death_reason(verdict).is_some()
    }

    /// Returns whether the message is still on the queue that it was originally put to. This is
    /// false once it has been moved to another queue as a dead letter.
    pub(super) fn is_on_origin(&self) -> bool {
        self.history.queue == *self.queue()
    }

    /// Returns whether a message's time to live, in milliseconds, comes from the queue's settings
    /// rather than from the message itself.
    pub(crate) fn is_queue_lifetime(&self, lifetime: u64) -> bool {
        let queue = &self.subscribers.queue;
        // A delay extends `x-message-ttl`.
        let limit = queue.declaration().and_then(|it| it.arguments.message_ttl);
        limit.is_some_and(|ttl| lifetime >= ttl)
            || queue.attributes.load().default_expiry == Some(lifetime)
    }

    /// Returns the delivery count to report to the client, following RabbitMQ's rules.
    ///
    /// On a quorum queue, this is normally the number of earlier deliveries. On any other queue, it
    /// is 0.
    pub(crate) fn delivery_count(&self, shared: &ManagerState, header: &Header) -> u32 {
        // On its first delivery from a quorum queue, a dead letter reports its earlier rejections
        // on quorum queues instead. They do not count towards the delivery limit.
        match self.is_on_quorum_queue() {
            true if self.attempts.backout_count == 0 => shared.quorum_rejections(header),
            true => self.attempts.backout_count,
            false => 0,
        }
    }
}

/// Converts a client's outcome for a message to a store operation, such as removing or requeueing
/// the message. Adds any copies for a dead-letter exchange to `unit`.
pub(super) fn decide(
    shared: &ManagerState,
    held: &mut Held,
    verdict: Verdict,
    unit: &mut Unit,
    reservations: &mut Reservations,
) -> Result<Disposition, ApiError> {
    if verdict == Verdict::Ack {
        return Ok(Disposition::Remove);
    }
    let subscribers = Arc::clone(&held.subscribers);
    let queue = &subscribers.queue;
    if queue.declaration().is_none() {
        let trouble = match verdict {
            Verdict::Reject => Trouble::Rejected("rejected by the consumer".to_owned()),
            _ => Trouble::Nack(
                "the consumer's connection was lost on consecutive deliveries of \
                this message, so the message may be crashing the consumer"
                    .to_owned(),
            ),
        };
        let message = without_body(read(shared, held)?);
        let disposition = consumer_failed(shared, &queue.name, &message, &trouble, None);
        held.summary = Some(message);
        return Ok(disposition.unwrap_or(Disposition::Requeue(held.attempts)));
    }
    let Some(reason) = held.death_reason(verdict) else {
        return Ok(Disposition::Requeue(Attempts {
            backout_count: held.attempts.backout_count.saturating_add(1),
            ..held.attempts
        }));
    };
    let message = read(shared, held)?;
    if let Some(kept) = shared.keep_unaccepted(&queue.name, &message, reason) {
        held.summary = Some(without_body(message));
        return Ok(kept);
    }
    shared.discard(queue, &message, reason, unit, reservations)?;
    Ok(Disposition::Remove)
}

/// Returns an operation that moves a rejected message to the manager's dead-letter queue.
///
/// Use this if the store has no space to copy the message to its dead-letter exchange, or if a
/// destination is moving. The operation needs no copy.
#[cold]
pub(super) fn keep_rejected(shared: &ManagerState, held: &Held) -> Disposition {
    let (queue, reason) = (held.queue().clone(), DeadLetterReason::Undeliverable);
    let detail = format!(
        "the message was rejected or exceeded its delivery limit, but it could not be sent to the \
         dead-letter exchange, because the store had no room or a destination was moving. It was \
         saved here because queue \"{queue}\" might have been deleted. {fix}",
        fix = crate::queues::declared::queue_gone_fix(&queue)
    );
    Disposition::Move {
        to: QueueName::dead_letter(),
        record: Some(DeadLetter::of_channel(reason, queue, detail, shared.now())),
        attempts: Attempts::default(),
    }
}

fn read(shared: &ManagerState, held: &Held) -> Result<Message, StoreError> {
    let found = shared.store.find(held.queue(), held.id)?;
    Ok(found.ok_or(StoreError::Gone)?.message)
}
