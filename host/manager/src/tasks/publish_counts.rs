//! Keeps the statistics and losses of a handler's publishes until their unit of work commits, so
//! that an attempt which is rolled back neither counts nor raises an alarm. Also remembers the
//! queues whose bindings or declarations the unit's puts depend on.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;

use crate::queues::declared::Loss;
use crate::queues::{ManagerState, QueueState};

/// One result of a publish.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PublishEvent {
    /// An exchange accepted a message.
    Accepted {
        exchange: ExchangeName,
        is_routed: bool,
    },
    /// A published message was routed to this queue but then dropped. `Loss` gives the reason.
    DroppedCopy(QueueName, Loss),
    /// A message was dropped because it matched no binding of `exchange`, and the alternate
    /// exchange is missing or leads to no queue.
    UnusableAlternate {
        exchange: ExchangeName,
        alternate: ExchangeName,
    },
}

/// Counts the results of the publishes in one unit of work, such as accepted and dropped messages.
///
/// It keeps counts instead of a list, because a handler can publish any number of unroutable
/// messages.
#[derive(Clone, Debug, Default)]
pub(super) struct PublishCounts {
    events: BTreeMap<PublishEvent, u64>,
    /// The destination queues that must still exist at commit time. Only client-declared queues and
    /// queues reached through an exchange are tracked.
    ///
    /// The weak reference detects a queue that was deleted and recreated after the first put.
    destinations: BTreeMap<QueueName, Weak<QueueState>>,
}

impl PublishCounts {
    pub(super) fn note(&mut self, event: PublishEvent) {
        *self.events.entry(event).or_default() += 1;
    }

    pub(super) fn note_destination(&mut self, queue: &Arc<QueueState>) {
        let entry = self.destinations.entry(queue.name.clone());
        entry.or_insert_with(|| Arc::downgrade(queue));
    }

    /// Returns whether the tracked destination `queue` is being deleted or has been, even if it has
    /// since been recreated. Returns `false` for a queue that is not tracked.
    pub(super) fn was_deleted(&self, queue: &QueueName) -> bool {
        let noted = self.destinations.get(queue);
        noted.is_some_and(|it| {
            it.upgrade()
                .is_none_or(|it| it.is_gone() || it.is_deleting())
        })
    }

    /// Adds the counts to the manager's statistics, and raises alarms for messages that were
    /// dropped during routing.
    ///
    /// Call this once the unit of work is committed. Also call it if the task abandons a unit that
    /// may still commit, so that dropped messages never go unreported.
    pub(super) fn apply(&self, shared: &ManagerState) {
        for (event, count) in &self.events {
            for _ in 0..*count {
                match event {
                    PublishEvent::Accepted {
                        exchange,
                        is_routed,
                    } => shared.count_publish(exchange, *is_routed),
                    PublishEvent::DroppedCopy(queue, loss) => {
                        shared.count_dropped_copy(queue, *loss);
                    }
                    PublishEvent::UnusableAlternate {
                        exchange,
                        alternate,
                    } => shared.note_alternate_loss(exchange, alternate),
                }
            }
        }
    }
}
