//! Process definitions are made, altered and deleted, and the queues bound to them hear of it.

use std::sync::Arc;

use oncue_core::definition::{Patch as _, ProcessDefinition, ProcessPatch, dropped_parts};
use oncue_core::names::ProcessName;
use oncue_core::process_table::ProcessEntry;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind};

use super::{invalid, unknown_process};
use crate::contract::error::ApiError;
use crate::contract::status::ProcessView;
use crate::scheduler::catalog::{Catalog, announce_change};
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::{ProcessRow, delete_row, row};
use crate::scheduler::staged::Staged;
use crate::scheduler::views::process_view;

impl Manager {
    pub(crate) fn define_process(
        &mut self,
        name: ProcessName,
        patch: &ProcessPatch,
        now: Timestamp,
    ) -> Result<Staged<(ProcessView, bool)>, ApiError> {
        let known = self
            .cx
            .catalog
            .processes
            .get(&name)
            .map(|entry| entry.definition.clone());
        let made = known.is_none();
        let mut definition = known.unwrap_or_else(|| self.cx.catalog.process_of_manifest(&name));
        let before = definition.resolve().entries();
        definition.alter(patch);
        let after = definition.resolve().entries();
        let dropped = dropped_parts(&before, &after, |name| patch.sets(name));
        let faults = definition.check();
        if !faults.is_empty() {
            return Err(invalid(format!("process \"{name}\" is not valid"), faults));
        }
        self.machines.check_capacity(&name, &definition)?;
        let staged = self.stage_definitions(vec![(name.clone(), definition)], Vec::new(), now);
        Ok(staged.then(move |manager, now| {
            announce_change(&manager.shared, "process", name.as_str(), now);
            let mut view = process_view(&manager.cx, &name)?;
            view.warnings.extend(dropped);
            Ok((view, made))
        }))
    }

    pub(crate) fn alter_process(
        &mut self,
        name: ProcessName,
        patch: &ProcessPatch,
        now: Timestamp,
    ) -> Result<Staged<ProcessView>, ApiError> {
        if self.cx.catalog.processes.get(&name).is_none() {
            return Err(unknown_process(&name));
        }
        let staged = self.define_process(name, patch, now)?;
        Ok(staged.finally(|_, result, _| result.map(|(view, _)| view)))
    }

    /// Puts a durable process definition into effect, and schedules the queues bound to it.
    pub(super) fn install_process(&mut self, name: &ProcessName, definition: ProcessDefinition) {
        let attributes = definition.resolve();
        let before = self.cx.catalog.processes.get(name);
        let before = before.map(|entry| Arc::clone(&entry.attributes));
        match self.cx.catalog.processes.get_mut(name) {
            Some(entry) => entry.define(definition),
            None => {
                self.cx
                    .catalog
                    .processes
                    .insert(name.clone(), ProcessEntry::new(definition));
            }
        }
        if before.is_some_and(|before| *before != attributes) {
            self.cx.tasks.stop_where(|running| running.process == *name);
        }
        self.refresh_components();
        self.cx.clear_holds_of(name);
    }

    /// Looks up every process definition's component anew. The queues of those that changed are
    /// asked afresh; all others keep their holds, back-offs and alarms.
    pub(crate) fn refresh_components(&mut self) {
        let changed = self.cx.catalog.resolve_components(self.cx.ran);
        self.machines.processes_changed(&self.cx.catalog);
        self.cx
            .clear_holds_where(|process| changed.contains(process));
    }
}

/// Returns the row that stores a process definition.
pub(super) fn process_row(
    catalog: &Catalog,
    name: &ProcessName,
    definition: &ProcessDefinition,
) -> RecordChange {
    let row_of = ProcessRow {
        definition: definition.clone(),
        paused: catalog
            .processes
            .get(name)
            .is_some_and(|entry| entry.paused),
    };
    row(RecordKind::Process, name.as_str(), &row_of)
}

pub(crate) fn delete_process(catalog: &Catalog, name: ProcessName) -> Result<Staged<()>, ApiError> {
    if catalog.processes.get(&name).is_none() {
        return Err(unknown_process(&name));
    }
    Ok(
        stage_process_removal(name.clone()).then(move |manager, now| {
            announce_change(&manager.shared, "process", name.as_str(), now);
            Ok(())
        }),
    )
}

pub(crate) fn stage_process_removal(name: ProcessName) -> Staged<()> {
    let record = delete_row(RecordKind::Process, name.to_string());
    Staged::write(vec![record]).then(move |manager, _| {
        manager.cx.catalog.processes.remove(&name);
        manager.machines.processes_changed(&manager.cx.catalog);
        manager
            .cx
            .tasks
            .stop_where(|running| running.process == name);
        manager.cx.clear_holds_of(&name);
        Ok(())
    })
}
