//! Keeps `x-expires` from deleting a queue whose client is waiting for the store.
//!
//! A client's get can wait behind its own acknowledgement or publish. The store commits in order,
//! so an empty commit shows when those earlier writes have finished.

use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::Unit;
use oncue_store::Commit;

use crate::queues::ManagerState;

/// The time that clients get to resume, as a multiple of the time that the empty commit took.
const GRACE_FACTOR: Millis = 10;

/// The longest time that clients get to resume, in milliseconds.
const MAX_GRACE: Millis = 5_000;

#[derive(Default)]
pub(super) struct Barrier {
    /// When the latest empty commit was submitted.
    began: Option<Timestamp>,
    commit: Option<Commit>,
    grace_end: Option<Timestamp>,
}

impl Barrier {
    /// Submits an empty commit, unless one was submitted at or after `deadline`.
    pub(super) fn cover(&mut self, shared: &ManagerState, deadline: Timestamp, now: Timestamp) {
        if self.began.is_none_or(|began| began < deadline) {
            self.began = Some(now);
            self.commit = Some(shared.store.commit(Unit::default()));
        }
    }

    /// Returns whether the commit and the grace period after it have both ended.
    pub(super) fn poll(&mut self, shared: &ManagerState, now: Timestamp) -> bool {
        if let Some(commit) = &mut self.commit {
            if shared.inbox.poll(commit).is_pending() {
                return false;
            }
            self.commit = None;
            let waited = self.began.map_or(0, |began| now.since(began));
            self.grace_end = Some(now.after(waited.saturating_mul(GRACE_FACTOR).min(MAX_GRACE)));
        }
        self.grace_end = self.grace_end.filter(|end| *end > now);
        self.grace_end.is_none()
    }

    /// Returns when to handle a timer that is set for `time`. Returns `None` during the commit,
    /// because its completion wakes the scheduler.
    pub(super) fn postpone(&self, time: Timestamp) -> Option<Timestamp> {
        let time = self.grace_end.map_or(time, |end| end.max(time));
        self.commit.is_none().then_some(time)
    }
}
