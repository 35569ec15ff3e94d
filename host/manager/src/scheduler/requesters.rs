//! Capacity between tasks: slots lent by tasks that wait for a reply, fuel lent by tasks that wait
//! for anything, requesters that give way to the queue they wait for, and quanta that end when
//! another queue is held at step 52.
//!
//! Neighbours: [`crate::tasks::requests`] is the task's side, core's ledger does the arithmetic.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use oncue_core::admission::Ledger;
use oncue_core::canary::canary;
use oncue_core::names::QueueName;
use oncue_core::trigger::TaskId;

use super::machines::Place;
use super::main_loop::Manager;
use crate::contract::command::Answer;

/// Queues asked when capacity is freed, of those that wait for it, longest first.
const ASKED_ON_RETURN: usize = 64;

/// Tasks of one machine whose reply is there and that want their slot back, in order.
pub(crate) type Resuming = VecDeque<(TaskId, Option<Answer<()>>)>;

impl Manager {
    /// A task waits for a reply from `target`: its slot is free meanwhile.
    pub(crate) fn task_waits(&mut self, task: TaskId, target: QueueName) {
        let Some(running) = self.running.get(&task) else {
            return;
        };
        let place = running.place;
        let ledger = self.machines.ledger(place, &mut self.ledger);
        ledger.lend_slot(&running.grant);
        // If the target cannot start even so, the requester will have to give way.
        self.ready.push(&target);
        self.waits.insert(task, target);
        self.capacity_freed(place);
    }

    /// A task that waited goes on, as soon as it has a slot.
    pub(crate) fn task_resumes(&mut self, task: TaskId, answer: Option<Answer<()>>) {
        self.waits.remove(&task);
        let place = self.running.get(&task).map_or(Place::Host, |it| it.place);
        let worker = self.machines.workers.get_mut(&place);
        let resuming = worker.map_or(&mut self.resuming, |worker| &mut worker.resuming);
        resuming.push_back((task, answer));
        self.capacity_freed(place);
    }

    /// While fuel is scarce, tasks that wait hold none. They are sampled once a sweep, so that a
    /// wait costs the task itself nothing.
    pub(crate) fn lend_fuel_of_waiting(&mut self) {
        self.lend_fuel_at(Place::Host);
        for place in self.machines.workers.keys().copied().collect::<Vec<_>>() {
            self.lend_fuel_at(place);
        }
    }

    fn lend_fuel_at(&mut self, place: Place) {
        let (ledger, task_host) = match self.machines.workers.get_mut(&place) {
            Some(worker) => (&mut worker.ledger, &worker.task_host),
            None => (&mut self.ledger, &self.task_host),
        };
        let tasks = || self.running.iter().filter(|(_, it)| it.place == place);
        let demands = tasks().map(|(_, task)| task.grant.demand().fuel);
        let promised = demands.fold(0, u64::saturating_add);
        let is_scarce = ledger.is_short_of_fuel() || promised > ledger.capacity().fuel;
        let waiting = if is_scarce {
            task_host.waiting()
        } else {
            BTreeSet::new()
        };
        for (task, running) in tasks() {
            ledger.lend_fuel(&running.grant, waiting.contains(task));
        }
        if !waiting.is_empty() {
            self.capacity_freed(place);
        }
    }

    /// Slots, memory or fuel came back: tasks that go on come first, then queues that are held at
    /// 52 are asked.
    pub(crate) fn capacity_freed(&mut self, place: Place) {
        if canary("freed-slot-wakes-nobody") {
            return;
        }
        let (ledger, resuming) = match self.machines.workers.get_mut(&place) {
            Some(worker) => (&mut worker.ledger, &mut worker.resuming),
            None => (&mut self.ledger, &mut self.resuming),
        };
        while let Some((task, _)) = resuming.front() {
            if let Some(running) = self.running.get(task)
                && ledger.retake_slot(&running.grant).is_err()
            {
                return;
            }
            if let Some((_, Some(answer))) = resuming.pop_front() {
                // A call that has ended meanwhile does not care.
                let _ = answer.send(());
            }
        }
        for queue in ledger.waiting().take(ASKED_ON_RETURN) {
            self.ready.push(queue);
        }
    }

    /// A queue is held at 52 with no task in process: the youngest task that waits for a reply from
    /// it gives way, on a machine whose room it waits for.
    pub(crate) fn make_way(&self, target: &QueueName) {
        if self
            .queues
            .get(target)
            .is_some_and(|entry| entry.gate.running() > 0)
        {
            return;
        }
        let waiting = self.waits.iter().rev().filter(|(_, of)| *of == target);
        let is_awaited = |place| self.ledger_at(place).is_awaited_by(target);
        let lacks_room = self.places().any(is_awaited);
        let mut sessions = waiting
            .filter_map(|(task, _)| self.running.get(task))
            .filter(|running| !lacks_room || is_awaited(running.place))
            .filter_map(|running| running.session.upgrade());
        let Some(youngest) = sessions.next() else {
            return;
        };
        // One at a time: its end has the target asked again.
        if !youngest.is_giving_way() && !sessions.any(|session| session.is_giving_way()) {
            youngest.give_way();
        }
    }

    /// The host is stopping: what a task waits for will not start any more, unless it is in process
    /// already.
    pub(crate) fn end_requests(&self) {
        let targets: BTreeSet<_> = self.waits.values().collect();
        for target in targets {
            self.make_way(target);
        }
    }

    /// Tells running tasks whether a spent quantum ends them now; those that wait in a get are
    /// woken to look.
    pub(crate) fn end_quanta(&self, swept: bool) {
        let tell = |flag: &AtomicBool, ledger: &Ledger, resuming: &Resuming| {
            let starved = ledger.anyone_waits() || !resuming.is_empty();
            let before = flag.swap(starved, Ordering::Relaxed);
            starved && (swept || !before)
        };
        let mut wakes = tell(&self.shared.starved, &self.ledger, &self.resuming);
        if self.machines.is_in_use {
            for worker in self.machines.workers.values() {
                wakes |= tell(&worker.seat.starved, &worker.ledger, &worker.resuming);
            }
        }
        if wakes {
            for running in self.running.values() {
                if let Some(session) = running.session.upgrade() {
                    session.look_again();
                }
            }
        }
    }
}
