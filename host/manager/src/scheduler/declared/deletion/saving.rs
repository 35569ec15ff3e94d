//! Decides which messages a queue's deletion saves on the dead-letter queue.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use oncue_core::message::{Attempts, DeadLetter, DeadLetterReason, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, IdempotencyKey, PendingPut, Settle};

use super::{CLEAR_BATCH, Deletion};
use crate::queues::ManagerState;
use crate::queues::declared::queue_gone_fix;

/// The maximum number of a queue's idempotency keys that its deletion reads.
const MAX_KEYS: usize = 10_000;

/// The idempotency keys of a queue that is being deleted, which are read at first use. A saved
/// message keeps its key, so that a redrive notices if the sender has repeated the put.
#[derive(Default)]
pub(super) struct SavedKeys(OnceCell<Option<BTreeMap<MessageId, IdempotencyKey>>>);

impl SavedKeys {
    /// Returns the keys by message, or `None` if they are too many or cannot be read.
    fn get(
        &self,
        shared: &ManagerState,
        queue: &QueueName,
    ) -> Option<&BTreeMap<MessageId, IdempotencyKey>> {
        let read = || {
            let keys = shared.store.keys(queue, "", MAX_KEYS + 1).ok()?;
            (keys.len() <= MAX_KEYS).then(|| keys.into_iter().map(|it| (it.id, it.key)).collect())
        };
        self.0.get_or_init(read).as_ref()
    }
}

/// A message that a deletion has locked.
pub(super) struct Claimed {
    pub(super) id: MessageId,
    /// The end of the message's delay, if it is still delayed.
    pub(super) due: Option<Timestamp>,
}

impl Deletion {
    /// Returns whether a deletion that saves every message must wait for free space, or for the
    /// dead-letter queue to be drained. The records could use up the space that removals need.
    pub(super) fn lacks_room_to_save(&self, shared: &ManagerState) -> bool {
        (self.queue.declared.as_ref()).is_some_and(|it| it.unsettled.includes_all())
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
        if let Disposition::Move {
            record: Some(record),
            ..
        } = &mut disposition
        {
            let keys = self.keys.get(shared, &queue);
            if keys.is_none() {
                record.detail += ". Its idempotency key was not saved, so first check that its \
                                  sender has not repeated the put";
            }
            let (due, key) = (
                message.due,
                keys.and_then(|it| it.get(&message.id)).cloned(),
            );
            record.pending =
                (due.is_some() || key.is_some()).then(|| Box::new(PendingPut { due, key }));
        }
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
