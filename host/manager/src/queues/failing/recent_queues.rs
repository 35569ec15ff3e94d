//! Remembers the queues on which an event has occurred, for an alarm that lasts an hour.

use std::collections::BTreeMap;

use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

use super::MAX_QUEUES;

/// How long an alarm stays raised after a queue's last event, in milliseconds.
pub(super) const ALARM_TIME: Millis = 3_600_000;

/// The time of the last event, by queue.
#[derive(Debug, Default)]
pub(crate) struct RecentQueues(Mutex<BTreeMap<QueueName, Timestamp>>);

impl RecentQueues {
    pub(crate) fn note(&self, queue: &QueueName, now: Timestamp) {
        let mut queues = self.0.lock();
        if queues.len() < MAX_QUEUES || queues.contains_key(queue) {
            queues.insert(queue.clone(), now);
        }
    }

    pub(crate) fn snapshot(&self) -> BTreeMap<QueueName, Timestamp> {
        self.0.lock().clone()
    }

    pub(crate) fn restore(&self, saved: BTreeMap<QueueName, Timestamp>) {
        *self.0.lock() = saved;
    }

    /// Returns the alarm's text for each tracked queue. `None` means that the alarm has timed out,
    /// and the queue is then no longer tracked.
    pub(crate) fn alarms(
        &self,
        now: Timestamp,
        text: fn(&QueueName) -> String,
    ) -> Vec<(QueueName, Option<String>)> {
        let mut alarms = Vec::new();
        self.0.lock().retain(|queue, time| {
            let is_recent = now.since(*time) < ALARM_TIME;
            alarms.push((queue.clone(), is_recent.then(|| text(queue))));
            is_recent
        });
        alarms
    }
}
