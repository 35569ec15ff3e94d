//! The queues that have recently refused a put because their share of a resource is used up.

use std::collections::BTreeMap;

use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

/// How long the alarm stays raised after the last refusal, in milliseconds.
const ALARM_TIME: Millis = 60_000;

/// The resource and the time of each queue's last refusal.
#[derive(Debug, Default)]
pub(crate) struct ShareRefusals(Mutex<BTreeMap<QueueName, (&'static str, Timestamp)>>);

impl ShareRefusals {
    pub(crate) fn note(&self, queue: &QueueName, resource: &'static str, now: Timestamp) {
        self.0.lock().insert(queue.clone(), (resource, now));
    }

    /// Returns each queue with the description of its alarm. A queue whose alarm must be cleared is
    /// returned once with `None`.
    pub(crate) fn alarms(&self, now: Timestamp) -> Vec<(QueueName, Option<String>)> {
        let mut alarms = Vec::new();
        self.0.lock().retain(|queue, (resource, time)| {
            let is_recent = now.since(*time) < ALARM_TIME;
            let detail = is_recent.then(|| {
                format!(
                    "queue \"{queue}\" has used up its share of the {resource}, and refuses puts; \
                     drain the queue to free its share"
                )
            });
            alarms.push((queue.clone(), detail));
            is_recent
        });
        alarms
    }
}
