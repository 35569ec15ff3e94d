//! A target: what the handlers of some queues call, with the limits that protect it.
//!
//! It is asked twice: by the loop between steps 12 and 14 ([`Target::admit`]), and by a running
//! task before it takes messages ([`Target::allow`]). A task that is refused ends, so nothing waits
//! with a slot or a message in flight; its queue waits behind the others. Only an open circuit is
//! stored.

mod circuit;
mod explain;
mod line;
mod pace;

use std::collections::BTreeMap;

pub use circuit::{Circuit, FailedCall, Outage};

use crate::admission::Ledger;
use crate::definition::TargetAttributes;
use crate::message::Sequence;
use crate::names::{QueueName, TargetName};
use crate::outcome::Outcome;
use crate::queue_table::QueueEntry;
use crate::time::{Millis, Timestamp};
use crate::trigger::process::{Ask, End, Report};
use crate::trigger::rule::evaluate;
use crate::trigger::{HoldReason, Step, TaskId, Verdict};

/// How long a task runs before it gives way to a waiting queue with fewer tasks, milliseconds.
pub const TURN: Millis = 100;

/// What a task wants to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Up to so many messages, to begin a unit of work.
    NewUnit(usize),
    /// One more for its open unit.
    OneMore,
    /// One more for a unit that must stay whole. It is never refused; the next unit waits longer.
    RestOfUnit,
}

#[derive(Debug)]
struct Running {
    queue: QueueName,
    started: Timestamp,
    /// It has yet to take its first message, which was counted at its start.
    is_new: bool,
    was_refused: bool,
    /// Whether a failure before its first get was counted.
    failed_early: bool,
}

/// One target and its queues.
#[derive(Debug)]
pub struct Target {
    name: TargetName,
    queues: BTreeMap<QueueName, TargetAttributes>,
    /// The strictest of what its queues say.
    limits: TargetAttributes,
    tasks: BTreeMap<TaskId, Running>,
    line: line::Line,
    pace: pace::Pace,
    pub circuit: Circuit,
}

impl Target {
    /// A target without queues.
    #[must_use]
    pub fn new(name: TargetName) -> Self {
        Self {
            name,
            queues: BTreeMap::new(),
            limits: TargetAttributes::default(),
            tasks: BTreeMap::new(),
            line: line::Line::default(),
            pace: pace::Pace::default(),
            circuit: Circuit::default(),
        }
    }

    /// A queue joins or changes what it says; with `None` it leaves.
    pub fn set_queue(
        &mut self,
        queue: &QueueName,
        says: Option<&TargetAttributes>,
        now: Timestamp,
    ) {
        if self.queues.remove(queue).is_some() {
            self.limits = TargetAttributes::default();
            self.queues
                .values()
                .for_each(|other| self.limits.tighten(other));
        }
        if let Some(says) = says {
            self.limits.tighten(says);
            self.queues.insert(queue.clone(), says.clone());
        } else {
            self.line.leave(queue);
        }
        self.pace.set_rate(self.limits.rate);
        self.circuit.probe_by(now.after(self.limits.max_pause));
        if !self.limits.breaker {
            self.circuit.close();
        }
    }

    /// Asked before [`crate::trigger::run`]. Answers in its place if the queue would start a task
    /// that the target does not allow; the queue then stands in line.
    pub fn admit(
        &mut self,
        entry: &mut QueueEntry,
        ledger: &mut Ledger,
        ask: &Ask<'_>,
    ) -> Option<Report> {
        let facts = entry.facts(ask.host, ask.processes);
        let would_start = facts.running < facts.attributes.max_tasks
            && matches!(evaluate(&facts, ask.now), Verdict::Fire(_));
        let Some((reason, until)) = self.hold(&entry.name, ask.now).filter(|_| would_start) else {
            self.line.leave(&entry.name);
            return None;
        };
        self.line.join(&entry.name);
        entry.gate.stop_waiting();
        ledger.forget(&entry.name);
        // The others are asked when they come to the front.
        let until = until.filter(|_| self.waiting().next() == Some(&entry.name));
        Some(Report {
            trace: [Step::CheckRule, Step::CheckMaxTasks, Step::NextQueue]
                .into_iter()
                .collect(),
            end: End::NextQueue { reason, until },
        })
    }

    /// Something else holds the queue, so it must not hold up those behind it.
    pub fn leave_line(&mut self, queue: &QueueName) {
        self.line.leave(queue);
    }

    /// Why the queue may not start a task, and when time alone changes that.
    fn hold(&self, queue: &QueueName, now: Timestamp) -> Option<(HoldReason, Option<Timestamp>)> {
        let name = self.name.clone();
        let is_behind = self.waiting().next().is_some_and(|first| first != queue);
        if let Some(outage) = self.circuit.outage() {
            let until = Some(outage.next_probe).filter(|at| *at > now);
            if is_behind || until.is_some() || outage.probe.is_some() {
                return Some((HoldReason::CircuitOpen(name), until));
            }
        }
        if self.is_full() || (is_behind && self.limits.rate.is_none()) {
            return Some((HoldReason::TargetBusy(name), None));
        }
        let until = self.pace.wait(now);
        (is_behind || until.is_some()).then_some((HoldReason::RateLimited(name), until))
    }

