//! Tracks the queues whose retried handlers have made a request that the host could neither match
//! with certainty nor refuse, for the alarm `request-in-doubt`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_store::StoreError;
use oncue_store::doubt_rows::REQUEST_MARKS;
use parking_lot::Mutex;

use super::MAX_QUEUES;
use crate::queues::{ManagerState, lost_marks};

/// How long the alarm stays raised after a queue's last doubtful request, in milliseconds.
const ALARM_TIME: Millis = 3_600_000;

#[derive(Debug, Default)]
pub(crate) struct DoubtfulRequests {
    /// The time of the last doubtful request, by the queue that its handler serves.
    queues: Mutex<BTreeMap<QueueName, Timestamp>>,
    is_used: AtomicBool,
}

impl ManagerState {
    /// Reads what the store knows about handlers' requests. Call this once, at startup.
    pub(crate) fn recover_doubtful_requests(&self) -> Result<(), StoreError> {
        let doubtful = &self.failing.doubtful_requests;
        if !self.store.state_keys(REQUEST_MARKS, None, 1)?.is_empty() {
            doubtful.note_use();
        }
        // A report after a loss is made only once, and a crash can precede the next checkpoint.
        let (saved, now) = (doubtful.snapshot(), self.now());
        for (queue, time) in lost_marks::reports(&*self.store)? {
            if now.since(time) < ALARM_TIME && !saved.contains_key(&queue) {
                doubtful.note(&queue, time);
            }
        }
        Ok(())
    }

    /// Raises `request-in-doubt` if a handler has sent a request for the message `id`, which is
    /// leaving `queue` unhandled. No commit will reflect that request, and a copy of the message
    /// has a new id under which the request could be sent again.
    pub(crate) fn report_abandoned_request(&self, queue: &QueueName, id: MessageId) {
        let doubtful = &self.failing.doubtful_requests;
        let has_no_mark = || matches!(self.store.state(REQUEST_MARKS, &id.to_string()), Ok(None));
        if doubtful.is_used() && !has_no_mark() {
            tracing::warn!(%queue, "message {id} expired, was discarded or was forwarded to a new \
                home after its handler had sent a request. A copy can send that request again");
            doubtful.note(queue, self.now());
        }
    }
}

impl DoubtfulRequests {
    /// Records that the store may hold the record of a handler's request.
    pub(crate) fn note_use(&self) {
        self.is_used.store(true, Ordering::Release);
    }

    /// Returns whether commits must look for the requests of earlier attempts.
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    pub(crate) fn note(&self, queue: &QueueName, now: Timestamp) {
        let mut queues = self.queues.lock();
        if queues.len() < MAX_QUEUES || queues.contains_key(queue) {
            queues.insert(queue.clone(), now);
        }
    }

    pub(crate) fn snapshot(&self) -> BTreeMap<QueueName, Timestamp> {
        self.queues.lock().clone()
    }

    pub(crate) fn restore(&self, saved: BTreeMap<QueueName, Timestamp>) {
        *self.queues.lock() = saved;
    }

    /// Returns the alarm's text for each tracked queue. `None` means that the alarm has timed out,
    /// and the queue is then no longer tracked.
    pub(crate) fn alarms(&self, now: Timestamp) -> Vec<(QueueName, Option<String>)> {
        let mut alarms = Vec::new();
        self.queues.lock().retain(|queue, time| {
            let is_recent = now.since(*time) < ALARM_TIME;
            let detail = is_recent.then(|| {
                format!(
                    "the handler of queue \"{queue}\" was retried or deferred, or ran after a \
                     restore or a repair. It may have sent a request twice, received \
                     an outdated reply or the reply to a request with other content, or left a \
                     request that had taken effect without a commit"
                )
            });
            alarms.push((queue.clone(), detail));
            is_recent
        });
        alarms
    }
}
