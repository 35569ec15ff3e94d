//! Keeps a redrive from losing messages on a declared queue, or leaving them there for ever.

use std::collections::BTreeMap;

use oncue_core::declared::Length;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Put;

use super::admission::stored_priority;
use crate::contract::error::ApiError;
use crate::queues::databases::identity::own_origin;
use crate::queues::{ManagerState, QueueState};

/// Tracks the room that one redrive has left on `drop-head` queues. A redriven message is older
/// than the waiting ones, so a full queue would discard it at once.
#[derive(Default)]
pub(crate) struct RedriveRoom {
    /// The length of each queue, including the messages that were admitted so far.
    lengths: BTreeMap<QueueName, Length>,
}

impl RedriveRoom {
    /// Returns whether a message may be moved to `queue`. A refused message still counts, so that
    /// no later message overtakes it.
    pub(crate) fn admit(
        &mut self,
        shared: &ManagerState,
        queue: &QueueState,
        header: &Header,
    ) -> bool {
        let (Some(declared), Some(ready)) = (&queue.declared, shared.droppable(queue)) else {
            return true;
        };
        let length = self.lengths.entry(queue.name.clone()).or_insert(ready);
        // Publishers may have added messages since the redrive began.
        length.messages = length.messages.max(ready.messages);
        length.bytes = length.bytes.max(ready.bytes);
        *length = length.with(header.size);
        let fits = declared.declaration.arguments.excess(*length, 0) == 0;
        if fits {
            watch_for_drop(queue, header);
        }
        fits
    }
}

/// Arranges for an alarm if `drop-head` pushes a redriven message out of `queue`.
fn watch_for_drop(queue: &QueueState, header: &Header) {
    // A dead-letter exchange keeps a message that is pushed out, or reports its loss.
    if let Some(declared) = &queue.declared
        && let Some(limit) = &declared.limit
        && !declared.declaration.arguments.rejects_publishes()
        && declared
            .declaration
            .arguments
            .dead_letter_exchange
            .is_none()
    {
        limit.note_redriven(header.id.sequence);
    }
}

impl ManagerState {
    /// Returns whether a dead letter may be redriven to `queue` only if it is selected by its id.
    /// That is so if it needs a new id, under which a database could commit it a second time.
    pub(crate) fn needs_confirmed_redrive(&self, queue: &QueueState, message: &Message) -> bool {
        would_be_stranded(queue, message) && self.is_guarded_by_id(message)
    }

    /// Returns whether a message is from before a restore that some database has not accepted.
    fn is_guarded_by_id(&self, message: &Message) -> bool {
        let databases = self.database_definitions.all();
        if databases.is_empty() {
            return false;
        }
        let origin = own_origin(self);
        let store = format!("{origin:08x}");
        message.header.id.origin != origin
            && databases.iter().any(|(_, it)| it.accept_restore != store)
    }

    /// Returns a put that replaces a redriven dead letter, if the message needs the priority scale
    /// of `queue` or a retry queue's time to live. A move can change neither the priority nor the
    /// expiry. The caller must have checked [`Self::needs_confirmed_redrive`].
    ///
    /// # Errors
    /// The body cannot be read.
    pub(crate) fn declared_replacement(
        &self,
        queue: &QueueState,
        message: &Message,
    ) -> Result<Option<Put>, ApiError> {
        let Some(record) = message.dead_letter.as_deref() else {
            return Ok(None);
        };
        let priority = scaled_priority(queue, &message.header);
        // A new id would put the message behind the later messages of its group.
        let needs_priority = priority != message.header.priority && message.header.group.is_none();
        let needs_rules = never_arrived(record) && (is_retry_queue(queue) || needs_priority);
        let is_replaced =
            would_be_stranded(queue, message) || (needs_rules && !self.is_guarded_by_id(message));
        if !is_replaced {
            return Ok(None);
        }
        let mut put = self.replacement(message, queue.name.clone())?;
        put.header.priority = priority;
        if record.expired {
            put.header.expires = None;
        }
        watch_for_drop(queue, &put.header);
        self.apply_lifetime(queue, self.now(), &mut put);
        Ok(Some(put))
    }
}

/// Returns whether messages are meant to leave a queue by expiring to its dead-letter exchange.
fn is_retry_queue(queue: &QueueState) -> bool {
    queue.declaration().is_some_and(|it| {
        it.arguments.message_ttl.is_some() && it.arguments.dead_letter_exchange.is_some()
    })
}

/// Returns whether a dead letter was diverted on the way to its queue.
fn never_arrived(record: &DeadLetter) -> bool {
    use DeadLetterReason::{InDoubt, Undeliverable};
    record.task.is_none() && matches!(record.reason, Undeliverable | InDoubt)
}

/// Returns whether a dead letter that is merely moved to `queue` could stay there for ever, because
/// neither the queue's time to live nor a handler would take it away.
fn would_be_stranded(queue: &QueueState, message: &Message) -> bool {
    let Some(record) = message.dead_letter.as_deref() else {
        return false;
    };
    // The inbox table can resolve a doubtful transaction only under the message's own id.
    let needs_own_id = record.reason == DeadLetterReason::InDoubt && record.task.is_some();
    let lacks_ttl = never_arrived(record) || record.expired || message.header.expires.is_none();
    lacks_ttl && !needs_own_id && is_retry_queue(queue) && queue.attributes.load().process.is_none()
}

/// Returns a message's AMQP priority on the scale of `queue`, or its stored priority if either has
/// none.
fn scaled_priority(queue: &QueueState, header: &Header) -> u8 {
    let published = (header.amqp.as_ref()).and_then(|it| Some((it, it.properties().priority?)));
    match (queue.declaration(), published) {
        (Some(it), Some((own, priority))) if it.arguments.max_priority.unwrap_or(0) > 0 => {
            stored_priority(it, own, priority)
        }
        _ => queue.capped_priority(header.priority),
    }
}
