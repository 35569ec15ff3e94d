//! Tracks targets (the external services that handlers call), the queues that wait for them, and
//! their alarms.
//!
//! A target exists while a queue names it. The rules are in [`oncue_core::target`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::admission::Ledger;
use oncue_core::alarm::Alarm;
use oncue_core::code::Code;
use oncue_core::fairness::Fairness;
use oncue_core::names::{QueueName, TargetName};
use oncue_core::queue_table::QueueEntry;
use oncue_core::target::Target;
use oncue_core::time::Timestamp;
use oncue_core::trigger::process::{Ask, End, Report, Start};
use oncue_core::trigger::{self, TaskId};
use parking_lot::Mutex;

use super::alarms::Subject;
use super::context::Context;
use crate::contract::error::ApiError;
use crate::contract::target::{CircuitAction, MAX_LISTED, MAX_NAMED, TargetView, TargetsView};
use crate::queues::ManagerState;
use crate::tasks::target::SharedTarget;

mod stored;

/// The state of all targets, which are the external services that handlers call. It is indexed by
/// name, queue and task. Queues and tasks without a target have no entry.
#[derive(Default)]
pub(crate) struct Targets {
    by_name: BTreeMap<TargetName, SharedTarget>,
    by_queue: BTreeMap<QueueName, SharedTarget>,
    by_task: BTreeMap<TaskId, SharedTarget>,
    /// The open circuit breakers, as last saved in the store. The value is `true` if the service's
    /// outage is confirmed, and `false` if the failures might instead be caused by a few bad
    /// messages.
    stored: BTreeMap<TargetName, bool>,
}

impl Targets {
    pub(crate) fn of_queue(&self, queue: &QueueName) -> Option<&SharedTarget> {
        self.by_queue.get(queue)
    }

    pub(crate) fn leave_line(&self, queue: &QueueName, ready: &mut Fairness) {
        if let Some(mut target) = self.by_queue.get(queue).map(|target| target.lock()) {
            target.leave_line(queue);
            if let Some(next) = target.waiting().next() {
                ready.push(next);
            }
        }
    }

