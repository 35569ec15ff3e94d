//! Counts dead letters by their source queue. The store has no index by source queue, so counting
//! reads the messages. It runs on demand, outside the scheduler, and only if a queue has changed
//! since its last count.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::cause;
use oncue_core::definition::QueueAttributes;
use oncue_core::names::QueueName;

use super::dead_letters::MAX_DEAD_LETTERS;
use super::handle::DeadLetters;
use crate::contract::error::ApiError;
use crate::contract::failures::{FailuresView, LastFailure};
use crate::queues::failing::DeadLetterCount;

/// The largest queue depth for which the dead letters are recounted after every change.
///
/// For a deeper queue, the count is cached for 1 second per 1,000 messages, because counting is
/// expensive.
const ALWAYS_COUNTED: u64 = 500;

impl DeadLetters<'_> {
    /// Returns the dead-letter and backout queues whose cached dead letter counts are out of date.
    ///
    /// If `queue` is given, backout queues that have never been counted are left out, except the
    /// one that `queue` uses.
    #[must_use]
    pub fn uncounted_holders(self, queue: Option<&QueueName>) -> BTreeSet<QueueName> {
        let mut holders = BTreeSet::from([QueueName::dead_letter()]);
        holders.extend(
            self.shared
                .failing
                .dead_letter_counts
                .lock()
                .keys()
                .cloned(),
        );
        match queue {
            Some(queue) => holders.extend(self.shared.backout_queue(queue)),
            None => self.shared.each_queue_state(|state| {
                holders.extend(state.attributes.load().backout_queue.clone());
            }),
        }
        holders.retain(|holder| self.due_for_count(holder).is_some());
        holders
    }

    /// Returns a queue's backout queue, if it has one.
    #[must_use]
    pub fn backout_queue(self, queue: &QueueName) -> Option<QueueName> {
        self.shared.backout_queue(queue)
    }

    /// Returns a queue's backout queue. If the queue is missing, returns the backout queue that it
    /// would get from a plugin's manifest when it is defined.
    #[must_use]
    pub fn expected_backout_queue(self, queue: &QueueName) -> Option<QueueName> {
        match self.attributes(queue) {
            Some(attributes) => attributes.backout_queue.clone(),
            None => self.shared.manifest_backouts.get(queue),
        }
    }

    /// Returns whether a queue has a process, or is missing and would get one from a manifest.
    #[must_use]
    pub fn expects_handler(self, queue: &QueueName) -> bool {
        match self.attributes(queue) {
            Some(attributes) => attributes.process.is_some(),
            None => self.shared.manifest_backouts.lists(queue),
        }
    }

    /// Returns the queues whose backout queue is `backout`.
    #[must_use]
    pub fn sources_of(self, backout: &QueueName) -> Vec<QueueName> {
        let mut sources = Vec::new();
        self.shared.each_queue_state(|state| {
            if state.attributes.load().backout_queue.as_ref() == Some(backout) {
                sources.push(state.name.clone());
            }
        });
        sources
    }

    /// Returns a queue's current attributes, which decide where failed messages go.
    #[must_use]
    pub fn attributes(self, queue: &QueueName) -> Option<Arc<QueueAttributes>> {
        Some(self.shared.queue_state(queue)?.attributes.load_full())
    }

    /// Returns whether any queue names `queue` as its backout queue, or `queue` is a former backout
    /// queue that is not empty.
    #[must_use]
    pub fn is_backout_queue(self, queue: &QueueName) -> bool {
        let counts = &self.shared.failing.dead_letter_counts;
        if !queue.is_dead_letter()
            && self.shared.depth(queue) > 0
            && counts.lock().contains_key(queue)
        {
            return true;
        }
        let mut is_named = false;
        self.shared.each_queue_state(|state| {
            is_named |= state.attributes.load().backout_queue.as_ref() == Some(queue);
        });
        is_named
    }

    /// Returns the backout queues that are not empty.
    #[must_use]
    pub fn backout_queues(self) -> BTreeSet<QueueName> {
        let dead_letter_counts = &self.shared.failing.dead_letter_counts;
        let mut queues: BTreeSet<_> = dead_letter_counts.lock().keys().cloned().collect();
        self.shared.each_queue_state(|state| {
            queues.extend(state.attributes.load().backout_queue.clone());
        });
        queues.retain(|queue| !queue.is_dead_letter() && self.shared.depth(queue) > 0);
        queues
    }

    /// Returns `Some` if the dead letters on the queue `holder` need to be recounted. The value is
    /// the key under which to cache the new count.
    fn due_for_count(self, holder: &QueueName) -> Option<(u64, u64, i64)> {
        // The key is `(depth, messages removed, clock skew)`. It includes the skew between the wall
        // clock and monotonic time, because the cached result contains wall-clock times.
        let state = self.shared.queue_state(holder)?;
        let depth = state.depth();
        let of = (depth, state.removals(), self.shared.time.skew().0);
        let last = self
            .shared
            .failing
            .dead_letter_counts
            .lock()
            .get(holder)
            .copied();
        let is_due = last.map_or(depth > 0, |last| {
            last.of != of && (depth <= ALWAYS_COUNTED || last.next_count_at <= self.shared.now())
        });
        is_due.then_some(of)
    }

    /// Recounts the dead letters on the given queues, and caches the results. Blocks on disk reads.
    ///
    /// Stops early once it has read 2 × [`MAX_DEAD_LETTERS`] messages. The next call counts the
    /// remaining queues.
    ///
    /// # Errors
    /// The store could not be read.
    pub fn count(self, holders: BTreeSet<QueueName>) -> Result<(), ApiError> {
        let failing = &self.shared.failing;
        let _alone = failing.counting.lock();
        let mut holders = Vec::from_iter(holders);
        holders.sort_by_cached_key(|holder| {
            failing
                .dead_letter_counts
                .lock()
                .get(holder)
                .map(|it| it.next_count_at)
        });
        let mut read = 0;
        for holder in holders {
            let Some(of) = self.due_for_count(&holder) else {
                continue;
            };
            let view = self.summary(&holder, false)?;
            let groups = view.groups.into_iter().map(|group| FailuresView {
                failing: false,
                last_hour: 0,
                dead_letters: group.count,
                more_dead_letters: view.more,
                holder: Some(holder.clone()),
                last: LastFailure {
                    queue: group.queue,
                    reason: group.outcome.unwrap_or(group.reason),
                    time: group.last,
                    task: None,
                    words: cause::summary(&group.detail),
                    cause: None,
                },
            });
            failing.set_dead_letters(&holder, groups.collect());
            let census = DeadLetterCount {
                of,
                next_count_at: self.shared.now().after(view.scanned),
                is_partial: view.more,
            };
            failing.dead_letter_counts.lock().insert(holder, census);
            read += view.scanned;
            if read >= 2 * MAX_DEAD_LETTERS as u64 {
                break;
            }
        }
        Ok(())
    }
}
