//! Failed attempts and dead letters by queue. A queue on which nothing failed has no entry.

mod doubtful_requests;
mod last_errors;
pub(super) mod recent_queues;
mod repeated_deferrals;

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::backout::Trouble;
use oncue_core::cause;
use oncue_core::failing::{Evidence, LastHour, WINDOW};
use oncue_core::message::{DeadLetterReason, MessageId};
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::queue::Counts;
use oncue_core::time::Timestamp;
use parking_lot::Mutex;

use super::{ManagerState, QueueState};
use crate::contract::failures::{FailuresView, LastFailure};
use crate::contract::task::TaskId;

/// The maximum number of queues whose failed attempts are tracked. The queue whose last failure is
/// oldest is evicted.
const MAX_QUEUES: usize = 1_000;

#[derive(Clone, Debug)]
struct Attempts {
    total: u64,
    last_hour: LastHour,
    last: LastFailure,
    /// The value of the queue's removal counter at the last failure. If the counter is now higher,
    /// messages have left the queue since.
    removals: u64,
}

/// The cache metadata for one queue's dead-letter count, used to decide when to count again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeadLetterCount {
    /// The values that invalidate the cached count when they change: `(queue depth, removal
    /// counter, wall clock offset)`.
    ///
    /// The offset matters because the cached results contain wall-clock times.
    pub(crate) of: (u64, u64, i64),
    /// The earliest time at which the dead letters may be counted again.
    pub(crate) next_count_at: Timestamp,
    pub(crate) is_partial: bool,
}

#[derive(Debug, Default)]
pub(crate) struct FailingQueues {
    attempts: Mutex<BTreeMap<QueueName, Attempts>>,
    /// Dead-letter summaries, keyed by source queue and then by the queue that holds the dead
    /// letters.
    dead_letters: Mutex<BTreeMap<QueueName, BTreeMap<QueueName, FailuresView>>>,
    pub(crate) new_dead_letters: super::dead_letters::NewDeadLetters,
    pub(crate) redriven: super::redriven::Redriven,
    pub(crate) doubtful_requests: doubtful_requests::DoubtfulRequests,
    pub(crate) last_errors: last_errors::LastErrors,
    pub(crate) repeated_deferrals: repeated_deferrals::RepeatedDeferrals,
    /// The state that decides when each queue's dead letters must be counted again.
    pub(crate) dead_letter_counts: Mutex<BTreeMap<QueueName, DeadLetterCount>>,
    /// Held while dead letters are counted. Concurrent callers wait and then reuse the cached
    /// result instead of counting again.
    pub(crate) counting: Mutex<()>,
}

impl FailingQueues {
    /// Removes the entries of a deleted queue. Dead letters that came from the queue stay listed.
    pub(super) fn forget(&self, queue: &QueueName) {
        self.attempts.lock().remove(queue);
        if self.dead_letter_counts.lock().remove(queue).is_some() {
            self.set_dead_letters(queue, Vec::new());
        }
    }

    /// Ensures that the queue `holder` is still included when dead letters are counted.
    ///
    /// Use this for a former backout queue, which may still contain some.
    pub(crate) fn keep_holder(&self, holder: &QueueName) {
        let uncounted = DeadLetterCount {
            of: (0, 0, 0),
            next_count_at: Timestamp(0),
            is_partial: false,
        };
        let mut counts = self.dead_letter_counts.lock();
        counts.entry(holder.clone()).or_insert(uncounted);
    }

    /// Replaces the cached dead-letter summaries for `holder`, the queue that stores the dead
    /// letters.
    ///
    /// Summaries in `groups` are merged if their messages came from the same queue.
    pub(crate) fn set_dead_letters(&self, holder: &QueueName, groups: Vec<FailuresView>) {
        let mut origins = self.dead_letters.lock();
        origins.retain(|_, holders| {
            holders.remove(holder);
            !holders.is_empty()
        });
        for group in groups {
            let holders = origins.entry(group.last.queue.clone()).or_default();
            let earlier = holders.remove(holder).into_iter();
            let sum = earlier.fold(group, FailuresView::and);
            holders.insert(holder.clone(), sum);
        }
    }

    /// Returns the number of dead letters on backout queues, as of their last count.
    pub(crate) fn backout_dead_letters(&self) -> u64 {
        let origins = self.dead_letters.lock();
        let counts = origins.values().flatten();
        counts
            .filter(|(holder, _)| !holder.is_dead_letter())
            .map(|(_, view)| view.dead_letters)
            .sum()
    }

    /// Returns every queue that has recorded failed attempts or dead letters.
    pub(crate) fn queues(&self) -> BTreeSet<QueueName> {
        let mut queues: BTreeSet<_> = self.attempts.lock().keys().cloned().collect();
        queues.extend(self.dead_letters.lock().keys().cloned());
        queues
    }

