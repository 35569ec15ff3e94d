//! Why a store does not read or commit.

use oncue_core::names::QueueName;
use oncue_core::queue::checks::RefusedUnit;

/// Why a read or a take failed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// No such queue.
    #[error("queue \"{0}\" is not defined; define it first [unknown-queue]")]
    UnknownQueue(QueueName),
    /// No such lease.
    #[error(
        "the lease is not known: it was settled, taken back at its end, or never given \
         [unknown-lease]"
    )]
    UnknownLease,
    /// The message is no longer there.
    #[error("the message is gone: it was settled meanwhile [unknown-message]")]
    Gone,
    /// The cursor was not made by this store.
    #[error(
        "the cursor is not one that a browse of this queue gave; start without it [invalid-cursor]"
    )]
    BadCursor,
    /// A record on disk is not what was written.
    #[error(
        "the store is damaged: {0}; stop the host, then restore a backup or run: \
         oncue repair --accept-loss [store-corrupt]"
    )]
    Corrupt(String),
    /// A take has passed over many expired messages and must be repeated. The embedded store does
    /// that itself, so no caller sees this.
    #[doc(hidden)]
    #[error("the take is unfinished; repeat it [store-busy]")]
    Unfinished,
    /// The engine failed.
    #[error("the store cannot read: {0} [store-stopped]")]
    Unavailable(String),
}

/// Why a unit was not applied. Nothing of it is visible, except after [`CommitError::Unknown`].
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommitError {
    /// No such queue.
    #[error("queue \"{0}\" is not defined; define it first [unknown-queue]")]
    UnknownQueue(QueueName),
    /// A put met the queue's bound.
    #[error(
        "queue \"{queue}\" is full (depth {depth} of {max}); raise max-depth or drain it \
         [queue-full]"
    )]
    QueueFull {
        queue: QueueName,
        /// Messages in it.
        depth: u64,
        /// Its `max-depth`.
        max: u64,
    },
    /// The key was used for another message.
    #[error(
        "idempotency key \"{key}\" was used in queue \"{queue}\" for another message; \
         use a new key [duplicate-key]"
    )]
    KeyReused {
        /// In which queue.
        queue: QueueName,
        key: String,
    },
    /// A state key, or for a handler an idempotency key, was changed by an earlier commit.
    #[error("state \"{0}\" was changed by another unit of work; run again [state-conflict]")]
    Conflict(String),
    /// A message to settle is no longer held by the owner.
    #[error("the unit of work no longer holds its messages [state-conflict]")]
    Fenced,
    /// The queue cannot be deleted.
    #[error("queue \"{0}\" is not empty; clear it first [queue-not-empty]")]
    QueueNotEmpty(QueueName),
    /// An earlier unit of its chain was refused.
    #[error(
        "an earlier unit of work of the same task was refused, and this one is undone with it; \
         run again [state-conflict]"
    )]
    Undone,
    /// Too much waits for the disk already. Nothing of it was kept.
    #[error(
        "{units} units of work with {bytes} bytes wait to be written, and no put is taken on top \
         of {units_max} units or {bytes_max} bytes; put it again later [store-busy]"
    )]
    Busy {
        /// Units that wait.
        units: usize,
        /// The most that may.
        units_max: usize,
        bytes: u64,
        /// The most that may wait.
        bytes_max: u64,
    },
    /// The database of a shared store could not take the unit. Nothing was sent.
    #[error(
        "the unit of work has {bytes} bytes, and this shared store takes {max}; split it, or raise \
         store-lease, which allows 64 MiB a second up to 960 MiB [too-large]"
    )]
    TooLarge { bytes: u64, max: u64 },
    /// The disk is full. Nothing was written.
    #[error("the store is full; free disk space, if shared also the database's [store-full]")]
    Full,
    /// The store does not write any more. Nothing was written.
    #[error("the store has stopped writing: {0} [store-stopped]")]
    Stopped(String),
    /// This host does not own the shared store any more. Nothing was written.
    #[error("the store is moving to another host; send the request again [store-moved]")]
    Moved,
    /// A sync failed, or the line to the database: the unit may or may not be there.
    #[error(
        "it is unknown whether the unit is durable: {0}; look before repeating it \
         [commit-unknown]"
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
            RefusedUnit::QueueFull { queue, depth, max } => Self::QueueFull { queue, depth, max },
            RefusedUnit::Full => Self::Full,
            RefusedUnit::Undone => Self::Undone,
        }
    }
}
