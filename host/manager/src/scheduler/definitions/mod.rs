//! Prepares the writes for commands that change definitions, pause or resume, or turn a trigger on
//! or off. [`super::commands`] runs them.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::canary::canary;
use oncue_core::code::Code;
use oncue_core::definition::{Fault, Precondition, ProcessDefinition, QueueDefinition, Raw};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind};

use self::databases::grant_row;
use self::queues::{prepare_queues, queue_rows};
use super::catalog::Catalog;
use super::context::Context;
use super::declared::{repair, row_tombstone};
use super::main_loop::Manager;
use super::rows::{HOST_ROW, HostRow, TASKS_PER_START, process_row, queue_row, row};
use super::staged::Staged;
use crate::contract::command::PauseTarget;
use crate::contract::error::ApiError;
use crate::contract::status::QueueView;

pub(super) mod channels;
pub(super) mod cron;
pub(super) mod databases;
pub(super) mod processes;
pub(super) mod queues;

impl Manager {
    /// Prepares one commit that creates or replaces validated process and queue definitions.
    /// Unchanged queues are skipped.
    ///
    /// After the commit, the processes are installed before the queues that refer to them.
    pub(super) fn stage_definitions(
        &mut self,
        processes: Vec<(ProcessName, ProcessDefinition)>,
        queues: Vec<(QueueName, QueueDefinition)>,
        now: Timestamp,
    ) -> Staged<()> {
        let mut rows = Vec::new();
        for (name, definition) in &processes {
            let known = self.cx.catalog.processes.get(name);
            let paused = known.is_some_and(|entry| entry.paused);
            rows.push(process_row(name, definition, paused));
        }
        let granted = (processes.iter()).find_map(|(_, it)| it.resolve().grants.database);
        if granted.is_some() {
            rows.push(grant_row(granted.as_ref()));
        }
        let mut frozen = BTreeSet::new();
        let (mut altered, mut new) = (Vec::new(), Vec::new());
        for (name, definition) in queues {
            match self.cx.catalog.queues.get(&name) {
                None => new.push((name, definition)),
                Some(entry) if entry.definition == definition => {}
                Some(_) => {
                    let its_rows =
                        queue_rows(&self.cx.catalog, &self.schedules, &name, &definition, now);
                    // The extra rows are ones that the scheduler also writes, so freeze the queue.
                    if its_rows.len() > 1 {
                        frozen.insert(name.clone());
                    }
                    rows.extend(its_rows);
                    altered.push((name, definition));
                }
            }
        }
        rows.extend(former_windows_row(&self.cx, &altered, now));
        if new.iter().any(|(name, _)| name.is_encoded()) {
            self.shared.mark_for_amqp();
        }
        if !new.is_empty() && self.shared.amqp_gate.is_used() {
            rows.extend(new.iter().map(|(name, _)| row_tombstone(name)));
        }
        let made = prepare_queues(&mut self.cx.catalog, &self.schedules, new, &mut rows, now);
        let staged = Staged {
            frozen,
            ..Staged::write(rows)
        };
        staged.finally(|manager, written, now| {
            if written.is_err() {
                for (entry, _) in &made {
                    manager.shared.remove_queue_state(&entry.name);
                }
                return written;
            }
            if granted.is_some() {
                manager.shared.set_granted_database(granted);
            }
            for (name, definition) in processes {
                manager.install_process(&name, definition);
            }
            manager.install_new_queues(made, now);
            for (name, definition) in altered {
                manager.install_queue(&name, definition, now);
            }
            Ok(())
        })
    }

