//! Keeps a redrive from losing messages on a declared queue, or leaving them there for ever.

use std::collections::BTreeMap;

use oncue_core::declared::Length;
use oncue_core::message::{DeadLetterReason, Header, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Put;

use crate::contract::error::ApiError;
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
    /// Returns a put that replaces a redriven dead letter which never reached `queue`, if the
    /// message needs the queue's priority scale or a retry queue's time to live. A move can change
    /// neither the priority nor the expiry.
    ///
    /// # Errors
    /// The body cannot be read.
    pub(crate) fn declared_replacement(
        &self,
        queue: &QueueState,
        message: &Message,
    ) -> Result<Option<Put>, ApiError> {
        let is_retry_queue = queue.declaration().is_some_and(|it| {
            it.arguments.message_ttl.is_some() && it.arguments.dead_letter_exchange.is_some()
        });
        let never_arrived = message.dead_letter.as_deref().is_some_and(|it| {
            it.reason == DeadLetterReason::Undeliverable && it.task.is_none() && !it.expired
        });
        let priority = scaled_priority(queue, &message.header);
        // A new id would put the message behind the later messages of its group.
        let needs_priority = priority != message.header.priority && message.header.group.is_none();
        let needs_change = is_retry_queue || needs_priority;
        if !never_arrived || !needs_change {
            return Ok(None);
        }
        let mut put = self.replacement(message, queue.name.clone())?;
        // A new id would hide a restored message from the guard against a second database commit.
        if put.header.id.origin != message.header.id.origin
            && !self.database_definitions.all().is_empty()
        {
            tracing::warn!(queue = %queue.name, id = %message.header.id,
                "a restored dead letter is redriven without the queue's x-message-ttl and \
                 x-max-priority; if it was not handled after the backup, resend it with \
                 --remove");
            return Ok(None);
        }
        put.header.priority = priority;
        watch_for_drop(queue, &put.header);
        self.apply_lifetime(queue, self.now(), &mut put);
        Ok(Some(put))
    }
}

/// Returns a message's AMQP priority on the scale of `queue`, or its stored priority if either has
/// none.
fn scaled_priority(queue: &QueueState, header: &Header) -> u8 {
    let published = header.amqp.as_ref().and_then(|it| it.properties().priority);
    match (queue.declaration(), published) {
        (Some(it), Some(published)) if it.arguments.max_priority.unwrap_or(0) > 0 => {
            it.priority(published)
        }
        _ => queue.capped_priority(header.priority),
    }
}
