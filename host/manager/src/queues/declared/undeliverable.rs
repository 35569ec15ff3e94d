//! Keeps a dead letter that cannot reach its destination, so that an operator can redrive it.

use bytes::Bytes;
use oncue_core::channel::envelope;
use oncue_core::declared::DeathReason;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Put;

use crate::contract::error::ApiError;
use crate::contract::original_put::FirstId;
use crate::queues::ManagerState;
use crate::queues::route::Route;

/// Returns whether a handler or a channel put the discarded message directly on its queue.
///
/// Such a message may be a retry whose routing key no longer names its source. A sender keeps that
/// key only if it sees the retry queue's arguments, which it cannot do across a channel.
pub(super) fn may_have_lost_route(header: &Header, reason: DeathReason) -> bool {
    let put_by = header.put_by.as_deref().unwrap_or_default();
    // A queue that drops its oldest messages never refuses a put, so it has no bound on these.
    reason != DeathReason::MaxLength
        && (put_by.starts_with("process/") || put_by.starts_with("channel/"))
        && (header.amqp.as_ref()).is_none_or(|it| it.exchange().is_empty())
}

impl ManagerState {
    /// Builds a put that saves a dead letter on the manager's dead-letter queue, because its
    /// destination `queue` is unreachable.
    ///
    /// Returns `None` if `queue` does not exist, in which case this copy is dropped.
    #[cold]
    pub(super) fn undeliverable(
        &self,
        queue: &QueueName,
        (header, body): (&Header, &Bytes),
        error: &ApiError,
    ) -> Option<Put> {
        if !self.may_exist(queue) {
            return None;
        }
        // The error's text is left out, because it can name the manager's other channels.
        let detail = format!(
            "a dead-letter exchange routed the message to queue \"{queue}\", which could not be \
             reached ({code}); check the queue's channel and home queue manager, then redrive the \
             message",
            code = error.code
        );
        Some(self.keep_for(queue, (header, body), detail))
    }

    /// Builds a put that saves a dead letter on the manager's dead-letter queue, because its
    /// destination `queue` is full.
    ///
    /// At-least-once dead-lettering uses this to avoid dropping the message.
    #[cold]
    pub(super) fn keep_refused(&self, queue: &QueueName, letter: (&Header, &Bytes)) -> Put {
        let detail = format!(
            "a dead-letter exchange routed the message to queue \"{queue}\", which is at its \
             length limit; drain that queue, then redrive the message"
        );
        self.keep_for(queue, letter, detail)
    }

    /// Builds a put to the manager's dead-letter queue for a message that `queue` discarded but
    /// could not forward to any other queue.
    ///
    /// This is the fallback for at-least-once dead-lettering, which must not drop messages. A
    /// redrive returns the message to `queue`.
    #[cold]
    pub(super) fn keep_unrouted(
        &self,
        queue: &QueueName,
        (header, body): (&Header, &Bytes),
        reason: DeathReason,
    ) -> Put {
        let detail = format!(
            "the dead-letter exchange delivered this message to no queue. The message came from \
             queue \"{queue}\" (reason: {cause}). Check the exchange and its bindings, then \
             redrive the message",
            cause = reason.as_str()
        );
        self.keep_original(queue, (header, body), reason, detail)
    }

    /// Builds a put that saves a message on the manager's dead-letter queue, because the retry
    /// queue `queue` cannot send it back. See [`may_have_lost_route`].
    #[cold]
    pub(super) fn keep_unreturned(
        &self,
        queue: &QueueName,
        message: (&Header, &Bytes),
        reason: DeathReason,
    ) -> Put {
        let detail = format!(
            "the dead-letter exchange of queue \"{queue}\" routed this message to no queue \
             (reason: {cause}). The message was put directly on that queue, so its routing key is \
             the queue's name. Resend the message to the intended queue. To prevent this, declare \
             queue \"{queue}\" with x-dead-letter-routing-key",
            cause = reason.as_str()
        );
        self.keep_original(queue, message, reason, detail)
    }

    /// Builds a put that saves a message on the manager's dead-letter queue with its original
    /// routing keys.
    ///
    /// `queue` is the destination for a later redrive.
    #[cold]
    pub(super) fn keep_original(
        &self,
        queue: &QueueName,
        (header, body): (&Header, &Bytes),
        reason: DeathReason,
        detail: String,
    ) -> Put {
        let mut header = header.clone();
        envelope::keep_correlation(&mut header);
        let mut kept = self.keep_for(queue, (&header, body), detail);
        FirstId::carry_over(&header, &mut kept.header);
        // The copy has a new id, under which a database could commit a restored message again.
        let mut doubtful = Put {
            queue: queue.clone(),
            ..kept.clone()
        };
        let route = self.queue_state(queue).map(Route::onto);
        if route.is_some_and(|it| self.divert_restored(header.id, &it, &mut doubtful)) {
            kept = doubtful;
        }
        if let Some(record) = &mut kept.dead_letter {
            record.expired = reason == DeathReason::Expired;
        }
        kept
    }

    /// Builds a put to the manager's dead-letter queue. `detail` is the error text, and `queue` is
    /// where a redrive will send the message.
    fn keep_for(
        &self,
        queue: &QueueName,
        (header, body): (&Header, &Bytes),
        detail: String,
    ) -> Put {
        let reason = DeadLetterReason::Undeliverable;
        let record = DeadLetter::of_channel(reason, queue.clone(), detail, self.now());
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
            dead_letter: Some(record),
            key: None,
            max_depth: None,
        }
    }
}
