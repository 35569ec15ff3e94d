//! What the loop remembers about each queue between evaluations, including its timer.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use oncue_core::fairness::Fairness;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::trigger::Trace;

use crate::queues::Moment;
use crate::queues::event::Timer;

/// What the loop remembers about one queue, mostly for `explain` and traces.
#[derive(Debug, Default, Clone)]
pub(crate) struct Note {
    /// Steps of the last trigger that got past step 14.
    pub(crate) trace: Trace,
    /// When the change came for which the rule is asked next.
    pub(crate) changed: Option<Moment>,
    /// Reasons that have held it since it fired last, with their times; kept only for traces.
    pub(crate) held: Vec<(&'static str, u64)>,
    /// When it is looked at again by itself.
    pub(crate) next_check: Option<Timestamp>,
    /// Where the last sweep stopped looking for parked messages.
    pub(crate) parked_from: Option<String>,
}

/// The notes of all queues. A queue that has never been active has none.
#[derive(Default)]
pub(crate) struct Notes {
    pub(super) by_queue: HashMap<QueueName, Note>,
    timers: BinaryHeap<Reverse<Timer>>,
}

impl Notes {
    /// Returns a queue's note, creating it if necessary.
    pub(super) fn note(&mut self, queue: &QueueName) -> &mut Note {
        self.by_queue.entry(queue.clone()).or_default()
    }

    /// Returns when the earliest timer expires.
    pub(super) fn next_timer(&self) -> Option<Timestamp> {
        self.timers.peek().map(|Reverse(timer)| timer.at)
    }

    /// Schedules the evaluation of the queues whose timer has expired.
    pub(super) fn fire_timers(&mut self, ready: &mut Fairness, now: Timestamp) {
        while self.next_timer().is_some_and(|at| at <= now) {
            if let Some(Reverse(timer)) = self.timers.pop()
                && let Some(note) = self.by_queue.get_mut(&timer.queue)
                && note.next_check == Some(timer.at)
            {
                note.next_check = None;
                ready.push(&timer.queue);
            }
        }
    }

    /// Schedules an evaluation of the queue at `at`, unless an earlier one is scheduled.
    pub(super) fn set_timer(&mut self, queue: &QueueName, at: Timestamp) {
        let note = self.by_queue.entry(queue.clone()).or_default();
        if note.next_check.is_none_or(|earlier| at < earlier) {
            note.next_check = Some(at);
            let queue = queue.clone();
            self.timers.push(Reverse(Timer { at, queue }));
        }
    }
}
