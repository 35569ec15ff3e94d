//! Queues are made, altered and deleted: checked, made durable, then in force.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::alarm::Alarm;
use oncue_core::code::Code;
use oncue_core::definition::{Fault, Patch as _, QueueDefinition, QueuePatch, dropped_parts};
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::queue::Counts;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind};

use super::invalid;
use crate::contract::command::{Answer, Command};
use crate::contract::error::ApiError;
use crate::contract::status::QueueView;
use crate::queues::QueueState;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::orders::answering;
use crate::scheduler::rows::{QueueRow, row};
use crate::scheduler::staged::Staged;

/// Where the answer to a definition goes: the queue, and whether it is new.
type DefineAnswer = Answer<Result<(QueueView, bool), ApiError>>;

/// A queue that is to be made, and its state.
pub(crate) type NewQueue = (QueueEntry, Arc<QueueState>);

/// Backout queues of backout queues that are followed to find a circle.
const MAX_BACKOUT_CHAIN: usize = 1000;

impl Manager {
    /// Alters the queue if it is there. A new one is made together with the new ones next in line:
    /// one write makes them all, so that a host of many queues is set up in little time.
    pub(crate) fn define_queues(
        &mut self,
        name: QueueName,
        patch: QueuePatch,
        answer: DefineAnswer,
        now: Timestamp,
    ) -> Staged<()> {
        if self.queues.get(&name).is_some() {
            let altered = self.alter_queue(name, &patch, now);
            let not_new =
                |staged: Staged<QueueView>| staged.finally(|_, view, _| Ok((view?, false)));
            return answering(altered.map(not_new), answer);
        }
        let (mut new, mut answers) = (Vec::new(), BTreeMap::new());
        let mut next = Some(Command::DefineQueue(name, patch, answer));
        while let Some(Command::DefineQueue(name, patch, answer)) = next {
            let definition = self.new_definition(&name, &patch);
            let checked = match name.is_reserved() {
                true => Err(reserved(&name)),
                false => self.check_queue(&name, &definition),
            };
            if let Err(error) = checked {
                let _ = answer.send(Err(error));
            } else {
                new.push((name.clone(), definition));
                answers.insert(name, answer);
            }
            next = self.next_new_queue(&answers);
        }
        let staged = self.stage_definitions(Vec::new(), new, now);
        staged.finally(|manager, made, now| {
            for (name, answer) in answers {
                let _ = answer.send(made.clone().and_then(|()| {
                    manager.defined("queue", name.as_str(), now);
                    Ok((manager.queue_view(&name, now)?, true))
                }));
            }
            Ok(())
        })
    }

    fn new_definition(&self, name: &QueueName, patch: &QueuePatch) -> QueueDefinition {
        let mut definition = self.queue_of_manifest(name);
        definition.alter(patch);
        definition
    }

    /// Takes the next order if it makes a queue that cannot depend on those gathered.
    fn next_new_queue(&mut self, gathered: &BTreeMap<QueueName, DefineAnswer>) -> Option<Command> {
        let Command::DefineQueue(name, patch, _) = self.orders.waiting.front()? else {
            return None;
        };
        let definition = self.new_definition(name, patch);
        let joins = self.queues.get(name).is_none()
            && !gathered.contains_key(name)
            && definition.overlay.backout_queue.is_none()
            && definition.base.backout_queue.is_none();
        self.orders.waiting.pop_front_if(|_| joins)
    }

    /// Gets queues ready that are not there yet, and adds the rows that make them durable.
    pub(crate) fn prepare_queues(
        &mut self,
        new: Vec<(QueueName, QueueDefinition)>,
        rows: &mut Vec<RecordChange>,
        now: Timestamp,
    ) -> Vec<NewQueue> {
        let mut made = Vec::with_capacity(new.len());
        for (name, definition) in new {
            let row_of = QueueRow {
                definition: definition.clone(),
                paused: false,
            };
            rows.push(row(RecordKind::Queue, name.as_str(), &row_of));
            let mut entry = QueueEntry::new(name.clone(), definition);
            self.queues.share(&mut entry);
            let schedule = entry.attributes.schedule.as_deref();
            rows.extend(
                self.schedules
                    .change(&name, schedule, self.shared.to_wall(now)),
            );
            let queue_state =
                QueueState::new(name, Arc::clone(&entry.attributes), &Counts::default());
            // It is asked below, and nothing is on it.
            queue_state.rest();
            // The queue state first: the store reports the queue's first change to it.
            self.shared.add_queue_state(Arc::clone(&queue_state));
            made.push((entry, queue_state));
        }
        made
    }

