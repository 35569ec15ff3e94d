//! Keeps a restored message that expires or overflows before a database could be asked about it.
//!
//! The original store may have committed the message's transaction, whichever handler the queue has
//! now. Its puts are then only in the inbox row, and deleting the message would lose them silently.

use oncue_core::declared::DeathReason;
use oncue_core::definition::Usage;
use oncue_core::message::{DeadLetter, DeadLetterReason, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Disposition;

use crate::queues::ManagerState;

impl ManagerState {
    /// Returns whether a message must become an `in-doubt` dead letter instead of being discarded.
    #[inline]
    pub(crate) fn must_keep_restored(&self, queue: &QueueName, message: &Message) -> bool {
        self.is_restored(message) && self.keeps_restored_messages(queue)
    }

    #[cold]
    fn keeps_restored_messages(&self, queue: &QueueName) -> bool {
        let Some(state) = self.queue_state(queue) else {
            return false;
        };
        let attributes = state.attributes.load();
        // A delay queue delivers its messages by discarding them, so it must be able to resume.
        let forwards = state.has_dead_letter_exchange()
            && attributes.process.is_none()
            && self.unaccepted_database().is_none();
        !forwards && attributes.usage != Usage::Transmission && *queue != QueueName::replies()
    }

    /// Returns a disposition that moves a message to the dead-letter queue under its own id, or
    /// `None` if the message may be discarded as usual.
    pub(crate) fn keep_restored(
        &self,
        queue: &QueueName,
        message: &Message,
        reason: DeathReason,
    ) -> Option<Disposition> {
        if !self.must_keep_restored(queue, message) {
            return None;
        }
        let detail = format!(
            "the message would have been discarded (reason: {cause}), but a database may already \
             have committed it before a restore or a repair. You can redrive the message by its id \
             with --include-expired. If the table oncue_inbox records a commit for that id, a \
             handler of that database only restores the messages that it put. Otherwise, the \
             message is handled again",
            cause = reason.as_str()
        );
        let mut record = self.restored_record(queue.clone(), detail);
        record.expired = reason == DeathReason::Expired;
        Some(Disposition::Move {
            to: QueueName::dead_letter(),
            record: Some(record),
            attempts: message.attempts,
        })
    }

    /// Returns the record of an `in-doubt` dead letter that a redrive must select by its id.
    pub(crate) fn restored_record(&self, queue: QueueName, detail: String) -> Box<DeadLetter> {
        let state = self.queue_state(&queue);
        let process = state.and_then(|it| it.attributes.load_full().process.clone());
        let mut record =
            DeadLetter::of_channel(DeadLetterReason::InDoubt, queue, detail, self.now());
        // A redrive recognises such a record by a process without a task.
        let process = process.as_ref().map_or("unknown", |it| it.as_str());
        record.process = Some(process.to_owned());
        record
    }
}
