//! Reports the messages and bindings that are lost when a queue is deleted automatically.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::exchange::Destination;

use super::is_disposable;
use super::losses::Loss;
use crate::queues::{ManagerState, Phase, QueueState};

const EXPIRED: &str =
    "the queue was unused for longer than its x-expires; declare it without x-expires to keep it";

/// Why a queue is deleted automatically.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DeletionCause {
    /// The last consumer of an auto-delete queue was cancelled or closed in an orderly way.
    ConsumerLeft,
    /// The last consumer of an auto-delete queue lost its connection.
    ConsumerLost,
    /// The queue was unused for longer than its `x-expires`.
    Expired,
    /// The connection that owned an exclusive queue has ended.
    OwnerClosed,
}

impl ManagerState {
    /// Logs a warning if `x-expires` or a lost connection is about to delete a durable queue that
    /// has bindings, because its publishers may still rely on them.
    pub(super) fn report_deleted_bindings(&self, queue: &QueueState, cause: DeletionCause) {
        let Some(declaration) = queue.declaration().filter(|it| it.durable) else {
            return;
        };
        let cause = match cause {
            DeletionCause::Expired => EXPIRED,
            DeletionCause::ConsumerLost if !is_disposable(declaration) => {
                "its last consumer lost its connection; declare it without auto-delete to keep it"
            }
            _ => return,
        };
        let destination = Destination::Queue(queue.name.clone());
        let bindings = self.exchanges.read().bindings_to(&destination).count();
        if bindings > 0 {
            tracing::warn!(queue = %queue.name, bindings,
                "deleting a queue and its bindings, because {cause}");
        }
    }

    /// Raises `messages-dropped` if `x-expires` is about to delete a queue that has dropped
    /// persistent messages since its last use. Those drops may have left the queue empty, and its
    /// other alarms end with it.
    pub(super) fn report_unread_drops(&self, queue: &QueueState, cause: DeletionCause) {
        let (Some(declared), DeletionCause::Expired) = (&queue.declared, cause) else {
            return;
        };
        let last_used = declared.last_used();
        let messages = declared.discards.log.lock().dropped_since(last_used);
        if messages > 0 {
            let losses = &self.declared.losses;
            losses.note_many(&queue.name, messages, Loss::QueueExpired, self.now());
        }
    }

    /// Starts the deletion of an exclusive queue whose connection has ended.
    pub(crate) fn delete_with_owner(&self, queue: &Arc<QueueState>) {
        // A stopping host saves the messages, as the next start would.
        if self.declared.is_expiry_suspended.load(Ordering::SeqCst)
            || self.phase() != Phase::Running
        {
            queue.save_all_from_deletion();
        }
        // Clients routinely abandon messages on server-named and auto-delete queues.
        if let Some(declared) = &queue.declared
            && !declared.declaration.auto_delete
            && !queue.name.is_server_named()
            && !queue.is_deleting()
        {
            let cause = &declared.deletion_cause;
            cause.get_or_init(|| DeletionCause::OwnerClosed);
        }
        self.begin_deletion(queue, None);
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
        let closed = "its connection has ended; declare it as durable and not exclusive to keep it";
        let (cause, loss) = match cause {
            DeletionCause::ConsumerLeft => (left, None),
            DeletionCause::ConsumerLost => (left, Some(Loss::AutoDeleted)),
            DeletionCause::Expired => (EXPIRED, Some(Loss::QueueExpired)),
            DeletionCause::OwnerClosed => (closed, None),
        };
        let messages = queue.depth().saturating_sub(kept);
        tracing::warn!(queue = %queue.name, messages,
            "deleting a queue and its messages, because {cause}");
        let is_temporary = queue.declaration().is_none_or(is_disposable);
        if let Some(loss) = loss.filter(|_| !is_temporary) {
            let losses = &self.declared.losses;
            losses.note_many(&queue.name, messages, loss, self.now());
        }
    }
}
