//! Decides which messages a queue's deletion saves on the dead-letter queue.

use oncue_core::message::{Attempts, DeadLetter, DeadLetterReason, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, Settle};

use super::{CLEAR_BATCH, Deletion};
use crate::queues::ManagerState;
use crate::queues::declared::queue_gone_fix;

/// A message that a deletion has locked.
pub(super) struct Claimed {
    pub(super) id: MessageId,
    /// The end of the message's delay, if it is still delayed.
    pub(super) due: Option<Timestamp>,
}

impl Deletion {
    /// Returns whether the queue still has messages, and all of them must be saved.
    pub(super) fn saves_all(&self) -> bool {
        let declared = self.queue.declared.as_ref();
        declared.is_some_and(|it| it.unsettled.includes_all()) && self.queue.depth() > 0
    }

    /// Returns whether a deletion that saves every message must wait for free space, or for the
    /// dead-letter queue to be drained. The records could use up the space that removals need.
    pub(super) fn lacks_room_to_save(&self, shared: &ManagerState) -> bool {
        self.saves_all()
            && shared.depth(&QueueName::dead_letter()) >= CLEAR_BATCH as u64
            && shared.store.status().stopped.is_some()
    }

    /// Returns the change that removes or saves `message`.
    pub(super) fn settle(
        &self,
        shared: &ManagerState,
        message: &Claimed,
        now: Timestamp,
    ) -> Settle {
        let (queue, sequence) = (self.queue.name.clone(), message.id.sequence);
        let mut disposition = match self.is_automatic && shared.awaits_acceptance(message.id) {
            true => shared.keep_from_deletion(&queue),
            false => self.disposition(shared, sequence, now),
        };
        self.keys
            .add_to(shared, &mut disposition, message.id, message.due);
        Settle {
            queue,
            sequence,
            disposition,
        }
    }

    /// Decides whether to discard or dead-letter a message when its queue is deleted. The message
    /// is dead-lettered if discarding it could be a mistake.
    fn disposition(&self, shared: &ManagerState, message: Sequence, now: Timestamp) -> Disposition {
        let declared = self.queue.declared.as_ref();
        let deletable = declared.and_then(|it| it.deletable.get());
        let cause = if deletable.is_some_and(|it| it.binary_search(&message).is_err()) {
            // The message's put has been confirmed to the producer, or a repair may have reverted a
            // durable queue to an older, non-durable declaration.
            "Either it arrived after a deletion with if-empty had found the queue empty, or a \
             store repair may have caused the deletion by mistake"
        } else if declared.is_some_and(|it| it.unsettled.may_include(message)) {
            "A consumer may have rejected it while the store was full or slow, while a \
             queue was moving, or just before the host stopped"
        } else {
            return Disposition::Remove;
        };
        let (queue, reason) = (self.queue.name.clone(), DeadLetterReason::Undeliverable);
        let fix = queue_gone_fix(&queue);
        let detail =
            format!("this message was saved when queue \"{queue}\" was deleted. {cause}. {fix}");
        shared.metrics.dead_letters(reason, 1);
        Disposition::Move {
            to: QueueName::dead_letter(),
            record: Some(DeadLetter::of_channel(reason, queue, detail, now)),
            attempts: Attempts::default(),
        }
    }
}
