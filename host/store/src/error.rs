//! The errors of reading from a store and of committing to it.

use oncue_core::names::QueueName;
use oncue_core::queue::checks::RefusedUnit;

/// The reason why reading or taking messages failed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// The queue does not exist.
    #[error("queue \"{0}\" is not defined; define it first [unknown-queue]")]
    UnknownQueue(QueueName),
    /// No message is leased with this token.
    #[error(
        "the lease is not known. Its message may already be acknowledged, returned or rejected. \
         Otherwise, the lease expired or never existed [unknown-lease]"
    )]
    UnknownLease,
    /// The message has been removed from the store.
    #[error("the message no longer exists: it was removed in the meantime [unknown-message]")]
    Gone,
    /// The cursor did not come from a browse of this queue.
    #[error(
        "the cursor did not come from a browse of this queue; browse again without a cursor \
         [invalid-cursor]"
    )]
    BadCursor,
    /// Stored data is corrupt.
    #[error(
        "the store is damaged: {0}. If a get failed, repeating it may return readable messages. A \
         host with a shared store rebuilds its damaged copy by itself and needs no repair. To \
         recover a local store, stop the host (which loses non-persistent messages). Then restore \
         a backup (which undoes all later puts and gets), or keep the readable messages by \
         running: oncue repair --accept-loss --data-dir DIR [store-corrupt]"
    )]
    Corrupt(String),
    /// An internal signal to retry a take, which paused after skipping many expired messages so
    /// that other threads could run. The store's public methods never return it.
    #[doc(hidden)]
    #[error("the search for messages was interrupted; repeat the request [store-busy]")]
    Unfinished,
    /// The store is closed, or a read failed for a reason other than corruption.
    #[error("the store cannot be read: {0} [store-stopped]")]
    Unavailable(String),
}

