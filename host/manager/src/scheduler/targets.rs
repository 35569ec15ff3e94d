//! Targets on the loop: which there are, whose turn it is, their alarm and their views.
//!
//! A target exists while a queue names it. The rules are [`oncue_core::target`]; a running task's
//! side is [`crate::tasks::target`].

mod stored;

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
use oncue_core::trigger::explain::Explanation;
use oncue_core::trigger::process::{Ask, End, Report, Start};
use oncue_core::trigger::{self, TaskId};
use parking_lot::Mutex;

use super::alarms::Subject;
use super::main_loop::Manager;
use crate::contract::error::ApiError;
use crate::contract::target::{CircuitAction, MAX_LISTED, MAX_NAMED, TargetView, TargetsView};
use crate::tasks::target::SharedTarget;

/// Every target. Queues and tasks without one have no entry.
#[derive(Default)]
pub(crate) struct Targets {
    by_name: BTreeMap<TargetName, SharedTarget>,
    by_queue: BTreeMap<QueueName, SharedTarget>,
    by_task: BTreeMap<TaskId, SharedTarget>,
    /// The open circuits that have a row in the store, and whether the row says "confirmed".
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

    /// [`trigger::run`], if the queue's target allows it. Has the next queue in its line asked.
    pub(crate) fn run(
        &mut self,
        entry: &mut QueueEntry,
        ledger: &mut Ledger,
        ready: &mut Fairness,
        ask: &Ask<'_>,
        start: impl FnOnce(&Start<'_>, Option<&SharedTarget>) -> Result<(), String>,
    ) -> Report {
        let Some(shared) = self.by_queue.get(&entry.name) else {
            return trigger::run(entry, ledger, ask, |task: &Start<'_>| start(task, None));
        };
        // Held to the end, so that the new task finds itself counted.
        let mut target = shared.lock();
        let report = target.admit(entry, ledger, ask).unwrap_or_else(|| {
            trigger::run(entry, ledger, ask, |task: &Start<'_>| {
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
}

impl Manager {
    /// A queue was defined, altered or deleted: it joins or leaves its target.
    pub(crate) fn update_target_of(&mut self, queue: &QueueName, now: Timestamp) {
        let says = self.queues.get(queue).map(|entry| &entry.attributes.target);
        let name = says.and_then(|says| says.name_for(queue));
        let before = self.targets.by_queue.remove(queue);
        if let Some(name) = &name {
            let new = || Arc::new(Mutex::new(Target::new(name.clone())));
            let target = self.targets.by_name.entry(name.clone()).or_insert_with(new);
            target.lock().set_queue(queue, says, now);
            self.targets
                .by_queue
                .insert(queue.clone(), Arc::clone(target));
            self.target_changed(name, now);
        }
        let Some(before) = before else { return };
        let left = before.lock().name().clone();
        if name.as_ref() != Some(&left) {
            before.lock().set_queue(queue, None, now);
            self.target_changed(&left, now);
            if before.lock().queues().len() == 0 {
                self.targets.by_name.remove(&left);
            }
        }
    }

    /// Has the first queue in the target's line asked, and brings its alarm and row up to date.
    pub(crate) fn target_changed(&mut self, name: &TargetName, now: Timestamp) {
        self.store_circuit(name);
        let raised = self.targets.by_name.get(name).and_then(|target| {
            let target = target.lock();
            if let Some(next) = target.waiting().next() {
                self.ready.push(next);
            }
            target.circuit.outage()?;
            let health = target.health(now);
            Some(format!(
                "target \"{name}\" seems to be down: its circuit is {health}"
            ))
        });
        self.turn_listed(
            Subject::Target(name.clone()),
            Alarm::CircuitOpen,
            raised,
            now,
        );
    }

    /// A task has ended. True if its target had refused it messages.
    pub(crate) fn leave_target(&mut self, task: TaskId, queue: &QueueName, now: Timestamp) -> bool {
        let Some(target) = self.targets.by_task.remove(&task) else {
            return false;
        };
        let was_refused = target.lock().ended(task);
        if was_refused && let Some(entry) = self.queues.get_mut(queue) {
            entry.gate.keep_owed(task);
        }
        let name = target.lock().name().clone();
        self.target_changed(&name, now);
        was_refused
    }

    /// Once a sweep: alarms get the numbers of now, and a task that waits in a get looks whether
    /// its turn is over.
    pub(crate) fn sweep_targets(&mut self, now: Timestamp) {
        let all = self.targets.by_name.iter();
        let open = all.filter(|(_, target)| target.lock().circuit.outage().is_some());
        let names = open.map(|(name, _)| name).chain(self.targets.stored.keys());
        for name in names.cloned().collect::<BTreeSet<_>>() {
            self.target_changed(&name, now);
        }
        let tasks = self.targets.by_task.keys();
        for session in tasks.filter_map(|task| self.running.get(task)?.session.upgrade()) {
            session.look_again();
        }
    }

    /// Every condition of a queue's start, its target's included.
    pub(crate) fn explanation(&self, entry: &QueueEntry, now: Timestamp) -> Explanation {
        if let Some(explanation) = self.explain_channel(entry, now) {
            return explanation;
        }
        let mut explanation = trigger::explain(&entry.facts(&self.host, &self.processes), now);
        if let Some(target) = self.targets.by_queue.get(&entry.name) {
            target.lock().explain(entry, &mut explanation, now);
        }
        if self.shared.homes.is_used() {
            self.explain_home(entry, &mut explanation);
        }
        explanation
    }

    pub(crate) fn operate_circuit(
        &mut self,
        name: &TargetName,
        action: CircuitAction,
        now: Timestamp,
    ) -> Result<TargetView, ApiError> {
        let target = self.targets.by_name.get(name).ok_or_else(|| {
            let text = format!("no queue has the target \"{name}\"; see \"oncue target list\"");
            ApiError::new(Code::UnknownTarget, text)
        })?;
        match action {
            CircuitAction::Probe => target.lock().circuit.probe_by(now),
            CircuitAction::Close => target.lock().circuit.close(),
        }
        let view = self.target_view(&target.lock(), now);
        self.target_changed(name, now);
        Ok(view)
    }

    pub(crate) fn targets_view(&self, now: Timestamp) -> TargetsView {
        let all = self.targets.by_name.values();
        let (open, closed): (Vec<_>, Vec<_>) =
            all.partition(|target| target.lock().circuit.outage().is_some());
        let listed = open.into_iter().chain(closed).take(MAX_LISTED);
        TargetsView {
            defined: self.targets.by_name.len(),
            targets: listed
                .map(|target| self.target_view(&target.lock(), now))
                .collect(),
        }
    }

    fn target_view(&self, target: &Target, now: Timestamp) -> TargetView {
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
            next_probe: self.shared.to_wall(outage.map(|outage| outage.next_probe)),
        }
    }
}
