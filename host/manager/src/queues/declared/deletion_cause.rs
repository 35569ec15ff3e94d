//! Reports the messages and bindings that are lost when a queue is deleted automatically.

use oncue_core::exchange::Destination;

use super::losses::Loss;
use crate::queues::{ManagerState, QueueState};

/// Why a queue is deleted automatically.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DeletionCause {
    /// The last consumer of an auto-delete queue was cancelled or closed in an orderly way.
    ConsumerLeft,
    /// The last consumer of an auto-delete queue lost its connection.
    ConsumerLost,
    /// The queue was unused for longer than its `x-expires`.
    Expired,
}

impl ManagerState {
    /// Logs a warning if `x-expires` is about to delete a durable queue that has bindings, because
    /// its publishers may still rely on them.
    pub(super) fn report_expired_bindings(&self, queue: &QueueState, cause: DeletionCause) {
        let is_durable = queue.declaration().is_some_and(|it| it.durable);
        if !is_durable || !matches!(cause, DeletionCause::Expired) {
            return;
        }
        let destination = Destination::Queue(queue.name.clone());
        let bindings = self.exchanges.read().bindings_to(&destination).count();
        if bindings > 0 {
            tracing::warn!(queue = %queue.name, bindings,
                "deleting a queue and its bindings, because the queue was unused for longer than \
                 its x-expires; declare it without x-expires to keep it");
        }
    }

    /// Logs a warning that an automatic deletion is about to destroy a queue's messages. `kept` is
    /// the number of messages that are saved as dead letters instead.
    ///
    /// Also raises the `messages-dropped` alarm if the queue is durable and the deletion may be
    /// accidental.
    #[cold]
    pub(crate) fn report_deleted_messages(
        &self,
        queue: &QueueState,
        cause: DeletionCause,
        kept: u64,
    ) {
        // A deletion may be accidental if the last consumer lost its connection or `x-expires`
        // elapsed. A queue with both auto-delete and `x-expires` counts as temporary, and raises no
        // alarm.
        let left = "its last consumer left; declare it without auto-delete to keep it";
        let expired = "the queue was unused for longer than its x-expires; declare it without \
                       x-expires to keep it";
        let (cause, loss) = match cause {
            DeletionCause::ConsumerLeft => (left, None),
            DeletionCause::ConsumerLost => (left, Some(Loss::AutoDeleted)),
            DeletionCause::Expired => (expired, Some(Loss::QueueExpired)),
        };
        let messages = queue.depth().saturating_sub(kept);
        tracing::warn!(queue = %queue.name, messages,
            "deleting a queue and its messages, because {cause}");
        // Celery's result queues are durable and have both options. They are abandoned routinely.
        let is_temporary = queue
            .declaration()
            .is_none_or(|it| !it.durable || (it.auto_delete && it.arguments.expires.is_some()));
        if let Some(loss) = loss.filter(|_| !is_temporary) {
            let losses = &self.declared.losses;
            losses.note_many(&queue.name, messages, loss, self.now());
        }
    }
}