/// The reason why a unit of work was not committed. None of it takes effect, except possibly after
/// [`CommitError::Unknown`].
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommitError {
    /// The queue does not exist.
    #[error("queue \"{0}\" is not defined; define it first [unknown-queue]")]
    UnknownQueue(QueueName),
    /// A put would exceed the queue's maximum depth.
    #[error(
        "queue \"{queue}\" is full (depth {depth} of {max}); raise max-depth or drain it \
         [queue-full]"
    )]
    QueueFull {
        queue: QueueName,
        /// The number of messages in the queue.
        depth: u64,
        /// The queue's `max-depth`.
        max: u64,
    },
    /// The idempotency key was already used for a different message.
    #[error("{}", key_reused(.queue, .key))]
    KeyReused {
        /// The queue in which the idempotency key was used.
        queue: QueueName,
        key: String,
    },
    /// The idempotency key was already used for a message that a repair may have lost.
    #[error(
        "a queue move or a repair may have lost the first message with idempotency key \"{key}\" \
         in queue \"{queue}\"; check whether it is queued or was processed, and if not, send it \
         with a new key [duplicate-key]"
    )]
    KeyInDoubt { queue: QueueName, key: String },
    /// The unit of work conflicts with an earlier commit. The causes are:
    ///
    /// - Plugin state that the unit read has since changed.
    /// - A handler put a message with an idempotency key that is already in use.
    /// - A message id is already in use.
    #[error(
        "this unit of work was not committed. Another unit of work changed state \"{0}\" first. \
         Retry this unit of work [state-conflict]"
    )]
    Conflict(String),
    /// The task that submitted the unit of work no longer holds one of the messages that the unit
    /// removes or updates.
    #[error(
        "this unit of work was not committed, because the task no longer holds its messages. They \
         had already been returned to their queue or removed from it [state-conflict]"
    )]
    Fenced,
    /// The queue cannot be deleted because it still has messages.
    #[error(
        "queue \"{0}\" is not empty; drain it first, including any delayed messages, or clear it \
         to discard the messages [queue-not-empty]"
    )]
    QueueNotEmpty(QueueName),
    /// The unit of work was rolled back, because it depends on an earlier unit that failed to
    /// commit.
    #[error(
        "this unit of work was rolled back, because it depends on an earlier unit of work of the \
         same task, which failed to commit. Retry both units of work [state-conflict]"
    )]
    Undone,
    /// Too many units of work are already waiting to be written. The unit was discarded.
    #[error(
        "the store is busy: {units} units of work with {bytes} bytes are waiting to be written, \
         and the limit for puts is {units_max} units or {bytes_max} bytes; retry the put later \
         [store-busy]"
    )]
    Busy {
        /// The number of units of work that are waiting to be written.
        units: usize,
        /// The maximum number of units of work that may be waiting to be written.
        units_max: usize,
        bytes: u64,
        /// The maximum total size of the units of work that are waiting to be written, in bytes.
        bytes_max: u64,
    },
    /// The unit of work is too large for the database of a shared store. Nothing was sent.
    #[error(
        "the unit of work has {bytes} bytes, but this shared store accepts at most {max} bytes, so \
         that a write can finish within the host's lease. Split the unit of work, or raise the \
         store-lease setting (each second allows 64 MiB, up to 960 MiB) [too-large]"
    )]
    TooLarge { bytes: u64, max: u64 },
    /// The disk is full, or its free space is below the reserve. Nothing was written.
    #[error(
        "the store is full; free disk space (for a shared store, also on the database server). If \
         the disk still has free space, but less than store-reserve, you can lower store-reserve \
         instead. Otherwise, check the disk quota and the file size limit [store-full]"
    )]
    Full,
    /// A put would make a queue exceed its share of the disk or of memory. Nothing was written.
    #[error(
        "queue \"{queue}\" has used up its share of the {resource}, so the put is refused. The \
         rest is reserved for other queues; drain the queue [store-full]"
    )]
    ShareFull {
        queue: QueueName,
        resource: &'static str,
    },
    /// The store has stopped accepting writes. Nothing was written.
    #[error("the store has stopped writing: {0} [store-stopped]")]
    Stopped(String),
    /// This host no longer owns the shared store. Nothing was written.
    #[error("the store is moving to another host; send the request again [store-moved]")]
    Moved,
    /// A sync or the database connection failed, so the unit may or may not have been committed.
    #[error(
        "it is unknown whether the unit of work was committed: {0}; check whether it took effect \
         before you retry [commit-unknown]"
    )]
    Unknown(String),
}

impl From<RefusedUnit> for CommitError {
    fn from(refused: RefusedUnit) -> Self {
        match refused {
            RefusedUnit::Fenced => Self::Fenced,
            RefusedUnit::Conflict(key) => Self::Conflict(key),
            RefusedUnit::UnknownQueue(queue) => Self::UnknownQueue(queue),
            RefusedUnit::QueueNotEmpty(queue) => Self::QueueNotEmpty(queue),
            RefusedUnit::KeyReused { queue, key } => Self::KeyReused { queue, key },
            RefusedUnit::KeyInDoubt { queue, key } => Self::KeyInDoubt { queue, key },
            RefusedUnit::QueueFull { queue, depth, max } => Self::QueueFull { queue, depth, max },
            RefusedUnit::Full => Self::Full,
            RefusedUnit::Undone => Self::Undone,
        }
    }
}

/// Returns the error message for a put whose digest differs from the one stored under its `key`.
#[must_use]
pub fn key_reused(queue: &QueueName, key: &str) -> String {
    // A digest covers the queue's name, so it cannot match after a repair has renamed the queue.
    let problem = if queue.as_str().starts_with("recovered-") {
        "for a message that may be this one, if a repair has renamed the queue; use a new key only \
         if the message is neither on the queue nor processed"
    } else {
        "for another message; use a new key, but if only persistence differs, that stores a second \
         copy"
    };
    format!("idempotency key \"{key}\" was used in queue \"{queue}\" {problem} [duplicate-key]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_key_on_a_renamed_queue_may_belong_to_the_same_message() {
        let text = |queue| key_reused(&QueueName::new(queue).expect("a name"), "k");
        assert!(text("pay").contains("for another message"));
        assert!(text("recovered-2").contains("may be this one"));
    }
}