    fn set_paused(&mut self, target: &PauseTarget, paused: bool) {
        match target {
            PauseTarget::Host => {
                self.cx.catalog.host.paused = paused;
                self.shared.consumers.pause_host(paused);
                if !paused {
                    repair::confirm(&mut self.cx);
                }
                self.declared.renew_all(&self.shared, self.shared.now());
                self.cx.tasks.stop_where(|_| paused);
                self.evaluate_all();
            }
            PauseTarget::Queue(name) => {
                if let Some(entry) = self.cx.catalog.queues.get_mut(name) {
                    entry.paused = paused;
                    entry.gate.clear_hold();
                }
                if let Some(queue_state) = self.shared.queue_state(name) {
                    self.shared.consumers.pause_queue(&queue_state, paused);
                    if let Some(declared) = &queue_state.declared {
                        declared.note_use(self.shared.now());
                    }
                }
                self.cx.tasks.stop_where(|it| paused && it.queue == *name);
                if !canary("resume-asks-no-rule") {
                    self.cx.ready.push(name);
                }
            }
            PauseTarget::Process(name) => {
                if let Some(entry) = self.cx.catalog.processes.get_mut(name) {
                    entry.paused = paused;
                }
                self.cx.tasks.stop_where(|it| paused && it.process == *name);
                self.cx.clear_holds_of(name);
            }
        }
    }
}

pub(super) fn pause(
    cx: &Context,
    target: PauseTarget,
    paused: bool,
) -> Result<Staged<()>, ApiError> {
    let change = match &target {
        PauseTarget::Host => {
            let starts = cx.tasks.next_id.0 / TASKS_PER_START;
            row(RecordKind::Host, HOST_ROW, &HostRow { paused, starts })
        }
        PauseTarget::Queue(name) => queue_row(name, &cx.catalog.queue(name)?.definition, paused),
        PauseTarget::Process(name) => {
            process_row(name, &cx.catalog.process(name)?.definition, paused)
        }
    };
    let mut changes = vec![change];
    if matches!(target, PauseTarget::Host) && !paused {
        changes.extend(repair::confirmation(&cx.shared));
    }
    Ok(Staged::write(changes).after(move |manager, _| manager.set_paused(&target, paused)))
}

/// Turns a queue's trigger on or off in memory, and prepares the commit that saves the change.
///
/// The queue starts no task until the commit completes. If the commit fails, the change is undone.
pub(super) fn set_trigger(
    catalog: &mut Catalog,
    name: QueueName,
    on: bool,
) -> Result<Staged<QueueView>, ApiError> {
    let entry = catalog.queues.get_mut(&name);
    let entry = entry.ok_or_else(|| catalog.shared.unknown_queue(&name))?;
    let before = entry.gate.control_record();
    entry.gate.set_control(on);
    let change = entry.gate.take_control_change();
    let change = change.map(|record| row(RecordKind::Control, name.as_str(), &record));
    let staged = Staged::write(change.into_iter().collect()).freezing(&name);
    Ok(staged.finally(move |manager, written, now| {
        if let (Err(_), Some(entry)) = (&written, manager.cx.catalog.queues.get_mut(&name)) {
            let attributes = Arc::clone(&entry.attributes);
            entry.gate.put_control_back(before, &attributes);
        }
        written?;
        manager.cx.tasks.stop_where(|it| !on && it.queue == name);
        manager.cx.ready.push(&name);
        manager.queue_view(&name, now)
    }))
}

fn invalid(what: String, faults: Vec<Fault>) -> ApiError {
    ApiError::with_faults(Code::InvalidDefinition, what, faults)
}

/// Fails unless `entries`, the attribute values of a definition, meet `precondition`.
fn check_precondition(
    kind: &str,
    name: &str,
    precondition: &Precondition,
    entries: &[(&'static str, Raw)],
) -> Result<(), ApiError> {
    let Some(attribute) = precondition.violation(entries) else {
        return Ok(());
    };
    let text = format!(
        "{kind} \"{name}\" was not changed, because another client changed its attribute \
         \"{attribute:.60}\" after you read it; try again"
    );
    Err(ApiError::new(Code::DefinitionsChanged, text))
}

/// Records the idempotency windows that `altered` changes, and returns the row to commit with the
/// definitions. If that commit fails, the recorded windows are the current ones, which is harmless.
fn former_windows_row(
    cx: &Context,
    altered: &[(QueueName, QueueDefinition)],
    now: Timestamp,
) -> Option<RecordChange> {
    let (windows, mut is_changed) = (&cx.shared.channels.windows, false);
    for (name, definition) in altered {
        if let Some(entry) = cx.catalog.queues.get(name) {
            let old = entry.attributes.idempotency_window;
            is_changed |= windows.change(name, old, definition.resolve().idempotency_window, now);
        }
    }
    is_changed.then(|| windows.row()).flatten()
}
