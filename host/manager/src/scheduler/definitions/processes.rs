//! Defines, alters and deletes processes, and reschedules the queues that are bound to them.

use oncue_core::definition::{
    Conditional, Patch as _, ProcessDefinition, ProcessPatch, dropped_parts,
};
use oncue_core::names::ProcessName;
use oncue_core::process_table::ProcessEntry;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::RecordKind;

use super::{check_precondition, invalid};
use crate::contract::error::ApiError;
use crate::contract::status::ProcessView;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::delete_row;
use crate::scheduler::staged::Staged;
use crate::scheduler::views::process_view;

impl Manager {
    pub(crate) fn define_process(
        &mut self,
        name: ProcessName,
        change: &Conditional<ProcessPatch>,
        now: Timestamp,
    ) -> Result<Staged<(ProcessView, bool)>, ApiError> {
        let known = self.cx.catalog.processes.get(&name);
        let known = known.map(|entry| entry.definition.clone());
        let made = known.is_none();
        let mut definition = known.unwrap_or_else(|| self.cx.catalog.process_of_manifest(&name));
        let before = definition.resolve().entries();
        let (existing, patch) = (if made { &[] } else { &before[..] }, &change.patch);
        check_precondition("process", name.as_str(), &change.precondition, existing)?;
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
            manager.cx.announce("process", name.as_str(), now);
            let mut view = process_view(&manager.cx, &name)?;
            view.warnings.extend(dropped);
            Ok((view, made))
        }))
    }

    pub(crate) fn alter_process(
        &mut self,
        name: ProcessName,
        change: &Conditional<ProcessPatch>,
        now: Timestamp,
    ) -> Result<Staged<ProcessView>, ApiError> {
        self.cx.catalog.process(&name)?;
        let staged = self.define_process(name, change, now)?;
        Ok(staged.finally(|_, result, _| result.map(|(view, _)| view)))
    }

    /// Applies a process definition in memory after it has been stored, and makes the scheduler
    /// reevaluate the queues that use the process.
    pub(super) fn install_process(&mut self, name: &ProcessName, definition: ProcessDefinition) {
        let attributes = definition.resolve();
        let processes = &mut self.cx.catalog.processes;
        if let Some(entry) = processes.get_mut(name) {
            if *entry.attributes != attributes {
                self.cx.tasks.stop_where(|task| task.process == *name);
            }
            entry.define(definition);
        } else {
            processes.insert(name.clone(), ProcessEntry::new(definition));
        }
        self.refresh_components();
        self.cx.clear_holds_of(name);
    }

    /// Updates which WebAssembly component each process definition runs.
    ///
    /// If a process's component has changed, the scheduler tries again to start tasks for its
    /// queues. All other queues keep their back-off and alarms.
    pub(crate) fn refresh_components(&mut self) {
        let changed = self.cx.catalog.resolve_components(self.cx.ran);
        self.machines.processes_changed(&self.cx.catalog);
        self.cx.clear_holds_where(|it| changed.contains(it));
    }
}

pub(crate) fn delete_process(catalog: &Catalog, name: ProcessName) -> Result<Staged<()>, ApiError> {
    catalog.process(&name)?;
    let staged = stage_process_removal(name.clone());
    Ok(staged.after(move |manager, now| manager.cx.announce("process", name.as_str(), now)))
}

pub(crate) fn stage_process_removal(name: ProcessName) -> Staged<()> {
    let record = delete_row(RecordKind::Process, name.to_string());
    Staged::write(vec![record]).after(move |manager, _| {
        manager.cx.catalog.processes.remove(&name);
        manager.machines.processes_changed(&manager.cx.catalog);
        manager.cx.tasks.stop_where(|task| task.process == name);
        manager.cx.clear_holds_of(&name);
    })
}
