//! A target is an external service that the handlers of some queues call. This module enforces its
//! concurrency limit, rate limit and circuit breaker.
//!
//! The limits are checked before a task starts ([`Target::admit`]) and before a running task takes
//! messages ([`Target::allow`]). A task that is refused ends, so that it holds no capacity or
//! message while waiting, and its queue joins the back of the waiting list. The only persisted
//! state is that of an open circuit breaker.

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

/// The time slice for a task that uses a shared external service, in milliseconds.
///
/// After this time, the task must yield to any waiting queue that is running fewer tasks than the
/// task's own queue.
pub const TURN: Millis = 100;

/// A task's request for more messages. Each message counts against the rate limit of the external
/// service that the task's handler calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The task is starting a new unit of work, and wants up to this many messages for it.
    NewUnit(usize),
    /// The task wants to add one message to its current transaction (unit of work).
    OneMore,
    /// The task needs one more message to complete a transaction that must not be split.
    ///
    /// This request is granted even if it exceeds the rate limit. The next transaction is then
    /// delayed to compensate.
    RestOfUnit,
}

#[derive(Debug)]
struct Running {
    queue: QueueName,
    started: Timestamp,
    /// Whether the task has yet to request its first message. That message was already counted
    /// against the rate limit when the task started.
    is_new: bool,
    was_refused: bool,
    /// Whether the circuit breaker has already been told that this task failed before requesting a
    /// message. Repeated reports are ignored.
    failed_early: bool,
}

/// An external service that handlers call, with the concurrency limit, rate limit and circuit
/// breaker that all its queues share.
#[derive(Debug)]
pub struct Target {
    name: TargetName,
    queues: BTreeMap<QueueName, TargetAttributes>,
    /// The limits on calls to this service. Each queue that uses the service can configure limits,
    /// and the strictest values apply.
    limits: TargetAttributes,
    tasks: BTreeMap<TaskId, Running>,
    line: line::Line,
    pace: pace::Pace,
    pub circuit: Circuit,
}

impl Target {
    /// Creates the state for an external service that no queue uses yet.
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

    /// Adds, updates or removes a queue that uses this external service.
    ///
    /// `says` holds the limits that the queue configures for the service. Pass `None` to remove the
    /// queue.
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

    /// Returns a report if the limits on an external service prevent the queue from starting a
    /// task. The queue is then added to the service's waiting list.
    ///
    /// Returns `None` if the limits do not block the queue. Only then may the caller continue with
    /// [`crate::trigger::run`].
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
        // Only the first waiting queue needs a timer. The others are evaluated when they reach the
        // front.
        let until = until.filter(|_| self.waiting().next() == Some(&entry.name));
        Some(Report {
            trace: [Step::CheckRule, Step::CheckMaxTasks, Step::NextQueue]
                .into_iter()
                .collect(),
            end: End::NextQueue { reason, until },
        })
    }

    /// Removes `queue` from the external service's waiting list.
    ///
    /// Call this when the queue is blocked for another reason, so that other waiting queues can
    /// proceed.
    pub fn leave_line(&mut self, queue: &QueueName) {
        self.line.leave(queue);
    }

    /// Checks whether the service's circuit breaker, concurrency limit or rate limit keeps `queue`
    /// from starting a task. If so, returns the reason and, if known, the time at which the wait
    /// ends.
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

    /// Records that a queue has started a task. If the circuit breaker is open, this task becomes
    /// the trial call that tests whether the service has recovered.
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

    /// Records that `task` has ended, and no longer uses the external service.
    ///
    /// Returns `true` if the task was ever throttled, and so may have left messages unprocessed.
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

    /// Returns how many of the `wanted` messages `task` may take now, given the external service's
    /// limits and circuit breaker.
    ///
    /// If the result is zero, the task must end rather than wait.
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

    /// Refunds `messages` to the rate limit. Call it when a task was allowed to take more messages
    /// than the queue had.
    pub fn unused(&mut self, messages: usize) {
        self.pace.refund(messages);
    }

    /// Counts a second call for a message against the rate limit. The call does not wait, so the
    /// next message waits longer.
    pub fn repeated(&mut self, now: Timestamp) {
        self.pace.spend(now);
    }

    /// Records a successful handler call.
    pub fn succeeded(&mut self, task: TaskId, message: Sequence) {
        if self.limits.breaker {
            self.circuit.succeeded(task, message, &self.limits);
        }
    }

    /// Reports a failed handler call to the circuit breaker.
    ///
    /// Returns a minimum retry delay if the external service may be to blame. In that case, the
    /// caller must not count the failure against the message's delivery attempts.
    pub fn failed(&mut self, call: FailedCall, now: Timestamp) -> Option<Millis> {
        let is_excused = self.limits.breaker && self.circuit.failed(call, &self.limits, now);
        is_excused.then_some(self.limits.pause)
    }

    /// Reports to the circuit breaker that `task` failed during startup, for example while
    /// connecting to the external service.
    ///
    /// Does nothing if the task has already requested a message. Report later failures with
    /// [`Self::failed`].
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

    /// Restores the circuit breaker to the open state that was saved before a restart. Does nothing
    /// if the breaker is now disabled.
    pub fn restore_outage(&mut self, outage: Outage, now: Timestamp) {
        if self.limits.breaker {
            self.circuit.restore(outage, now.after(self.limits.pause));
        }
    }

    /// Returns the target's name.
    #[must_use]
    pub fn name(&self) -> &TargetName {
        &self.name
    }

    /// Returns the limits on calls to this service, which are the strictest values that its queues
    /// configure.
    #[must_use]
    pub fn limits(&self) -> &TargetAttributes {
        &self.limits
    }

    /// Iterates over the target's queues in name order.
    pub fn queues(&self) -> impl ExactSizeIterator<Item = &QueueName> {
        self.queues.keys()
    }

    /// Iterates over the queues waiting to start a task, in the order in which they will be served.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = &QueueName> {
        self.line.queues()
    }

    /// Returns the number of running tasks.
    #[must_use]
    pub fn running(&self) -> usize {
        self.tasks.len()
    }
}
