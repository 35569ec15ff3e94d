//! Defines, alters and deletes queues.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::alarm::{Alarm, Change};
use oncue_core::code::Code;
use oncue_core::definition::{
    Conditional, Patch as _, QueueDefinition, QueuePatch, Usage, dropped_parts,
};
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::queue::Counts;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind};

use super::cron::cron_fault;
use super::{check_precondition, invalid};
use crate::contract::command::{Answer, Command};
use crate::contract::error::ApiError;
use crate::contract::status::QueueView;
use crate::queues::QueueState;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::channels::ChannelTable;
use crate::scheduler::context::Context;
use crate::scheduler::dead_letter_alarms::{former_holder, former_holder_row};
use crate::scheduler::declared;
use crate::scheduler::declared::conflicts::{
    attribute_faults, lifetime_fault, limit_faults, restore_declared_defaults,
};
use crate::scheduler::exchanges::{with_manifest_bindings, with_unbound};
use crate::scheduler::homes::holds::{deletion_refusal, home_fault};
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::{delete_row, queue_row, row};
use crate::scheduler::schedules::Schedules;
use crate::scheduler::staged::{Staged, answering};

/// The reply channel for a request to define a queue. The reply holds a description of the queue,
/// and whether the queue was newly created.
type DefineAnswer = Answer<Result<(QueueView, bool), ApiError>>;

/// A queue that is being created: the scheduler's private state for it, and the state shared with
/// other threads.
pub(crate) type NewQueue = (QueueEntry, Arc<QueueState>);

impl Manager {
    /// Creates or alters a queue. Consecutive commands that create queues are combined into one
    /// write, so that many queues can be set up quickly.
    pub(crate) fn define_queues(
        &mut self,
        name: QueueName,
        change: Conditional<QueuePatch>,
        answer: DefineAnswer,
        now: Timestamp,
    ) -> Staged<()> {
        if self.cx.catalog.queues.get(&name).is_some() {
            let altered = match lifetime_fault(&self.shared, &name) {
                Some(fault) => {
                    let text = format!("queue \"{name}\" {}", fault.message);
                    Err(ApiError::new(Code::InequivalentDeclaration, text))
                }
                None => self.alter_queue(name, &change, now),
            };
            let not_new =
                |staged: Staged<QueueView>| staged.finally(|_, view, _| Ok((view?, false)));
            return answering(altered.map(not_new), answer);
        }
        let (mut new, mut answers) = (Vec::new(), BTreeMap::new());
        let mut next = Some(Command::DefineQueue(name, change, answer));
        while let Some(Command::DefineQueue(name, change, answer)) = next {
            let definition = new_definition(&self.cx.catalog, &name, &change.patch);
            let checked = match name.is_reserved() {
                true => Err(reserved(&name)),
                false => check_queue(
                    &self.cx,
                    &self.channels,
                    &self.schedules,
                    &name,
                    &definition,
                ),
            };
            let is_met = check_precondition("queue", name.as_str(), &change.precondition, &[]);
            if let Err(error) = is_met.and(checked) {
                let _ = answer.send(Err(error));
            } else {
                new.push((name.clone(), definition));
                answers.insert(name, answer);
            }
            next = self.next_new_queue(&answers);
        }
        let staged = self.stage_definitions(Vec::new(), new, now);
        with_manifest_bindings(&self.cx, staged).finally(|manager, made, now| {
            for (name, answer) in answers {
                let _ = answer.send(made.clone().and_then(|()| {
                    manager.cx.announce("queue", name.as_str(), now);
                    Ok((manager.queue_view(&name, now)?, true))
                }));
            }
            Ok(())
        })
    }

    /// Dequeues the next scheduler command if it can join `gathered`, a batch of queue creations
    /// that are committed together.
    fn next_new_queue(&mut self, gathered: &BTreeMap<QueueName, DefineAnswer>) -> Option<Command> {
        // A command can join only if it creates a queue that is new, is not in the batch yet, and
        // has no backout queue.
        let Command::DefineQueue(name, change, _) = self.commands.waiting.front()? else {
            return None;
        };
        let definition = new_definition(&self.cx.catalog, name, &change.patch);
        let joins = self.cx.catalog.queues.get(name).is_none()
            && !gathered.contains_key(name)
            && definition.overlay.backout_queue.is_none()
            && definition.base.backout_queue.is_none();
        self.commands.waiting.pop_front_if(|_| joins)
    }

