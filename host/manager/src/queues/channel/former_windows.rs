//! Remembers each queue's former idempotency windows, including those at a former home.
//! A longer window does not extend the keys that a queue already has.

use std::collections::BTreeMap;

use oncue_core::definition::limits::MAX_WINDOW;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;
use parking_lot::Mutex;

use crate::contract::home::KeyWindows;

const ROW: &str = "former-windows";

/// The number of queues whose former windows are kept. The oldest change is forgotten first.
const MAX_QUEUES: usize = 1_000;

/// For each queue, the shortest former window and the time by which all keys with a former window
/// had expired.
#[derive(Default)]
pub(crate) struct FormerWindows(Mutex<BTreeMap<QueueName, (Millis, Timestamp)>>);

impl FormerWindows {
    pub(crate) fn recover(&self, recovered: &Recovered) {
        let mut records = recovered.records.iter();
        let record = records.find(|(kind, name, _)| *kind == RecordKind::Host && name == ROW);
        let stored = record.and_then(|(_, _, bytes)| serde_json::from_slice(bytes).ok());
        *self.0.lock() = stored.unwrap_or_default();
    }

    /// Returns the record to commit with a change, or `None` if no queue has a former window. Only
    /// the scheduler may commit it, so that an older record never replaces a newer one.
    pub(crate) fn row(&self) -> Option<RecordChange> {
        let former = self.0.lock();
        (!former.is_empty()).then(|| RecordChange {
            kind: RecordKind::Host,
            name: ROW.to_owned(),
            value: Some(
                serde_json::to_vec(&*former)
                    .expect("rows are plain data")
                    .into(),
            ),
        })
    }

    /// Records a change of a queue's window. Returns whether the old window must be remembered.
    pub(crate) fn change(
        &self,
        queue: &QueueName,
        old: Millis,
        new: Millis,
        now: Timestamp,
    ) -> bool {
        // A decrease counts too, because the old keys can outlast a later increase.
        let is_changed = old > 0 && old != new;
        if is_changed {
            self.insert(queue, old, now.after(old));
        }
        is_changed
    }

    fn insert(&self, queue: &QueueName, window: Millis, until: Timestamp) {
        let mut former = self.0.lock();
        let entry = former.entry(queue.clone()).or_insert((window, until));
        *entry = (window.min(entry.0), until.max(entry.1));
        if former.len() > MAX_QUEUES
            && let Some((oldest, _)) = former.iter().min_by_key(|(_, (_, until))| *until)
        {
            let oldest = oldest.clone();
            former.remove(&oldest);
        }
    }

    /// Returns the windows to send to the new home of a queue whose window is `current`.
    pub(crate) fn export(&self, queue: &QueueName, current: Millis, now: Timestamp) -> KeyWindows {
        let former = self.0.lock().get(queue).copied();
        KeyWindows {
            current,
            former,
            now,
        }
    }

    /// Records the windows at the old home of an arriving queue, whose window here is `own`.
    pub(crate) fn import(
        &self,
        queue: &QueueName,
        theirs: KeyWindows,
        own: Millis,
        now: Timestamp,
    ) {
        self.change(queue, theirs.current, own, now);
        if let Some((window, until)) = theirs.former {
            let (left, passed) = (until.since(theirs.now), theirs.now.since(until));
            let until = now.after(left.min(MAX_WINDOW)).0.saturating_sub(passed);
            self.insert(queue, window, Timestamp(until));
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
        let window = match self.0.lock().get(queue) {
            Some((former, until)) if put_time < *until => window.min(*former),
            _ => window,
        };
        now.since(put_time) > window / 2
    }
}