    fn is_full(&self) -> bool {
        self.limits
            .max_tasks
            .is_some_and(|max| self.running() >= max as usize)
    }

    /// An admitted queue starts a task. While the circuit is open, that is the probe.
    pub fn started(&mut self, task: TaskId, queue: &QueueName, now: Timestamp) {
        self.pace.spend(now);
        self.circuit.set_probe(Some(task));
        let running = Running {
            queue: queue.clone(),
            started: now,
            is_new: true,
            was_refused: false,
            failed_early: false,
        };
        self.tasks.insert(task, running);
    }

    /// A task has ended. True if it was refused messages.
    pub fn ended(&mut self, task: TaskId) -> bool {
        if self.circuit.is_probe(task) {
            self.circuit.set_probe(None);
        }
        let Some(running) = self.tasks.remove(&task) else {
            return false;
        };
        self.pace.refund(usize::from(running.is_new));
        running.was_refused
    }

    /// How many messages the task may take now; with none it is to end.
    pub fn allow(&mut self, task: TaskId, wanted: Wanted, now: Timestamp) -> usize {
        let Some(running) = self.tasks.get(&task) else {
            return 0;
        };
        let allowed = match wanted {
            Wanted::RestOfUnit => {
                self.pace.spend(now);
                1
            }
            _ if self.circuit.outage().is_some() => {
                usize::from(running.is_new && self.circuit.is_probe(task))
            }
            Wanted::NewUnit(most) if running.is_new => {
                1 + self.pace.take(most.saturating_sub(1), now)
            }
            Wanted::NewUnit(_) if self.must_give_way(running, now) => 0,
            Wanted::NewUnit(most) => self.pace.take(most, now),
            Wanted::OneMore => self.pace.take(1, now),
        };
        self.tasks.entry(task).and_modify(|running| {
            running.is_new = false;
            running.was_refused |= allowed == 0;
        });
        allowed
    }

    fn must_give_way(&self, running: &Running, now: Timestamp) -> bool {
        let tasks_of = |queue: &QueueName| {
            self.tasks
                .values()
                .filter(|task| task.queue == *queue)
                .count()
        };
        let is_over_limit = self
            .limits
            .max_tasks
            .is_some_and(|max| self.running() > max as usize);
        let has_fewer = |queue| tasks_of(queue) < tasks_of(&running.queue);
        is_over_limit || (now.since(running.started) >= TURN && self.waiting().any(has_fewer))
    }

    /// So many of the messages that were allowed were not there.
    pub fn unused(&mut self, messages: usize) {
        self.pace.refund(messages);
    }

    /// A handler has succeeded.
    pub fn succeeded(&mut self, task: TaskId, message: Sequence) {
        if self.limits.breaker {
            self.circuit.succeeded(task, message, &self.limits);
        }
    }

    /// A handler has failed. If that is not to be charged: how long the message waits at least.
    pub fn failed(&mut self, call: FailedCall, now: Timestamp) -> Option<Millis> {
        let is_excused = self.limits.breaker && self.circuit.failed(call, &self.limits, now);
        is_excused.then_some(self.limits.pause)
    }

    /// Counts the failure of a task that has not asked for a message yet, such as a trigger-style
    /// handler that connects to the target first. Does nothing for any other task.
    pub fn failed_before_first_get(&mut self, task: TaskId, outcome: Outcome, now: Timestamp) {
        if let Some(running) = self.tasks.get_mut(&task)
            && running.is_new
            && !std::mem::replace(&mut running.failed_early, true)
        {
            let call = FailedCall {
                task,
                message: None,
                outcome,
                is_last: false,
            };
            self.failed(call, now);
        }
    }

    /// Reopens a circuit that was open before a restart, unless the breaker has been turned off.
    pub fn restore_outage(&mut self, outage: Outage, now: Timestamp) {
        if self.limits.breaker {
            self.circuit.restore(outage, now.after(self.limits.pause));
        }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &TargetName {
        &self.name
    }

    /// The limits that hold.
    #[must_use]
    pub fn limits(&self) -> &TargetAttributes {
        &self.limits
    }

    /// Its queues, by name.
    pub fn queues(&self) -> impl ExactSizeIterator<Item = &QueueName> {
        self.queues.keys()
    }

    /// The queues that wait to start a task, the next one first.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = &QueueName> {
        self.line.queues()
    }

    /// Tasks in process.
    #[must_use]
    pub fn running(&self) -> usize {
        self.tasks.len()
    }
}
