//! Checks whether backout and dead-letter queues have room, and tracks newly arrived dead letters.

use std::collections::BTreeMap;

use oncue_core::backout::Room;
use oncue_core::declared::Declaration;
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;
use parking_lot::Mutex;

use super::{ManagerState, QueueState};

/// Numbers of new dead letters, by the queue that holds them and the queue that they came from.
type Arrivals = BTreeMap<(QueueName, QueueName), u64>;

/// Counts newly created dead letters. The scheduler collects and resets the counts once a second.
#[derive(Debug, Default)]
pub(crate) struct NewDeadLetters(Mutex<Arrivals>);

impl NewDeadLetters {
    #[cold]
    pub(crate) fn add(&self, holder: &QueueName, origin: &QueueName) {
        let key = (holder.clone(), origin.clone());
        *self.0.lock().entry(key).or_default() += 1;
    }

    pub(crate) fn take(&self) -> Arrivals {
        std::mem::take(&mut *self.0.lock())
    }
}

impl QueueState {
    /// Returns whether this queue can store dead letters without losing them.
    ///
    /// Returns false in these cases:
    ///
    /// - The queue is being deleted.
    /// - A client declared it as temporary.
    /// - A client declared it with a message time to live, or with a length limit that drops
    ///   messages.
    pub(crate) fn keeps_dead_letters(&self) -> bool {
        self.declaration().is_none_or(Declaration::retains_messages) && !self.is_deleting()
    }
}

/// Checks which destinations can accept a failed message: the backout queue named in `attributes`,
/// and the dead-letter queue. The dead-letter queue has no depth limit.
#[must_use]
pub fn room(shared: &ManagerState, attributes: &QueueAttributes) -> Room {
    let takes = |name: &QueueName| {
        shared.queue_state(name).is_some_and(|queue_state| {
            let target = queue_state.attributes.load();
            // A move to a quorum queue can write the message's body, which a full store refuses.
            let is_full = || {
                let stopped = shared.store.status().stopped;
                stopped.is_some_and(oncue_store::StopReason::blocks_only_puts)
            };
            target.put
                && queue_state.depth() < target.max_depth
                && queue_state.keeps_dead_letters()
                && !(queue_state.is_quorum() && is_full())
        })
    };
    Room {
        backout_queue: attributes.backout_queue.as_ref().is_some_and(takes),
        dead_letter_queue: shared.queue_state(&QueueName::dead_letter()).is_some(),
    }
}
