//! What homes and moves hold back: starts of tasks, and changes of definitions.

use oncue_core::channel::envelope;
use oncue_core::definition::{Fault, QueueDefinition};
use oncue_core::home::{HomeChange, MovePhase};
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::trigger::explain::{Condition, Explanation};
use oncue_core::trigger::process::End;
use oncue_core::trigger::{ConditionSource, HoldReason, Step, Trace, Verdict};

use crate::contract::channel::BATCH_BYTES;
use crate::scheduler::main_loop::{ActiveTask, Manager};

/// Messages of a transmission queue that are looked through. Further ones may be for any queue.
pub(super) const LOOKED_THROUGH: usize = 100;

/// Whether a move of `queue` must wait for the task.
pub(super) fn uses(task: &ActiveTask, queue: &QueueName, phase: MovePhase) -> bool {
    task.queue == *queue
        || (task.session.upgrade())
            .is_some_and(|it| phase.holds_process(&it.spec.attributes, queue))
}

impl Manager {
    fn home_hold(&self, entry: &QueueEntry) -> Option<HoldReason> {
        let moves = self.shared.homes.moves.read();
        if moves.contains_key(&entry.name) {
            return Some(HoldReason::Moving);
        }
        if let Some(home) = entry.attributes.home_elsewhere(&self.shared.name) {
            return Some(HoldReason::HomeElsewhere(home.clone()));
        }
        let process = &self
            .processes
            .get(entry.attributes.process.as_ref()?)?
            .attributes;
        let is_held = moves.iter().any(|(queue, it)| {
            it.record.phase.holds_process(process, queue) || it.askers.contains(&entry.name)
        });
        is_held.then_some(HoldReason::UsesMovingQueue)
    }

    /// Steps 10 and 16 for a queue that a home or a move holds. False for any other.
    #[cold]
    pub(crate) fn stop_for_home(&mut self, queue: &QueueName, now: Timestamp) -> bool {
        let reason = self
            .queues
            .get(queue)
            .and_then(|entry| self.home_hold(entry));
        let (Some(reason), Some(entry)) = (reason, self.queues.get_mut(queue)) else {
            return false;
        };
        entry.lapse_if_empty();
        entry.gate.stop_waiting();
        entry.gate.clear_hold();
        self.ledger.forget(queue);
        self.machines.forget(queue);
        self.targets.leave_line(queue, &mut self.ready);
        if let Some(state) = self.shared.queue_state(queue) {
            self.shared.set_wakes_on_messages(&state, true);
        }
        self.write_control(queue);
        let trace = Trace::from_iter([Step::CheckRule, Step::NextQueue]);
        self.after_asking(
            queue,
            End::NextQueue {
                reason,
                until: None,
            },
            trace,
            None,
            now,
        );
        true
    }

    pub(crate) fn explain_home(&self, entry: &QueueEntry, explanation: &mut Explanation) {
        let hold = self.home_hold(entry);
        let value = match (&hold, self.shared.queue_state(&entry.name)) {
            (Some(reason @ HoldReason::UsesMovingQueue), _) => reason.to_string(),
            (_, Some(state)) if entry.attributes.home.is_some() => {
                self.shared.home_view(&state).sentence
            }
            _ => return,
        };
        let condition = Condition {
            name: "at-home",
            holds: hold.is_none(),
            value,
            source: ConditionSource::Attribute("home"),
            decides: hold.is_some(),
        };
        if let Some(reason) = hold {
            explanation.verdict = Verdict::hold(reason);
            for other in &mut explanation.conditions {
                other.decides = false;
            }
        }
        explanation.conditions.insert(0, condition);
    }

    /// Which tasks or leases the queue's move waits for.
    pub(super) fn users_of(&self, queue: &QueueName) -> Option<String> {
        let phase = self.shared.homes.move_of(queue)?.phase;
        if let Some((task, _)) = self
            .running
            .iter()
            .find(|(_, task)| uses(task, queue, phase))
        {
            return Some(format!(
                "it waits for task {task} of \"{}\"",
                self.shared.name
            ));
        }
        let leased = self.queues.get(queue)?.counts.leased;
        (leased > 0).then(|| format!("it waits for {}", number_of(leased.unsigned_abs(), "lease")))
    }

    /// Why the queue cannot get the home of that definition.
    pub(crate) fn home_fault(
        &self,
        queue: &QueueName,
        definition: &QueueDefinition,
    ) -> Option<Fault> {
        let (before, after) = (&self.queues.get(queue)?.attributes, definition.resolve());
        if before.home == after.home {
            return None;
        }
        let own = self.shared.name.as_str();
        let channel = before
            .home_elsewhere(own)
            .and_then(|home| self.shared.channels.get(home));
        let change = HomeChange {
            before: before.home_elsewhere(own),
            after: after.home_elsewhere(own),
            is_moving: self.shared.homes.move_of(queue).is_some(),
            depth: self.shared.queue_state(queue)?.depth(),
            is_connected: channel.is_some(),
            could_move: before.home.is_some()
                && (after.home.as_ref())
                    .is_some_and(|home| self.shared.channels.get(home).is_some()),
            has_puts_under_way: channel.is_some_and(|it| {
                // A put is routed when it is made, so one in an open unit of work goes the old way.
                let mut tasks = self.running.values();
                tasks.any(|task| uses(task, queue, MovePhase::Pausing))
                    || self.may_carry(&it.queue, queue)
            }),
        };
        Some(Fault::new("home", change.refusal(queue, own)?))
    }

    fn may_carry(&self, transmission: &QueueName, queue: &QueueName) -> bool {
        let depth = self
            .shared
            .queue_state(transmission)
            .map_or(0, |it| it.depth());
        let first = self
            .shared
            .store
            .earliest(transmission, LOOKED_THROUGH, BATCH_BYTES);
        let first = first.unwrap_or_default();
        let mut targets = first
            .iter()
            .filter_map(|it| envelope::target(&it.message.header));
        depth > first.len() as u64 || targets.any(|to| to.local() == *queue)
    }
}