    /// Starts a task for the queue if its trigger fires (see [`trigger::run`]), subject to the
    /// limits of its target. The target is the external service that the queue's handler calls.
    ///
    /// Afterwards, wakes the next queue that is waiting for the same target.
    pub(crate) fn run(
        &mut self,
        entry: &mut QueueEntry,
        ledger: &mut Ledger,
        ready: &mut Fairness,
        ask: &Ask<'_>,
        start: impl FnOnce(Start<'_>, Option<&SharedTarget>) -> Result<(), String>,
    ) -> Report {
        let Some(shared) = self.by_queue.get(&entry.name) else {
            return trigger::run(entry, ledger, ask, |task: Start<'_>| start(task, None));
        };
        // Hold the lock until the end, so that the new task is counted before it can see the
        // target.
        let mut target = shared.lock();
        let report = target.admit(entry, ledger, ask).unwrap_or_else(|| {
            trigger::run(entry, ledger, ask, |task: Start<'_>| {
                start(task, Some(shared))
            })
        });
        if let End::Started { task, .. } = report.end {
            target.started(task, &entry.name, ask.now);
            self.by_task.insert(task, Arc::clone(shared));
        }
        if let Some(next) = target.waiting().next().filter(|next| **next != entry.name) {
            ready.push(next);
        }
        report
    }

    /// Updates which external service (target) a queue is associated with, after the queue was
    /// defined, altered or deleted.
    pub(super) fn update_queue(&mut self, cx: &mut Context, queue: &QueueName, now: Timestamp) {
        let says = cx.catalog.queues.get(queue).map(|it| &it.attributes.target);
        let name = says.and_then(|says| says.name_for(queue));
        let before = self.by_queue.remove(queue);
        if let Some(name) = &name {
            let new = || Arc::new(Mutex::new(Target::new(name.clone())));
            let target = self.by_name.entry(name.clone()).or_insert_with(new);
            target.lock().set_queue(queue, says, now);
            self.by_queue.insert(queue.clone(), Arc::clone(target));
            self.refresh(cx, name, now);
        }
        let Some(before) = before else { return };
        let left = before.lock().name().clone();
        if name.as_ref() != Some(&left) {
            remove_queue(&mut before.lock(), queue, now);
            self.refresh(cx, &left, now);
            if before.lock().queues().len() == 0 {
                self.by_name.remove(&left);
            }
        }
    }

    /// Handles a change in the state of the external service `name`.
    ///
    /// Saves the service's circuit breaker and updates its alarm. If queues are blocked by the
    /// service's limits, lets the first one try again.
    pub(super) fn refresh(&mut self, cx: &mut Context, name: &TargetName, now: Timestamp) {
        self.store_circuit(cx, name);
        let raised = self.by_name.get(name).and_then(|target| {
            let target = target.lock();
            if let Some(next) = target.waiting().next() {
                cx.ready.push(next);
            }
            target.circuit.outage()?;
            let health = target.health(now);
            Some(format!(
                "target \"{name}\" seems to be down: its circuit breaker is {health}"
            ))
        });
        let subject = Subject::Target(name.clone());
        cx.set_alarm(subject, Alarm::CircuitOpen, raised, now);
    }

    /// Records that `task` has ended, so that it no longer counts towards its external service's
    /// limits.
    ///
    /// Returns true if those limits prevented the task from taking a message.
    pub(super) fn task_ended(
        &mut self,
        cx: &mut Context,
        task: TaskId,
        queue: &QueueName,
        now: Timestamp,
    ) -> bool {
        let Some(target) = self.by_task.remove(&task) else {
            return false;
        };
        let was_refused = target.lock().ended(task);
        if was_refused && let Some(entry) = cx.catalog.queues.get_mut(queue) {
            entry.gate.keep_owed(task);
        }
        let name = target.lock().name().clone();
        self.refresh(cx, &name, now);
        was_refused
    }

    /// Performs the periodic maintenance for external services: refreshes the circuit breaker
    /// alarms, and wakes the tasks that use a service.
    pub(super) fn sweep(&mut self, cx: &mut Context, now: Timestamp) {
        // A task that is blocked in a get still counts against its service's limits. Waking the
        // task lets it end if another queue is waiting to call the service.
        let all = self.by_name.iter();
        let open = all.filter(|(_, target)| target.lock().circuit.outage().is_some());
        let names = open.map(|(name, _)| name).chain(self.stored.keys());
        for name in names.cloned().collect::<BTreeSet<_>>() {
            self.refresh(cx, &name, now);
        }
        let ids = self.by_task.keys();
        for session in ids.filter_map(|task| cx.tasks.running.get(task)?.session.upgrade()) {
            session.recheck_end();
        }
    }

    pub(super) fn operate_circuit(
        &mut self,
        cx: &mut Context,
        name: &TargetName,
        action: CircuitAction,
        now: Timestamp,
    ) -> Result<TargetView, ApiError> {
        let target = self.by_name.get(name).ok_or_else(|| {
            let text = format!(
                "no queue has the target \"{name}\". A target is an external \
                                service that a queue's handler calls; see \"oncue target list\""
            );
            ApiError::new(Code::UnknownTarget, text)
        })?;
        match action {
            CircuitAction::Probe => target.lock().circuit.probe_by(now),
            CircuitAction::Close => target.lock().circuit.close(),
        }
        let view = target_view(&cx.shared, &target.lock(), now);
        self.refresh(cx, name, now);
        Ok(view)
    }

    pub(super) fn view(&self, shared: &ManagerState, now: Timestamp) -> TargetsView {
        let all = self.by_name.values();
        let (open, closed): (Vec<_>, Vec<_>) =
            all.partition(|target| target.lock().circuit.outage().is_some());
        let listed = open.into_iter().chain(closed).take(MAX_LISTED);
        TargetsView {
            defined: self.by_name.len(),
            targets: listed
                .map(|target| target_view(shared, &target.lock(), now))
                .collect(),
        }
    }
}

/// Removes `queue` from `target`, and logs a warning if the remaining queues lose a limit.
fn remove_queue(target: &mut Target, queue: &QueueName, now: Timestamp) {
    let limits = |it: &Target| (it.limits().max_tasks, it.limits().rate, it.limits().breaker);
    let before = limits(target);
    target.set_queue(queue, None, now);
    if target.queues().len() > 0 && limits(target) != before {
        tracing::warn!(
            "target \"{name}\" no longer has the limits that queue \"{queue}\" set, because that \
             queue was deleted or has another target. To keep the limits, set them on one of the \
             target's other queues (see \"oncue target list\")",
            name = target.name()
        );
    }
}

fn target_view(shared: &ManagerState, target: &Target, now: Timestamp) -> TargetView {
    let (limits, outage) = (target.limits(), target.circuit.outage());
    TargetView {
        name: target.name().clone(),
        queues: target.queues().take(MAX_NAMED).cloned().collect(),
        running: target.running() as u64,
        max_tasks: limits.max_tasks,
        rate: limits.rate.map(|rate| rate.to_string()),
        waiting: target.waiting().len() as u64,
        circuit: match outage {
            Some(outage) if outage.probe.is_some() => "probing",
            Some(_) => "open",
            None if limits.breaker => "closed",
            None => "off",
        },
        detail: limits.breaker.then(|| target.health(now)),
        opened: target.circuit.opened(),
        next_probe: shared.to_wall(outage.map(|outage| outage.next_probe)),
    }
}
