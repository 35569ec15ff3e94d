//! Applies the rules of [`oncue_core::alarm::progress`] in each sweep.
//!
//! Only a queue that has work and has had no success since the last sweep has state here.

use std::collections::BTreeMap;

use oncue_core::alarm::Alarm;
use oncue_core::alarm::progress::{Observation, Stall};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};

use super::main_loop::Manager;
use crate::queues::QueueState;

pub(super) type Stalls = BTreeMap<QueueName, Stall>;

/// Alarms that already report why a queue completes nothing.
const EXPLANATIONS: [Alarm; 4] = [
    Alarm::OldestWaiting,
    Alarm::HeldByError,
    Alarm::NoWorker,
    Alarm::MoveStalled,
];

impl Manager {
    /// Raises or clears `queue-failing` and `no-progress` for one queue.
    pub(super) fn check_progress(&mut self, state: &QueueState, now: Timestamp) {
        let queue = &state.name;
        let (has_succeeded, has_failed) = state.take_outcomes();
        let Some(entry) = self.queues.get(queue).filter(|_| !has_succeeded) else {
            return self.end_stall(queue, now);
        };
        let seen = Observation {
            queue,
            facts: entry.facts(&self.host, &self.processes),
            has_failed,
            // People get single replies and dead letters without meaning to consume the rest.
            has_consumers: entry.last_input_closed.is_some()
                && !queue.is_reserved()
                && !self.alarms.dead_letters.is_holder(queue),
            is_explained: EXPLANATIONS.iter().any(|alarm| entry.watch.has(*alarm)),
            was_stalled: state.removals() == 0 && self.alarms.was_raised(queue, Alarm::NoProgress),
        };
        let mut stall = self.alarms.stalls.remove(queue).unwrap_or_default();
        let changes = stall.check(&seen, self.ran);
        if !stall.is_empty() {
            self.alarms.stalls.insert(queue.clone(), stall);
        }
        self.queue_alarms_changed(queue, changes.into_iter().flatten(), now);
    }

    /// Checks the stalled queues that the sweep skips because they are idle or deleted.
    pub(super) fn check_idle_stalls(&mut self, now: Timestamp) {
        let stalled = self.alarms.stalls.keys();
        let skipped = stalled.filter(|queue| self.queues.get(queue).is_none_or(|it| it.is_idle()));
        for queue in skipped.cloned().collect::<Vec<_>>() {
            match self.shared.queue_state(&queue) {
                Some(state) => self.check_progress(&state, now),
                None => self.end_stall(&queue, now),
            }
        }
    }

    /// Records that a message of `queue` expired after failed attempts.
    pub(super) fn failed_message_expired(&mut self, queue: &QueueName) {
        let stall = self.alarms.stalls.entry(queue.clone()).or_default();
        stall.failed_message_expired(self.ran);
    }

    /// Returns for how long a queue has had work without a success.
    pub(super) fn stalled_for(&self, queue: &QueueName) -> Option<Millis> {
        self.alarms.stalls.get(queue)?.duration(self.ran)
    }

    fn end_stall(&mut self, queue: &QueueName, now: Timestamp) {
        if let Some(stall) = self.alarms.stalls.remove(queue) {
            self.queue_alarms_changed(queue, stall.end(), now);
        }
    }
}
