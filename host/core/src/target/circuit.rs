//! The circuit breaker: tells an outage of the target from messages that are at fault.
//!
//! Only other messages can tell the two apart. So the circuit counts messages, not attempts; probes
//! go to the message that was tried least lately; and a last attempt is charged only once another
//! message has succeeded since the attempt before, or the grace is over.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::definition::TargetAttributes;
use crate::message::{Message, Sequence};
use crate::outcome::Outcome;
use crate::time::{Millis, Timestamp};
use crate::trigger::TaskId;
use crate::trigger::gate::doubled;

/// Failed messages that are remembered; the oldest is forgotten and gets its grace again.
const MAX_REMEMBERED: usize = 10_000;

/// Messages at the head of a queue among which a probe is chosen.
const MAX_CANDIDATES: usize = 1_000;

/// An attempt that did not succeed.
#[derive(Clone, Copy, Debug)]
pub struct FailedCall {
    pub task: TaskId,
    /// Its message; of a unit that fails as a whole, the first.
    pub message: Sequence,
    pub outcome: Outcome,
    /// If charged, it takes the message to its backout threshold.
    pub is_last: bool,
}

/// An open circuit.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    pub since: Timestamp,
    /// No probe starts before.
    pub next_probe: Timestamp,
    pub failed_probes: u32,
    /// The task that probes now.
    pub probe: Option<TaskId>,
    /// The latest failure.
    pub last: FailedCall,
}

#[derive(Clone, Copy, Debug)]
struct Failing {
    /// Since when it fails with no success of another message.
    since: Timestamp,
    /// The number of its latest call.
    call: u64,
}

/// What is known of a target's health.
#[derive(Debug, Default)]
pub struct Circuit {
    outage: Option<Outage>,
    /// The latest messages, each once, and whether it failed.
    latest: VecDeque<(Sequence, bool)>,
    failing: BTreeMap<Sequence, Failing>,
    calls: u64,
    /// The number of the latest call that succeeded.
    last_success: u64,
    opened: u64,
}

impl Circuit {
    /// Present while it is open.
    #[must_use]
    pub fn outage(&self) -> Option<&Outage> {
        self.outage.as_ref()
    }

    /// How often it has opened.
    #[must_use]
    pub fn opened(&self) -> u64 {
        self.opened
    }

    /// How many of the latest messages failed, and of how many.
    #[must_use]
    pub fn failures(&self) -> (usize, usize) {
        let failed = self.latest.iter().filter(|(_, failed)| *failed);
        (failed.count(), self.latest.len())
    }

    /// Whether the task is the one that probes.
    #[must_use]
    pub fn is_probe(&self, task: TaskId) -> bool {
        self.outage.is_some_and(|outage| outage.probe == Some(task))
    }

    pub(super) fn set_probe(&mut self, task: Option<TaskId>) {
        if let Some(outage) = &mut self.outage {
            outage.probe = task;
        }
    }

    /// Has the next probe start at `at`, unless it is due before.
    pub fn probe_by(&mut self, at: Timestamp) {
        if let Some(outage) = &mut self.outage {
            outage.next_probe = outage.next_probe.min(at);
        }
    }

    /// Closes it; failures are counted from nothing.
    pub fn close(&mut self) {
        self.outage = None;
        self.latest.clear();
    }

    /// How many messages to choose a probe from, so that one of them has not failed yet.
    #[must_use]
    pub fn candidates(&self) -> usize {
        (self.failing.len() + 1).min(MAX_CANDIDATES)
    }

    /// The index of the message to probe with. None passes an earlier one of its group.
    #[must_use]
    pub fn choose_probe(&self, candidates: &[Message]) -> Option<usize> {
        let mut groups = BTreeSet::new();
        let headers = candidates.iter().map(|message| &message.header).enumerate();
        headers
            .filter(|(_, header)| {
                header
                    .group
                    .as_ref()
                    .is_none_or(|group| groups.insert(group))
            })
            .min_by_key(|(_, header)| self.failing.get(&header.id.sequence).map(|it| it.call))
            .map(|(index, _)| index)
    }

    pub(super) fn succeeded(&mut self, task: TaskId, message: Sequence, limits: &TargetAttributes) {
        self.calls += 1;
        self.last_success = self.calls;
        self.failing.remove(&message);
        // A call that began before the circuit opened says nothing of the present.
        if self.is_probe(task) {
            self.close();
        }
        self.note(message, false, limits);
    }

    /// True when the failure is not to be charged.
    pub(super) fn failed(
        &mut self,
        call: FailedCall,
        limits: &TargetAttributes,
        now: Timestamp,
    ) -> bool {
        let is_deferred_probe = call.outcome == Outcome::Deferred && self.is_probe(call.task);
        if !may_be_outage(call.outcome) && !is_deferred_probe {
            return false;
        }
        let (fails_for, others_succeed) = self.remember(call.message, now);
        let has_grace = fails_for < limits.grace;
        if let Some(outage) = &mut self.outage {
            let is_alone = outage.last.message == call.message;
            outage.last = call;
            if outage.probe.take_if(|task| *task == call.task).is_some() {
                outage.failed_probes = outage.failed_probes.saturating_add(1);
                let pause = doubled(limits.pause, outage.failed_probes, limits.max_pause);
                outage.next_probe = now.after(pause);
            }
            return !is_deferred_probe && (has_grace || !is_alone);
        }
        if others_succeed {
            return false;
        }
        self.note(call.message, true, limits);
        if self.failures().0 < limits.failures as usize {
            return call.is_last && has_grace;
        }
        self.opened += 1;
        self.outage = Some(Outage {
            since: now,
            next_probe: now.after(limits.pause),
            failed_probes: 0,
            probe: None,
            last: call,
        });
        true
    }

    /// Notes a failure. Answers for how long the message has failed with no success of another, and
    /// whether there was one since its failure before.
    fn remember(&mut self, message: Sequence, now: Timestamp) -> (Millis, bool) {
        let before = self.failing.remove(&message);
        if self.failing.len() >= MAX_REMEMBERED {
            self.failing.pop_first();
        }
        let others_succeed = before.is_some_and(|before| before.call < self.last_success);
        let since = before
            .filter(|_| !others_succeed)
            .map_or(now, |before| before.since);
        self.calls += 1;
        let call = self.calls;
        self.failing.insert(message, Failing { since, call });
        (now.since(since), others_succeed)
    }

    fn note(&mut self, message: Sequence, failed: bool, limits: &TargetAttributes) {
        self.latest.retain(|(other, _)| *other != message);
        self.latest.push_front((message, failed));
        self.latest.truncate(limits.failures as usize * 2 - 1);
    }
}

/// How a handler ends when what it calls is down. An uncaught exception is a trap.
fn may_be_outage(outcome: Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Retry | Outcome::BackedOut | Outcome::Trapped | Outcome::PastDeadline
    )
}