    /// Returns the number of failed attempts on a queue since the host started.
    pub(crate) fn total(&self, queue: &QueueName) -> u64 {
        self.attempts.lock().get(queue).map_or(0, |it| it.total)
    }
}

impl ManagerState {
    /// Records a failed attempt for each message in `ids`. Does nothing if `trouble` is a deferral,
    /// an interruption or a release, because those are not failures.
    pub(crate) fn attempt_failed(
        &self,
        queue: &QueueState,
        trouble: &Trouble,
        ids: impl ExactSizeIterator<Item = MessageId>,
        task: Option<TaskId>,
    ) {
        let (consumer, _) = DeadLetterReason::Consumer.words();
        let (reason, detail) = match trouble {
            Trouble::Failed {
                outcome, detail, ..
            } => (outcome.as_str(), detail.as_str()),
            Trouble::Rejected(why) => (Outcome::Rejected.as_str(), why.as_str()),
            Trouble::Nack(why) => (consumer, why.as_str()),
            Trouble::LeaseExpired => (
                consumer,
                "the lease or the message expired before the consumer acknowledged the message",
            ),
            Trouble::Deferred(_) | Trouble::Interrupted { .. } | Trouble::Released => return,
        };
        queue.note_failure();
        let last = LastFailure {
            queue: queue.name.clone(),
            reason,
            time: self.now(),
            task,
            words: cause::summary(detail),
            cause: None,
        };
        let messages = ids.len() as u64;
        for id in ids {
            self.failing.last_errors.set(id, last.clone());
        }
        let mut all = self.failing.attempts.lock();
        let known = all.remove(&queue.name).map(|it| (it.total, it.last_hour));
        let (total, mut last_hour) = known.unwrap_or_default();
        last_hour.add(messages, last.time);
        if all.len() >= MAX_QUEUES
            && let Some(oldest) = all.values().min_by_key(|it| it.last.time)
        {
            let oldest = oldest.last.queue.clone();
            all.remove(&oldest);
        }
        let attempts = Attempts {
            total: total + messages,
            last_hour,
            last,
            removals: queue.removals(),
        };
        all.insert(queue.name.clone(), attempts);
    }

    /// Returns a summary of a queue's failures. The dead-letter figures are cached and may be
    /// stale.
    pub(crate) fn failures_of(&self, queue: &QueueName, counts: &Counts) -> Option<FailuresView> {
        let holders = self.failing.dead_letters.lock().get(queue).cloned();
        let dead = holders.and_then(|holders| holders.into_values().reduce(FailuresView::and));
        let Some(attempts) = self.failing.attempts.lock().get(queue).cloned() else {
            return dead;
        };
        let last_hour = attempts.last_hour.count(self.now());
        if last_hour == 0 && counts.retrying == 0 {
            return dead;
        }
        let state = self.queue_state(queue)?;
        let holder = state.attributes.load().backout_queue.clone();
        let holder = holder.unwrap_or_else(QueueName::dead_letter);
        let census = self.failing.dead_letter_counts.lock().get(&holder).copied();
        let more_dead_letters = census.is_some_and(|census| census.is_partial);
        let removals_since = state.removals().saturating_sub(attempts.removals);
        let mut last = LastFailure {
            time: self.to_wall(attempts.last.time),
            ..attempts.last
        };
        let mut has_dead_letters = dead.is_some() || more_dead_letters;
        // Once the message of the last failure has left the queue, its cause may be fixed. What is
        // still wrong shows in the dead letters.
        if counts.retrying == 0
            && removals_since > 0
            && census.is_some_and(|census| self.is_current(&census, &holder))
            && let Some(newest) = dead.as_ref().map(|dead| &dead.last)
            && (newest.reason, &newest.words) != (last.reason, &last.words)
        {
            has_dead_letters = self.wall().since(newest.time) < WINDOW;
            last = newest.clone();
        }
        let evidence = Evidence {
            attempts: last_hour,
            is_retrying: counts.retrying > 0,
            has_work_left: counts.depth() > 0 || has_dead_letters,
            removals_since,
        };
        let recent = FailuresView {
            failing: evidence.is_failing(),
            last_hour,
            dead_letters: 0,
            more_dead_letters,
            holder: Some(holder),
            last,
        };
        Some(dead.into_iter().fold(recent, FailuresView::and))
    }

    /// Returns whether `census`, the last count of the dead letters on the queue `holder`, is
    /// complete and still up to date.
    fn is_current(&self, census: &DeadLetterCount, holder: &QueueName) -> bool {
        let (depth, removals, _) = census.of;
        let state = self.queue_state(holder).filter(|_| !census.is_partial);
        state.is_some_and(|state| (state.depth(), state.removals()) == (depth, removals))
    }
}
