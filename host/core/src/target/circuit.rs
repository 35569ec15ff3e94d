//! The circuit breaker: tells an outage of the target from messages that are at fault.
//!
//! Only other messages can tell the two apart. So the circuit counts messages, not attempts; probes
//! go to the message that was tried least lately; and a last attempt is charged only once another
//! message has succeeded since the attempt before, or the grace is over.
//!
//! A queue may offer fewer than `target.failures` different messages, so a streak of failed
//! attempts opens the circuit too. Such an outage is unconfirmed: it could be a few bad messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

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
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct FailedCall {
    pub task: TaskId,
    /// Its message; of a unit that fails as a whole, the first. `None` if the handler failed
    /// before its first get.
    pub message: Option<Sequence>,
    pub outcome: Outcome,
    /// If charged, it takes the message to its backout threshold.
    pub is_last: bool,
}

/// An open circuit. The serialized form is stored, without the state of the probes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Outage {
    pub since: Timestamp,
    /// No probe starts before.
    #[serde(skip)]
    pub next_probe: Timestamp,
    #[serde(skip)]
    pub failed_probes: u32,
    /// The task that probes now.
    #[serde(skip)]
    pub probe: Option<TaskId>,
    /// The latest failure.
    pub last: FailedCall,
    /// Whether `target.failures` different messages have failed. Until then the pause between
    /// probes does not grow and the grace applies, so a few bad messages cannot block the target.
    pub is_confirmed: bool,
}

/// The failed attempts since the last success.
#[derive(Debug, Default)]
struct Streak {
    attempts: usize,
    /// The different messages, up to `target.failures`. Each failure without one counts as another.
    messages: Vec<Option<Sequence>>,
}

impl Streak {
    fn add(&mut self, message: Option<Sequence>, limit: usize) {
        self.attempts += 1;
        if self.messages.len() < limit && (message.is_none() || !self.messages.contains(&message)) {
            self.messages.push(message);
        }
    }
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
    streak: Streak,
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
        self.streak = Streak::default();
    }

    /// Returns whether the task should skip to a message that has not failed yet.
    ///
    /// This applies to a probe, and while a few messages fail in turn: if a call takes longer than
    /// the retry delay, those are always first in the queue and no other message would be tried.
    #[must_use]
    pub fn chooses_message(&self, task: TaskId) -> bool {
        match self.outage {
            Some(outage) => outage.probe == Some(task),
            None => (2..self.streak.attempts).contains(&self.streak.messages.len()),
        }
    }

    /// Reopens the circuit after a restart or failover.
    pub(super) fn restore(&mut self, outage: Outage, next_probe: Timestamp) {
        self.outage = Some(Outage {
            next_probe,
            ..outage
        });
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
        self.streak = Streak::default();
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
        // Any limit can be hit because of an outage: a retry loop runs out of fuel, for example.
        if !call.outcome.is_charged() && !is_deferred_probe {
            return false;
        }
        let (fails_for, others_succeed) = call
            .message
            .map_or((0, false), |message| self.remember(message, now));
        let has_grace = fails_for < limits.grace;
        if others_succeed && self.outage.is_none() {
            return false;
        }
        let limit = limits.failures as usize;
        self.streak.add(call.message, limit);
        let different = self.streak.messages.len();
        if let Some(outage) = &mut self.outage {
            outage.is_confirmed |= different >= limit;
            let may_be_poison = !outage.is_confirmed || outage.last.message == call.message;
            outage.last = call;
            if outage.probe.take_if(|task| *task == call.task).is_some() {
                outage.failed_probes = outage.failed_probes.saturating_add(1);
                let doublings = if outage.is_confirmed {
                    outage.failed_probes
                } else {
                    0
                };
                outage.next_probe = now.after(doubled(limits.pause, doublings, limits.max_pause));
            }
            return !is_deferred_probe && (has_grace || !may_be_poison);
        }
        if let Some(message) = call.message {
            self.note(message, true, limits);
        }
        let is_confirmed = self.failures().0 >= limit || different >= limit;
        let is_suspected = self.streak.attempts >= limit && different > 1;
        if !is_confirmed && !is_suspected {
            return call.is_last && has_grace;
        }
        self.opened += 1;
        self.outage = Some(Outage {
            since: now,
            next_probe: now.after(limits.pause),
            failed_probes: 0,
            probe: None,
            last: call,
            is_confirmed,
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
