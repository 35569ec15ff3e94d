//! Reports the messages that a channel delivers too late to check their idempotency keys, for the
//! alarm `keys-unchecked`.
//!
//! Such a message may repeat a put that took another route, and whose key has since expired.

use std::collections::BTreeMap;

use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::StateWrite;
use oncue_store::{Store, StoreError};

use super::write_row;
use crate::queues::failing::recent_queues::RecentQueues;

const NAMESPACE: &str = "oncue/manager";
const KEY: &str = "late-arrivals";

#[derive(Default)]
pub(crate) struct LateArrivals {
    queues: RecentQueues,
}

impl LateArrivals {
    /// Restores the alarms at startup.
    pub(crate) fn recover(&self, store: &dyn Store) -> Result<(), StoreError> {
        let stored = store.state(NAMESPACE, KEY)?;
        let queues = stored.and_then(|(bytes, _)| serde_json::from_slice(&bytes).ok());
        self.queues.restore(queues.unwrap_or_default());
        Ok(())
    }

    /// Logs the `late` messages and raises their alarms. Returns the write that must be committed
    /// with the messages, so that a crash cannot lose the alarms.
    pub(crate) fn report(
        &self,
        from: &ManagerName,
        late: &BTreeMap<QueueName, Vec<MessageId>>,
        now: Timestamp,
    ) -> Option<StateWrite> {
        for (queue, ids) in late {
            tracing::warn!(%queue, sender = %from, ?ids,
                "accepting messages that arrived too late to check their idempotency keys");
            self.queues.note(queue, now);
        }
        (!late.is_empty()).then(|| write_row(NAMESPACE, KEY, &self.queues.snapshot()))
    }

    /// Returns the alarm's text for each tracked queue, or `None` if its alarm has timed out.
    pub(crate) fn alarms(&self, now: Timestamp) -> Vec<(QueueName, Option<String>)> {
        self.queues.alarms(now, |queue| {
            format!(
                "queue \"{queue}\" may have received duplicates. Messages waited for a channel \
                 for more than half of the queue's current or former idempotency-window, so the \
                 keys of earlier puts may have expired"
            )
        })
    }
}
