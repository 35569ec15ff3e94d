//! Detects the messages that a channel delivers too late to check their idempotency keys, for the
//! alarm `keys-unchecked`.
//!
//! Such a message may repeat a put that took another route, and whose key has since expired.

use std::collections::BTreeMap;

use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::StateWrite;
use oncue_store::{Store, StoreError};
use parking_lot::Mutex;

use super::write_row;
use crate::queues::failing::recent_queues::RecentQueues;

const NAMESPACE: &str = "oncue/manager";
const KEY: &str = "late-arrivals";

/// The number of queues whose former windows are kept. The oldest change is forgotten first.
const MAX_QUEUES: usize = 1_000;

/// For each queue whose window was raised, the shortest former window and the time by which all
/// keys with a former window had expired.
pub(crate) type FormerWindows = BTreeMap<QueueName, (Millis, Timestamp)>;

#[derive(Default)]
pub(crate) struct LateArrivals {
    queues: RecentQueues,
    pub(crate) former_windows: Mutex<FormerWindows>,
}

impl LateArrivals {
    /// Restores the alarms at startup.
    pub(crate) fn recover(&self, store: &dyn Store) -> Result<(), StoreError> {
        let stored = store.state(NAMESPACE, KEY)?;
        let queues = stored.and_then(|(bytes, _)| serde_json::from_slice(&bytes).ok());
        self.queues.restore(queues.unwrap_or_default());
        Ok(())
    }

    /// Records a change of a queue's window, which does not extend the keys that it already has.
    pub(crate) fn change_window(
        &self,
        queue: &QueueName,
        old: Millis,
        new: Millis,
        now: Timestamp,
    ) {
        if old == 0 || old >= new {
            return;
        }
        let mut former = self.former_windows.lock();
        let (window, until) = former.entry(queue.clone()).or_insert((old, now));
        (*window, *until) = (old.min(*window), now.after(old).max(*until));
        if former.len() > MAX_QUEUES
            && let Some((oldest, _)) = former.iter().min_by_key(|(_, (_, until))| *until)
        {
            let oldest = oldest.clone();
            former.remove(&oldest);
        }
    }

    /// Returns whether a put has waited for more than half of the window that may have applied to
    /// an earlier put. The other half is left for the producer's retry.
    pub(crate) fn is_late(
        &self,
        queue: &QueueName,
        window: Millis,
        put_time: Timestamp,
        now: Timestamp,
    ) -> bool {
        let window = match self.former_windows.lock().get(queue) {
            Some((former, until)) if put_time < *until => window.min(*former),
            _ => window,
        };
        now.since(put_time) > window / 2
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
