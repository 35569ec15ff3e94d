//! Tracks the queues whose retried handlers have made a request that the host could neither match
//! with certainty nor refuse, for the alarm `request-in-doubt`.

use std::sync::atomic::{AtomicBool, Ordering};

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_store::StoreError;
use oncue_store::doubt_rows::REQUEST_MARKS;

use super::recent_queues::{ALARM_TIME, RecentQueues};
use crate::queues::{ManagerState, lost_marks};

#[derive(Debug, Default)]
pub(crate) struct DoubtfulRequests {
    /// The time of the last doubtful request, by the queue that its handler serves.
    pub(crate) queues: RecentQueues,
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
        let (saved, now) = (doubtful.queues.snapshot(), self.now());
        for (queue, time) in lost_marks::reports(&*self.store)? {
            if now.since(time) < ALARM_TIME && !saved.contains_key(&queue) {
                doubtful.queues.note(&queue, time);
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
            doubtful.queues.note(queue, self.now());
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

    /// Returns the alarm's text for each tracked queue, or `None` if its alarm has timed out.
    pub(crate) fn alarms(&self, now: Timestamp) -> Vec<(QueueName, Option<String>)> {
        self.queues.alarms(now, |queue| {
            format!(
                "the handler of queue \"{queue}\" was retried or deferred, or ran after a \
                 restore or a repair. It may have sent a request twice, received \
                 an outdated reply or the reply to a request with other content, or left a \
                 request that had taken effect without a commit"
            )
        })
    }
}