    /// Registers new queues with the scheduler after their definitions have been stored.
    pub(crate) fn install_new_queues(&mut self, made: Vec<NewQueue>, now: Timestamp) {
        for (entry, queue_state) in made {
            let schedule = entry.attributes.schedule.as_deref();
            self.schedules
                .define(&entry.name, schedule, self.shared.to_wall(now));
            self.cx.ready.push(&entry.name);
            self.cx.catalog.queues.insert(entry);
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
        change: &Conditional<QueuePatch>,
        now: Timestamp,
    ) -> Result<Staged<QueueView>, ApiError> {
        let entry = self.cx.catalog.queue(&name)?;
        let (before, patch) = (entry.attributes.entries(), &change.patch);
        check_precondition("queue", name.as_str(), &change.precondition, &before)?;
        let mut definition = entry.definition.clone();
        definition.alter(patch);
        restore_declared_defaults(&self.shared, &name, patch, &mut definition);
        check_queue(
            &self.cx,
            &self.channels,
            &self.schedules,
            &name,
            &definition,
        )?;
        let after = definition.resolve().entries();
        let dropped = dropped_parts(&before, &after, |name| patch.sets(name));
        let was_normal = entry.attributes.usage == Usage::Normal;
        let staged = self.stage_definitions(Vec::new(), vec![(name.clone(), definition)], now);
        Ok(staged.then(move |manager, now| {
            manager.cx.announce("queue", name.as_str(), now);
            let mut view = manager.queue_view(&name, now)?;
            view.warnings.extend(dropped);
            if was_normal && view.attributes.usage == Usage::Transmission && view.depth > 0 {
                view.warnings.push(format!(
                    "queue \"{name}\" is now a transmission queue, but already has {count}. A \
                     channel would dead-letter any message that is not addressed to a remote \
                     queue. To consume the messages locally, set usage=normal before you define a \
                     channel for this queue",
                    count = number_of(view.depth, "message")
                ));
            }
            Ok(view)
        }))
    }

    /// Applies a queue's changed definition in memory after it has been stored, and makes the
    /// scheduler reevaluate the queue's trigger.
    pub(super) fn install_queue(
        &mut self,
        name: &QueueName,
        definition: QueueDefinition,
        now: Timestamp,
    ) {
        let attributes = definition.resolve();
        let before = self.cx.catalog.queues.get(name);
        let before = before.map(|entry| Arc::clone(&entry.attributes));
        let backout = attributes.backout_queue.as_ref();
        if let Some(holder) = former_holder(&self.cx.catalog, name, backout) {
            self.shared.failing.keep_holder(&holder);
        }
        self.cx.catalog.queues.define(name, definition);
        self.update_memberships(name, now);
        let schedule = attributes.schedule.as_deref();
        let goes_on = (self.schedules).redefine(&mut self.cx, name, schedule, now);
        let cx = &mut self.cx;
        if attributes.schedule.is_none() {
            cx.set_queue_alarm(name, Alarm::ScheduleUnserved, None, now);
        }
        if !goes_on {
            // No rejected put is due any longer.
            cx.set_queue_alarm(name, Alarm::ScheduleRefused, None, now);
        }
        if let Some(entry) = self.cx.catalog.queues.get_mut(name) {
            if let Some(queue_state) = self.shared.queue_state(name) {
                queue_state.renew_if_kept(now);
                let old = queue_state.attributes.load_full();
                (self.shared.key_history).redefined(name, &old, &entry.attributes, now);
                queue_state.attributes.store(Arc::clone(&entry.attributes));
                if self.shared.consumers.count(name) > 0 {
                    // Enabling `get` resumes subscriptions, and a new home ends them.
                    queue_state.arrivals.notify_waiters();
                }
            }
            // Running tasks use the old attributes, so stop them after their current unit of work.
            // The next task uses the new definition.
            if before.is_some_and(|before| before != entry.attributes) {
                self.cx.tasks.stop_where(|running| running.queue == *name);
            }
        }
        self.cx.write_control(name);
        self.cx.ready.push(name);
        self.check_alarms(name, now);
    }

    /// Updates the scheduler's per-queue bookkeeping after `queue` was defined, altered or deleted.
    /// This covers workers, external services, alarms and queue moves.
    pub(crate) fn update_memberships(&mut self, queue: &QueueName, now: Timestamp) {
        self.machines.bindings_changed(&self.cx.catalog);
        self.targets.update_queue(&mut self.cx, queue, now);
        self.cx.update_alarm_receiver(queue, now);
        self.dead_letters.update_queue(&self.cx.catalog, queue);
        self.homes.update_queue(&mut self.cx, queue, now);
    }

    pub(crate) fn delete_queue(
        &self,
        queue: QueueName,
        now: Timestamp,
    ) -> Result<Staged<()>, ApiError> {
        let name = &queue;
        let entry = self.cx.catalog.queue(name);
        let entry = entry.map_err(|error| error.with_fix("there is nothing to delete"))?;
        if name.is_reserved() {
            let text = format!("queue \"{name}\" is a system queue and cannot be deleted");
            return Err(ApiError::new(Code::ReservedName, text));
        }
        if let Some(channel) = self.channels.by_queue.get(name) {
            let channel = &channel.name;
            let text = format!(
                "queue \"{name}\" belongs to channel \"{channel}\"; delete the channel instead"
            );
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        self.shared.check_no_move(name)?;
        if let Some(text) = deletion_refusal(&self.cx, entry) {
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        if entry.gate.running() > 0 {
            let text = format!(
                "queue \"{name}\" has {tasks} running; pause the queue and wait until none is \
                 running",
                tasks = number_of(u64::from(entry.gate.running()), "task")
            );
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        Ok(self.stage_deletion(queue, now))
    }

    pub(super) fn stage_deletion(&self, queue: QueueName, now: Timestamp) -> Staged<()> {
        self.stage_deletions(vec![queue], now)
    }

    /// Prepares one write that deletes several empty queues.
    pub(crate) fn stage_deletions(&self, queues: Vec<QueueName>, now: Timestamp) -> Staged<()> {
        let mut rows = Vec::new();
        for name in &queues {
            let delete = |kind| delete_row(kind, name.to_string());
            rows.extend([delete(RecordKind::Queue), delete(RecordKind::Control)]);
            rows.extend(self.schedules.change(name, None, now));
            rows.extend(self.homes.deletion(name));
            rows.extend(self.cx.consumed.deletion(name));
            rows.extend(self.dead_letters.deletion(&self.cx.catalog, name));
            rows.extend(declared::row_deletion(&self.shared, name));
        }
        let staged = queues.iter().fold(Staged::write(rows), Staged::freezing);
        let staged = with_unbound(&self.cx, staged, &queues);
        staged.after(move |manager, now| {
            for queue in &queues {
                manager.forget_queue(queue, now);
            }
        })
    }

    fn forget_queue(&mut self, name: &QueueName, now: Timestamp) {
        self.schedules.define(name, None, now);
        self.cx.consumed.forget(name);
        self.stalls.end(&mut self.cx, name, now);
        if let Some(holder) = former_holder(&self.cx.catalog, name, None) {
            self.shared.failing.keep_holder(&holder);
        }
        if let Some(mut entry) = self.cx.catalog.queues.remove(name) {
            let raised = entry.watch.take_raised().into_iter();
            let cleared = raised.filter_map(|alarm| Change::between(alarm, true, None));
            self.cx.report_alarms(name, cleared, now);
        }
        self.update_memberships(name, now);
        let queue_state = self.shared.queue_state(name);
        self.shared.remove_queue_state(name);
        self.cx.ready.forget(name);
        self.machines.forget(name);
        self.notes.by_queue.remove(name);
        if let Some(queue_state) = &queue_state {
            self.declared.forget(&self.cx.shared, queue_state);
        }
        if !queue_state.is_some_and(|it| declared::is_temporary(&it)) {
            self.cx.announce("queue", name.as_str(), now);
        }
    }
}

pub(crate) fn new_definition(
    catalog: &Catalog,
    name: &QueueName,
    patch: &QueuePatch,
) -> QueueDefinition {
    let mut definition = catalog.queue_of_manifest(name);
    definition.alter(patch);
    definition
}

/// Creates the in-memory state for each queue in `new`, and appends the store changes that save
/// those queues to `rows`.
pub(super) fn prepare_queues(
    catalog: &mut Catalog,
    schedules: &Schedules,
    new: Vec<(QueueName, QueueDefinition)>,
    rows: &mut Vec<RecordChange>,
    now: Timestamp,
) -> Vec<NewQueue> {
    let mut made = Vec::with_capacity(new.len());
    for (name, definition) in new {
        rows.push(queue_row(&name, &definition, false));
        let mut entry = QueueEntry::new(name.clone(), definition);
        catalog.queues.share(&mut entry);
        let schedule = entry.attributes.schedule.as_deref();
        rows.extend(schedules.change(&name, schedule, catalog.shared.to_wall(now)));
        let queue_state = QueueState::new(name, Arc::clone(&entry.attributes), &Counts::default());
        // The queue is empty, and is evaluated when it is installed.
        queue_state.rest();
        // Register the queue state first, because the store reports the queue's first change to it.
        catalog.shared.add_queue_state(Arc::clone(&queue_state));
        made.push((entry, queue_state));
    }
    made
}

/// Returns the store changes that save a queue's altered definition, along with any resulting
/// changes to its schedule and trigger state.
pub(super) fn queue_rows(
    catalog: &Catalog,
    schedules: &Schedules,
    name: &QueueName,
    definition: &QueueDefinition,
    now: Timestamp,
) -> Vec<RecordChange> {
    // If the queue's backout queue changes, the old one is recorded too, because it may still hold
    // dead letters.
    let paused = catalog.queues.get(name).is_some_and(|entry| entry.paused);
    let attributes = definition.resolve();
    let schedule = attributes.schedule.as_deref();
    let mut rows = vec![queue_row(name, definition, paused)];
    let former = former_holder(catalog, name, attributes.backout_queue.as_ref());
    rows.extend(former.as_ref().map(former_holder_row));
    rows.extend(schedules.change(name, schedule, catalog.shared.to_wall(now)));
    if let Some(entry) = catalog.queues.get(name) {
        let mut gate = entry.gate.clone();
        gate.attributes_changed(&entry.attributes, &attributes);
        let control = gate.take_control_change();
        rows.extend(control.map(|record| row(RecordKind::Control, name.as_str(), &record)));
    }
    rows
}

pub(crate) fn check_queue(
    cx: &Context,
    channels: &ChannelTable,
    schedules: &Schedules,
    name: &QueueName,
    definition: &QueueDefinition,
) -> Result<(), ApiError> {
    // Handler tests have no remote manager, so a local queue named QUEUE@MANAGER stands in for the
    // remote queue.
    let stands_in = cx.shared.probe.is_some().then(|| name.local());
    let mut faults = definition.check_for(stands_in.as_ref().unwrap_or(name));
    faults.extend(cx.catalog.backout_cycle(name, definition));
    faults.extend(cron_fault(&cx.catalog, name, definition));
    faults.extend(home_fault(cx, schedules, name, definition));
    faults.extend(declared::home_fault(&cx.shared, name, definition));
    faults.extend(attribute_faults(&cx.catalog, name, definition));
    faults.extend(limit_faults(&cx.shared, name, definition));
    faults.extend(channels.usage_fault(name, definition));
    faults.extend(cx.shared.encoded_name_fault(name));
    if faults.is_empty() {
        return Ok(());
    }
    Err(invalid(format!("queue \"{name}\" is not valid"), faults))
}

pub(crate) fn reserved(name: &QueueName) -> ApiError {
    let text = format!(
        "queue \"{name}\" is reserved for the queue manager; choose a name without \"oncue.\""
    );
    ApiError::new(Code::ReservedName, text)
}