    /// Forgets queues that could not be made durable.
    pub(crate) fn give_up_queues(&self, made: &[NewQueue]) {
        for (entry, _) in made {
            self.shared.remove_queue_state(&entry.name);
        }
    }

    /// Puts queues in force that are durable.
    pub(crate) fn queues_in_force(&mut self, made: Vec<NewQueue>, now: Timestamp) {
        for (entry, queue_state) in made {
            let schedule = entry.attributes.schedule.as_deref();
            self.schedules
                .define(&entry.name, schedule, self.shared.to_wall(now));
            self.ready.push(&entry.name);
            self.queues.insert(entry);
            self.update_memberships(&queue_state.name, now);
            // Puts may have become durable together with the definition.
            if !queue_state.wakeups().is_clean() {
                self.absorb(&queue_state, now);
            }
            self.sweep.add(queue_state);
        }
    }

    pub(crate) fn alter_queue(
        &mut self,
        name: QueueName,
        patch: &QueuePatch,
        now: Timestamp,
    ) -> Result<Staged<QueueView>, ApiError> {
        let entry = self.queues.get(&name);
        let entry = entry.ok_or_else(|| self.shared.unknown_queue(&name))?;
        let mut definition = entry.definition.clone();
        definition.alter(patch);
        self.check_queue(&name, &definition)?;
        let (before, after) = (entry.attributes.entries(), definition.resolve().entries());
        let dropped = dropped_parts(&before, &after, |name| patch.sets(name));
        let staged = self.stage_definitions(Vec::new(), vec![(name.clone(), definition)], now);
        Ok(staged.then(move |manager, now| {
            manager.defined("queue", name.as_str(), now);
            let mut view = manager.queue_view(&name, now)?;
            view.warnings.extend(dropped);
            Ok(view)
        }))
    }

    /// The rows that make another definition of a queue durable.
    pub(crate) fn queue_rows(
        &self,
        name: &QueueName,
        definition: &QueueDefinition,
        now: Timestamp,
    ) -> Vec<RecordChange> {
        let row_of = QueueRow {
            definition: definition.clone(),
            paused: self.queues.get(name).is_some_and(|entry| entry.paused),
        };
        let attributes = definition.resolve();
        let schedule = attributes.schedule.as_deref();
        let mut rows = vec![row(RecordKind::Queue, name.as_str(), &row_of)];
        rows.extend(
            self.schedules
                .change(name, schedule, self.shared.to_wall(now)),
        );
        if let Some(entry) = self.queues.get(name) {
            let mut gate = entry.gate.clone();
            gate.attributes_changed(&entry.attributes, &attributes);
            let control = gate.take_control_change();
            rows.extend(control.map(|record| row(RecordKind::Control, name.as_str(), &record)));
        }
        rows
    }

    /// Puts another definition of a queue in force that is durable, and has the queue asked.
    pub(crate) fn queue_in_force(
        &mut self,
        name: &QueueName,
        definition: QueueDefinition,
        now: Timestamp,
    ) {
        let attributes = definition.resolve();
        let before = self.queues.get(name);
        let before = before.map(|entry| Arc::clone(&entry.attributes));
        self.queues.define(name, definition);
        self.update_memberships(name, now);
        let goes_on = self.schedules.define(
            name,
            attributes.schedule.as_deref(),
            self.shared.to_wall(now),
        );
        if attributes.schedule.is_none() {
            self.turn_alarm(name, Alarm::ScheduleUnserved, None, now);
        }
        if !goes_on {
            // What could not be put is not to be put any more.
            self.turn_alarm(name, Alarm::ScheduleRefused, None, now);
        }
        if let Some(entry) = self.queues.get_mut(name) {
            if let Some(queue_state) = self.shared.queue_state(name) {
                queue_state.attributes.store(Arc::clone(&entry.attributes));
            }
            // What a running task works by has changed: it ends at its next boundary, and the next
            // start goes by the new definition.
            if before.is_some_and(|before| before != entry.attributes) {
                self.stop_tasks(|running| running.queue == *name);
            }
        }
        self.write_control(name);
        self.ready.push(name);
        self.check_alarms(name, now);
    }

