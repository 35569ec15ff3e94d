//! Keeps a redrive or a release from losing or stranding messages on a declared queue.

use std::collections::BTreeMap;

use oncue_core::declared::Length;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Put;

use super::admission::stored_priority;
use crate::contract::error::ApiError;
use crate::contract::original_put::FirstId;
use crate::queues::redriven::mark_redriven;
use crate::queues::{ManagerState, QueueState};

/// Tracks how much room remains on `drop-head` queues during one redrive.
///
/// A redriven message keeps its original age, and a full `drop-head` queue drops its oldest
/// messages. Without room, the message would be lost immediately.
#[derive(Default)]
pub(crate) struct RedriveRoom {
    /// The length of each destination queue, including the messages that this redrive has added or
    /// tried to add.
    lengths: BTreeMap<QueueName, Length>,
}

impl RedriveRoom {
    /// Returns whether `queue` has room for a redriven message.
    ///
    /// Once a message is refused, the rest of the redrive's messages for that queue are refused
    /// too, which preserves their order.
    pub(crate) fn admit(
        &mut self,
        shared: &ManagerState,
        queue: &QueueState,
        header: &Header,
    ) -> bool {
        let fits = self.reserve(shared, queue, header.size);
        if fits {
            watch_for_drop(queue, header);
        }
        fits
    }

    /// Counts a redriven message of `size` bytes against the length limit of `queue`, and returns
    /// whether it fits.
    ///
    /// Unlike [`Self::admit`], this does not track the message by id for the drop alarm. Use it if
    /// the redrive will give the message a new id.
    pub(crate) fn reserve(&mut self, shared: &ManagerState, queue: &QueueState, size: u64) -> bool {
        let (Some(declared), Some(ready)) = (&queue.declared, shared.droppable(queue)) else {
            return true;
        };
        let length = self.lengths.entry(queue.name.clone()).or_insert(ready);
        // Publishers may have added messages since the redrive began.
        length.messages = length.messages.max(ready.messages);
        length.bytes = length.bytes.max(ready.bytes);
        *length = length.with(size);
        declared.declaration.arguments.excess(*length, 0) == 0
    }
}

