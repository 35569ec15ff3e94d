//! Keeps a definition that a repair may have revived from destroying messages.
//!
//! A repair can lose a definition, a declaration or a binding, or revert it to an older value. The
//! store cannot tell which one, so every recovered definition is in doubt for the run.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use oncue_core::declared::DeathReason;
use oncue_core::definition::Usage;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Put};

use super::tally::Tally;
use super::{DeclaredQueue, Reservations};
use crate::queues::ManagerState;

impl DeclaredQueue {
    /// Marks this declaration as unreliable, because a store repair may have reverted it to an
    /// older version.
    ///
    /// This disables a `drop-head` length limit, because a wrong limit would lose messages. A limit
    /// that rejects publishes stays in effect, because publishers see the rejections.
    pub(crate) fn mark_outdated(&mut self) {
        self.may_be_outdated = true;
        if !self.declaration.arguments.rejects_publishes() {
            self.limit = None;
        }
    }
}

impl ManagerState {
    fn outdated_record(&self, queue: &QueueName, reason: DeathReason) -> Box<DeadLetter> {
        let detail = format!(
            "queue \"{queue}\" would have dropped this message (reason: {cause}), but its settings \
             may be wrong, so the message was kept. A store repair may have left the queue with an \
             outdated definition. Check the definition, then redrive or discard the message",
            cause = reason.as_str()
        );
        let kind = DeadLetterReason::Undeliverable;
        let mut record = DeadLetter::of_channel(kind, queue.clone(), detail, self.now());
        record.expired = reason == DeathReason::Expired;
        record
    }

    /// Builds a put that saves a discarded message on the manager's dead-letter queue.
    ///
    /// Use this if a store repair may have reverted `queue` to older settings, so that the message
    /// may have been discarded in error.
    #[cold]
    pub(super) fn keep_discarded(
        &self,
        queue: &QueueName,
        (header, body): (&Header, &Bytes),
        reason: DeathReason,
        reservations: &mut Reservations,
    ) -> Put {
        reservations.note_discard(queue, reason, true);
        reservations.tallies.push(Tally::Undeliverable);
        Put {
            queue: QueueName::dead_letter(),
            header: Header {
                id: self.store.next_id(),
                expires: None,
                persistent: true,
                ..header.clone()
            },
            body: body.clone(),
            due: None,
            dead_letter: Some(self.outdated_record(queue, reason)),
            key: None,
            max_depth: None,
        }
    }

    /// Returns an operation that dead-letters an expired message if the queue's settings are
    /// unreliable, or `None` otherwise.
    ///
    /// A store repair may have revived an old `default-expiry`. It may also have lost the queue's
    /// dead-letter exchange, which would have received a message with an expiry of its own.
    pub(crate) fn keep_if_expiry_outdated(
        &self,
        queue: &QueueName,
        message: &Message,
    ) -> Option<Disposition> {
        if !self.declared.may_be_outdated.load(Ordering::Relaxed)
            || message.dead_letter.is_some()
            || queue.is_reserved()
        {
            return None;
        }
        let attributes = self.queue_state(queue)?.attributes.load_full();
        if attributes.usage == Usage::Transmission && attributes.default_expiry.is_none() {
            return None;
        }
        self.metrics
            .dead_letters(DeadLetterReason::Undeliverable, 1);
        Some(Disposition::Move {
            to: QueueName::dead_letter(),
            record: Some(self.outdated_record(queue, DeathReason::Expired)),
            attempts: message.attempts,
        })
    }
}
