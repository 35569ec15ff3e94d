//! Keeps the statistics and losses of a handler's publishes until their unit of work commits, so
//! that an attempt which is rolled back neither counts nor raises an alarm.

use std::collections::BTreeMap;

use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;

use crate::queues::ManagerState;
use crate::queues::declared::Loss;

/// One result of a publish.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PublishEvent {
    /// An exchange accepted a message.
    Accepted {
        exchange: ExchangeName,
        is_routed: bool,
    },
    /// A queue's copy was left out because of a limit.
    DroppedCopy(QueueName, Loss),
    /// A message was lost, because the exchange's alternate could not keep it.
    UnusableAlternate {
        exchange: ExchangeName,
        alternate: ExchangeName,
    },
}

/// How often each event has occurred in a unit of work. Equal events share an entry, because
/// `max-puts` does not limit the publishes that reach no queue.
#[derive(Clone, Debug, Default)]
pub(super) struct PublishCounts(BTreeMap<PublishEvent, u64>);

impl PublishCounts {
    pub(super) fn note(&mut self, event: PublishEvent) {
        *self.0.entry(event).or_default() += 1;
    }

    /// Updates the statistics and alarms. Call this once the unit of work is committed, or if it
    /// may still be committed without its task, because a loss must not go unreported.
    pub(super) fn apply(&self, shared: &ManagerState) {
        for (event, count) in &self.0 {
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