/// Registers a redriven message, so that an alarm is raised if the queue's `drop-head` limit drops
/// it.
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
    /// Returns whether `message` may be redriven to `queue` only if an operator selects it
    /// explicitly, because the redrive could repeat a database transaction.
    pub(crate) fn needs_confirmed_redrive(&self, queue: &QueueState, message: &Message) -> bool {
        // The risk arises if the message predates a restore and the redrive changes its id, because
        // duplicates are detected by id.
        would_be_stranded(queue, message) && self.is_guarded_by_id(message)
    }

    /// Returns whether giving `message` a new id could cause a duplicate database transaction.
    ///
    /// This is true for messages from before a restore, until an operator sets `accept-restore` on
    /// every database.
    fn is_guarded_by_id(&self, message: &Message) -> bool {
        // A handler may already have processed the message, and its database detects duplicates
        // only by id.
        self.is_restored(message) && self.unaccepted_database().is_some()
    }

    /// Returns whether a redrive to `queue` gives a dead letter a new id, because a retry queue
    /// must start the message's time to live.
    pub(crate) fn needs_fresh_ttl(&self, queue: &QueueState, message: &Message) -> bool {
        let is_new = message.dead_letter.as_deref().is_some_and(never_arrived);
        would_be_stranded(queue, message)
            || (is_new && is_retry_queue(queue) && !self.is_restored(message))
    }

    /// Builds a modified copy of a dead letter to redrive to `queue`, or returns `None` if the
    /// original can be moved unchanged.
    ///
    /// A copy may be needed to adjust the message's priority, time to live, persistence or delay.
    ///
    /// The copy has a new id, which defeats duplicate detection, so the caller must first check
    /// [`Self::needs_confirmed_redrive`].
    ///
    /// # Errors
    /// Fails if the body cannot be read.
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
        let needs_rules = never_arrived(record) && needs_priority;
        // An inbox table still needs the id after the restore has been accepted.
        let keeps_id = self.is_restored(message);
        let due = record.due_after(self.now());
        let is_replaced =
            due.is_some() || self.needs_fresh_ttl(queue, message) || (needs_rules && !keeps_id);
        // A handler's transactions and requests are deduplicated by the message's id.
        let may_change_id = !keeps_id && record.task.is_none() && message.header.group.is_none();
        let needs_persistence = queue.is_quorum() && !message.header.persistent && may_change_id;
        if !is_replaced && !needs_persistence {
            return Ok(None);
        }
        let mut put = self.replacement(message, queue.name.clone())?;
        FirstId::carry_over(&message.header, &mut put.header);
        put.due = due;
        queue.apply_priority(&mut put.header);
        if record.expired {
            put.header.expires = None;
        }
        watch_for_drop(queue, &put.header);
        put.header.persistent |= needs_persistence;
        if is_replaced {
            self.apply_lifetime(queue, self.now(), &mut put);
        }
        Ok(Some(put))
    }

    /// Builds a copy of a delayed message that is being released early, with a time to live that
    /// starts now. Returns `None` if the original is kept.
    ///
    /// # Errors
    /// Fails if the body cannot be read.
    pub(crate) fn released_replacement(
        &self,
        queue: &QueueState,
        message: &Message,
    ) -> Result<Option<Put>, ApiError> {
        // A retry queue forwards messages when they expire. The original's expiry includes the
        // whole delay and cannot be changed, so it would be forwarded too late.
        let (header, now) = (&message.header, self.now());
        let ttl = queue.declaration().and_then(|it| it.arguments.message_ttl);
        let outlives_ttl = ttl
            .zip(header.expires)
            .is_some_and(|(ttl, end)| end > now.after(ttl));
        let is_stranded =
            outlives_ttl && is_retry_queue(queue) && queue.attributes.load().process.is_none();
        if !is_stranded || header.group.is_some() || self.is_guarded_by_id(message) {
            return Ok(None);
        }
        let mut put = self.replacement(message, queue.name.clone())?;
        put.header.expires = self.inherited_expiry(&queue.name, header);
        self.apply_lifetime(queue, now, &mut put);
        if self.must_report_expiry(&queue.name, header) {
            mark_redriven(&mut put.header);
        }
        Ok(Some(put))
    }
}

/// Returns whether `queue` has both an `x-message-ttl` and a dead-letter exchange. Clients use such
/// a queue to delay retries.
pub(crate) fn is_retry_queue(queue: &QueueState) -> bool {
    queue.declaration().is_some_and(|it| {
        it.arguments.message_ttl.is_some() && it.arguments.dead_letter_exchange.is_some()
    })
}

/// Returns whether a message was dead-lettered on the way to its destination queue, for example
/// because that queue was full.
fn never_arrived(record: &DeadLetter) -> bool {
    use DeadLetterReason::{InDoubt, Undeliverable};
    record.task.is_none() && matches!(record.reason, Undeliverable | InDoubt)
}

/// Returns whether a dead letter could stay on `queue` forever if it were moved there unchanged.
fn would_be_stranded(queue: &QueueState, message: &Message) -> bool {
    // A retry queue without a handler passes messages on only when they expire. A move does not
    // apply the queue's time to live, so the message might never expire.
    let Some(record) = message.dead_letter.as_deref() else {
        return false;
    };
    // The inbox table can resolve a doubtful transaction only under the message's own id.
    let needs_own_id = record.reason == DeadLetterReason::InDoubt && record.task.is_some();
    let lacks_ttl = never_arrived(record) || record.expired || message.header.expires.is_none();
    lacks_ttl && !needs_own_id && is_retry_queue(queue) && queue.attributes.load().process.is_none()
}

/// Returns the sender's priority for a message, mapped to the range that `queue` supports.
fn scaled_priority(queue: &QueueState, header: &Header) -> u8 {
    let Some(declaration) = queue.declaration() else {
        return header.priority;
    };
    let published = header.amqp.as_ref().and_then(|it| it.properties().priority);
    stored_priority(
        declaration,
        published.unwrap_or_else(|| header.own_priority()),
    )
}
