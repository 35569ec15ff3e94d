//! What each order of an operator writes and puts in force: definitions (`queues`, `processes`),
//! pauses, trigger control. [`super::orders`] carries them out.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::canary::canary;
use oncue_core::code::Code;
use oncue_core::definition::{Fault, ProcessDefinition, QueueDefinition};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::RecordKind;

use super::main_loop::Manager;
use super::rows::{HOST_ROW, HostRow, ProcessRow, QueueRow, TASKS_PER_START, row};
use super::staged::Staged;
use crate::contract::command::PauseTarget;
use crate::contract::error::ApiError;
use crate::contract::status::{HostEvent, QueueView};

mod channels;
mod processes;
mod queues;

pub(crate) use channels::{PlannedChannel, with_channels};
pub(crate) use queues::circle;

impl Manager {
    /// Makes or replaces definitions that are checked, in one write. Processes come into force
    /// first: queues name them. A queue whose definition is the same is left alone.
    pub(crate) fn stage_definitions(
        &mut self,
        processes: Vec<(ProcessName, ProcessDefinition)>,
        queues: Vec<(QueueName, QueueDefinition)>,
        now: Timestamp,
    ) -> Staged<()> {
        let mut rows = Vec::new();
        for (name, definition) in &processes {
            rows.push(self.process_row(name, definition));
        }
        let mut frozen = BTreeSet::new();
        let (mut altered, mut new) = (Vec::new(), Vec::new());
        for (name, definition) in queues {
            match self.queues.get(&name) {
                None => new.push((name, definition)),
                Some(entry) if entry.definition == definition => {}
                Some(_) => {
                    let its_rows = self.queue_rows(&name, &definition, now);
                    // Beside its definition, those that the loop writes too.
                    if its_rows.len() > 1 {
                        frozen.insert(name.clone());
                    }
                    rows.extend(its_rows);
                    altered.push((name, definition));
                }
            }
        }
        let made = self.prepare_queues(new, &mut rows, now);
        let staged = Staged {
            frozen,
            ..Staged::write(rows)
        };
        staged.finally(|manager, written, now| {
            written.inspect_err(|_| manager.give_up_queues(&made))?;
            for (name, definition) in processes {
                manager.process_in_force(&name, definition);
            }
            manager.queues_in_force(made, now);
            for (name, definition) in altered {
                manager.queue_in_force(&name, definition, now);
            }
            Ok(())
        })
    }

    pub(super) fn pause(&self, target: PauseTarget, paused: bool) -> Result<Staged<()>, ApiError> {
        let change = match &target {
            PauseTarget::Host => {
                let starts = self.next_task.0 / TASKS_PER_START;
                row(RecordKind::Host, HOST_ROW, &HostRow { paused, starts })
            }
            PauseTarget::Queue(name) => {
                let entry = self.queues.get(name);
                let entry = entry.ok_or_else(|| self.shared.unknown_queue(name))?;
                let definition = entry.definition.clone();
                row(
                    RecordKind::Queue,
                    name.as_str(),
                    &QueueRow { definition, paused },
                )
            }
            PauseTarget::Process(name) => {
                let entry = self.processes.get(name);
                let entry = entry.ok_or_else(|| unknown_process(name))?;
                let definition = entry.definition.clone();
                row(
                    RecordKind::Process,
                    name.as_str(),
                    &ProcessRow { definition, paused },
                )
            }
        };
        Ok(Staged::write(vec![change]).then(move |manager, _| {
            manager.pause_in_force(&target, paused);
            Ok(())
        }))
    }

    fn pause_in_force(&mut self, target: &PauseTarget, paused: bool) {
        match target {
            PauseTarget::Host => {
                self.host.paused = paused;
                self.stop_tasks(|_| paused);
                self.ask_all();
            }
            PauseTarget::Queue(name) => {
                if let Some(entry) = self.queues.get_mut(name) {
                    entry.paused = paused;
                    entry.gate.clear_hold();
                }
                self.stop_tasks(|running| paused && running.queue == *name);
                if !canary("resume-asks-no-rule") {
                    self.ready.push(name);
                }
            }
            PauseTarget::Process(name) => {
                if let Some(entry) = self.processes.get_mut(name) {
                    entry.paused = paused;
                }
                self.stop_tasks(|running| paused && running.process == *name);
                self.clear_holds_of(name);
            }
        }
    }

    /// The gate changes at once, since it makes the row; the queue is frozen until that is durable.
    pub(super) fn set_trigger(
        &mut self,
        name: QueueName,
        on: bool,
    ) -> Result<Staged<QueueView>, ApiError> {
        let entry = self.queues.get_mut(&name);
        let entry = entry.ok_or_else(|| self.shared.unknown_queue(&name))?;
        let before = entry.gate.control_record();
        entry.gate.set_control(on);
        let change = entry.gate.take_control_change();
        let change = change.map(|record| row(RecordKind::Control, name.as_str(), &record));
        let staged = Staged::write(change.into_iter().collect()).freezing(&name);
        Ok(staged.finally(move |manager, written, now| {
            if let (Err(_), Some(entry)) = (&written, manager.queues.get_mut(&name)) {
                let attributes = Arc::clone(&entry.attributes);
                entry.gate.put_control_back(before, &attributes);
            }
            written?;
            manager.stop_tasks(|running| !on && running.queue == name);
            manager.ready.push(&name);
            manager.queue_view(&name, now)
        }))
    }

    pub(crate) fn defined(&self, what: &'static str, name: &str, now: Timestamp) {
        tracing::info!(what, name, "definition changed");
        self.shared.emit(|| HostEvent::Defined {
            what,
            name: name.to_owned(),
            time: now,
        });
    }
}

fn invalid(what: String, faults: Vec<Fault>) -> ApiError {
    ApiError::with_faults(Code::InvalidDefinition, what, faults)
}

pub(crate) fn unknown_process(name: &ProcessName) -> ApiError {
    ApiError::new(
        Code::UnknownProcess,
        format!("process \"{name}\" is not defined; define it, or drop its plugin"),
    )
}