    /// The queue table has changed: the queue joins or leaves a target and the receivers of alarms.
    pub(crate) fn update_memberships(&mut self, queue: &QueueName, now: Timestamp) {
        self.bindings_changed();
        self.update_target_of(queue, now);
        self.update_alarm_queue(queue, now);
        self.update_backout_queue_of(queue);
        self.update_home_of(queue, now);
    }

    fn check_queue(&self, name: &QueueName, definition: &QueueDefinition) -> Result<(), ApiError> {
        // Handler tests have no other manager: a local queue of the whole name stands in for its.
        let stands_in = self.shared.probe.is_some().then(|| name.local());
        let mut faults = definition.check_for(stands_in.as_ref().unwrap_or(name));
        faults.extend(self.backout_circle(name, definition));
        faults.extend(self.home_fault(name, definition));
        faults.extend(self.usage_fault(name, definition));
        if faults.is_empty() {
            return Ok(());
        }
        Err(invalid(format!("queue \"{name}\" is not valid"), faults))
    }

    /// A chain of backout queues that comes back to the queue itself: its poison would go round for
    /// ever, since moves by the manager are exempt from the hop limit.
    pub(crate) fn backout_circle(
        &self,
        name: &QueueName,
        definition: &QueueDefinition,
    ) -> Option<Fault> {
        circle(name, |queue| {
            if queue == name {
                return definition.resolve().backout_queue;
            }
            self.queues.get(queue)?.attributes.backout_queue.clone()
        })
    }

    pub(crate) fn delete_queue(
        &self,
        queue: QueueName,
        now: Timestamp,
    ) -> Result<Staged<()>, ApiError> {
        let name = &queue;
        let entry = self
            .queues
            .get(name)
            .ok_or_else(|| self.shared.unknown_queue(name))?;
        if name.is_reserved() {
            return Err(reserved(name));
        }
        if let Some(channel) = self.transmissions.by_queue.get(name) {
            let channel = &channel.name;
            let text = format!("queue \"{name}\" belongs to channel \"{channel}\"; delete that");
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        self.shared.check_no_move(name)?;
        if entry.gate.running() > 0 {
            return Err(ApiError::new(
                Code::QueueInUse,
                format!(
                    "queue \"{name}\" has {} in process; pause it and wait for the end",
                    number_of(u64::from(entry.gate.running()), "task")
                ),
            ));
        }
        Ok(self.stage_deletion(queue, now))
    }

    pub(super) fn stage_deletion(&self, queue: QueueName, now: Timestamp) -> Staged<()> {
        let name = &queue;
        let delete = |kind| RecordChange {
            kind,
            name: name.to_string(),
            value: None,
        };
        let mut rows = vec![delete(RecordKind::Queue), delete(RecordKind::Control)];
        rows.extend(self.schedules.change(name, None, now));
        rows.extend(self.homes.deletion(name));
        Staged::write(rows)
            .freezing(name)
            .then(move |manager, now| {
                manager.forget_queue(&queue, now);
                Ok(())
            })
    }

    fn forget_queue(&mut self, name: &QueueName, now: Timestamp) {
        self.schedules.define(name, None, now);
        let raised = self
            .queues
            .remove(name)
            .map(|mut entry| entry.watch.take_raised());
        self.forget_alarms(name, raised.unwrap_or_default(), now);
        self.update_memberships(name, now);
        self.shared.remove_queue_state(name);
        self.ready.forget(name);
        self.ledger.forget(name);
        self.machines.forget(name);
        self.notes.remove(name);
        self.defined("queue", name.as_str(), now);
    }
}

/// A chain of backout queues that comes back to the queue where it began. `next` answers the
/// backout queue of a queue.
pub(crate) fn circle(
    name: &QueueName,
    next: impl Fn(&QueueName) -> Option<QueueName>,
) -> Option<Fault> {
    // Its own backout queue is a fault of another kind.
    let first = next(name).filter(|queue| queue != name)?;
    let mut queue = first.clone();
    for _ in 0..MAX_BACKOUT_CHAIN {
        let after = next(&queue)?;
        if after == *name {
            // Only `first` is in this definition. The caller may not see the rest of the chain.
            let message = format!(
                "leads back to \"{name}\" by way of \"{first}\", so poison would go round for \
                 ever; name another, or \"\""
            );
            return Some(Fault::new("backout-queue", message));
        }
        queue = after;
    }
    None
}

fn reserved(name: &QueueName) -> ApiError {
    ApiError::new(
        Code::ReservedName,
        format!("queue \"{name}\" is the queue manager's own; choose a name without \"oncue.\""),
    )
}
