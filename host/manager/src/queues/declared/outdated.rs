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
use crate::contract::original_put::FirstId;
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
    /// Returns whether a message was put in an earlier run in which definitions may have been
    /// outdated. Its expiry time may then come from a definition that has since been corrected.
    pub(crate) fn has_doubtful_expiry(&self, header: &Header) -> bool {
        let runs = self.declared.guarded_runs.get();
        runs.is_some_and(|runs| runs.covers(header.id.sequence))
    }

    /// Returns whether a copy of a message on `queue` must be marked so that its expiry raises an
    /// alarm. The copy gets a new id, which would hide a redrive or a doubtful expiry time.
    pub(crate) fn must_report_expiry(&self, queue: &QueueName, header: &Header) -> bool {
        self.failing.redriven.covers(queue, header)
            || self.has_doubtful_expiry(header)
            || self.declared.may_be_outdated.load(Ordering::Relaxed)
    }

    fn outdated_record(&self, queue: &QueueName, reason: DeathReason) -> Box<DeadLetter> {
        let detail = format!(
            "queue \"{queue}\" would have dropped this message (reason: {cause}), but its settings \
             may be wrong, so the message was kept. A store repair or a loss of commits may have \
             given the queue an outdated definition, now or when the message was put. Check the \
             definition, then redrive or discard the message",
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
        let mut kept = Header {
            id: self.store.next_id(),
            expires: None,
            persistent: true,
            ..header.clone()
        };
        FirstId::carry_over(header, &mut kept);
        Put {
            queue: QueueName::dead_letter(),
            header: kept,
            body: body.clone(),
            due: None,
            dead_letter: Some(self.outdated_record(queue, reason)),
            key: None,
            max_depth: None,
        }
    }

    /// Returns an operation that dead-letters an expired message if the queue's settings are
    /// unreliable, or were when the message was put. Returns `None` otherwise.
    ///
    /// A store repair may have revived an old `default-expiry`. It may also have lost the queue's
    /// dead-letter exchange, which would have received a message with an expiry of its own.
    pub(crate) fn keep_if_expiry_outdated(
        &self,
        queue: &QueueName,
        message: &Message,
    ) -> Option<Disposition> {
        let is_guarded = self.declared.may_be_outdated.load(Ordering::Relaxed);
        if !(is_guarded || self.has_doubtful_expiry(&message.header))
            || message.dead_letter.is_some()
            || queue.is_reserved()
        {
            return None;
        }
        let attributes = self.queue_state(queue)?.attributes.load_full();
        // A correction may have removed the `default-expiry` that applied to an earlier put.
        if attributes.usage == Usage::Transmission
            && attributes.default_expiry.is_none()
            && !self.has_doubtful_expiry(&message.header)
            && !self.failing.redriven.covers(queue, &message.header)
        {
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
