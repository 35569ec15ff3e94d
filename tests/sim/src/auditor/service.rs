//! What is due happens within a bound.

use oncue_core::message::Sequence;
use oncue_core::time::Millis;

use super::{Auditor, Wish};
use crate::oracle::Place;
use crate::plan::{BACKOFF_MAX, LINGER, QUEUES, Queue};

/// How long a duty may wait. Far below the sweep and the loop's longest sleep, a second each,
/// which would hide a dropped wake-up.
const BOUND: Millis = BACKOFF_MAX + LINGER + 30;

/// An expired message is never handed out, so its removal may wait for the loop's next turn.
const REMOVAL_BOUND: Millis = 1_000 + BOUND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Duty {
    StartTask(Queue),
    AnswerGet(Queue),
    /// Its wait or lease is over.
    EndWait(Sequence),
    RemoveExpired(Sequence),
}

impl Auditor {
    pub(super) fn served(&mut self, queue: Queue) {
        self.process.owed_since.remove(&Duty::StartTask(queue));
        self.process.owed_since.remove(&Duty::AnswerGet(queue));
    }

    /// The disk is full, broken or slow: nothing is owed for this time.
    pub(crate) fn excuse_delays(&mut self) {
        self.process.owed_since.clear();
        self.process.alarm_gaps.clear();
    }

    /// The process has stood still, so its loop may learn only now of what happened before.
    pub(crate) fn host_thaws(&mut self) {
        self.excuse_delays();
        let (now, process) = (self.now(), &mut self.process);
        let times = process.last_end.values_mut();
        times
            .chain(process.last_consumer.values_mut())
            .for_each(|time| *time = now);
    }

    fn has_waiting_get(&self, queue: Queue) -> bool {
        let mut wishes = self.process.wishes.values();
        wishes.any(|(wish, _)| matches!(wish, Wish::Get { queue: its, .. } if *its == queue))
    }

    pub(super) fn has_consumer(&self, queue: Queue) -> bool {
        let is_open =
            |place| matches!(place, Place::Leased(its, _) if self.leases[its].is_unselective);
        self.has_waiting_get(queue)
            || self
                .oracle
                .on(queue)
                .any(|entry| is_open(entry.standing.place))
    }

    fn duties(&self) -> Vec<Duty> {
        let (oracle, now) = (&self.oracle, self.now());
        let mut duties = Vec::new();
        let mut has_suspects = false;
        for (sequence, entry) in &oracle.messages {
            let standing = &entry.standing;
            has_suspects |= standing.interruptions > 0;
            match (entry.due(now), standing.place) {
                (None, _) => {}
                // A task may hold it.
                (_, Place::Free) if self.running(standing.queue) > 0 => {}
                (_, Place::Free) => duties.push(Duty::RemoveExpired(*sequence)),
                _ => duties.push(Duty::EndWait(*sequence)),
            }
        }
        for queue in QUEUES.into_iter().filter(|queue| self.running(queue) == 0) {
            // A get behind a suspect is left to the sweep.
            if self.has_waiting_get(queue)
                && !has_suspects
                && !oracle.counted(queue, 0, now).is_empty()
            {
                duties.push(Duty::AnswerGet(queue));
            }
            let Some(rules) = self.rules.get(queue) else {
                continue;
            };
            if !rules.allow_a_start() || !self.has_free_slot() || self.process.is_draining {
                continue;
            }
            let counted = oracle.counted(queue, rules.trigger_priority, now);
            if !counted.is_empty() && rules.want_a_task(&counted, self.has_consumer(queue), now) {
                duties.push(Duty::StartTask(queue));
            }
        }
        duties
    }

    /// The host is at rest: nothing moves unless time passes.
    pub(crate) fn check_service(&mut self) {
        let (duties, now) = (self.duties(), self.now());
        self.process
            .owed_since
            .retain(|duty, _| duties.contains(duty));
        for duty in duties {
            let waited = now - *self.process.owed_since.entry(duty).or_insert(now);
            let (what, whom, bound) = match duty {
                Duty::StartTask(queue) => ("a task for", queue, BOUND),
                Duty::AnswerGet(queue) => ("an answer to the get on", queue, BOUND),
                Duty::EndWait(its) => ("the end of the wait of", self.label(its), BOUND),
                Duty::RemoveExpired(its) => ("the removal of", self.label(its), REMOVAL_BOUND),
            };
            ensure!(
                self,
                waited <= bound,
                Service,
                "{what} {whom} is {waited} ms overdue"
            );
        }
    }
}
