//! Process definitions are made, altered and deleted, and the queues bound to them hear of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::admission::Demand;
use oncue_core::code::Code;
use oncue_core::definition::{Patch as _, ProcessDefinition, ProcessPatch, dropped_parts};
use oncue_core::names::ProcessName;
use oncue_core::process_table::{ComponentState, ProcessEntry};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind};

use super::{invalid, unknown_process};
use crate::contract::error::ApiError;
use crate::contract::status::ProcessView;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::{ProcessRow, row};
use crate::scheduler::staged::Staged;

impl Manager {
    pub(crate) fn define_process(
        &mut self,
        name: ProcessName,
        patch: &ProcessPatch,
        now: Timestamp,
    ) -> Result<Staged<(ProcessView, bool)>, ApiError> {
        let known = self
            .processes
            .get(&name)
            .map(|entry| entry.definition.clone());
        let made = known.is_none();
        let mut definition = known.unwrap_or_else(|| self.process_of_manifest(&name));
        let before = definition.resolve().entries();
        definition.alter(patch);
        let after = definition.resolve().entries();
        let dropped = dropped_parts(&before, &after, |name| patch.sets(name));
        let faults = definition.check();
        if !faults.is_empty() {
            return Err(invalid(format!("process \"{name}\" is not valid"), faults));
        }
        self.check_capacity(&name, &definition)?;
        let staged = self.stage_definitions(vec![(name.clone(), definition)], Vec::new(), now);
        Ok(staged.then(move |manager, now| {
            manager.defined("process", name.as_str(), now);
            let mut view = manager.process_view(&name)?;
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
        if self.processes.get(&name).is_none() {
            return Err(unknown_process(&name));
        }
        let staged = self.define_process(name, patch, now)?;
        Ok(staged.finally(|_, result, _| result.map(|(view, _)| view)))
    }

    /// Refuses a process that could never start.
    pub(crate) fn check_capacity(
        &self,
        name: &ProcessName,
        definition: &ProcessDefinition,
    ) -> Result<(), ApiError> {
        let attributes = definition.resolve();
        let demand = Demand {
            memory: attributes.memory,
            fuel: attributes.fuel,
        };
        if let Err(refusal) = self.ledger.could_ever(demand)
            && (attributes.must_fit_host() || self.machines.ignores_runs_on)
        {
            return Err(ApiError::new(
                Code::OverCapacity,
                format!(
                    "process \"{name}\" can never start here: {}; lower it, or send it to larger \
                     workers with runs-on",
                    oncue_core::trigger::HoldReason::from(refusal)
                ),
            ));
        }
        Ok(())
    }

    /// The row that makes a process definition durable.
    pub(crate) fn process_row(
        &self,
        name: &ProcessName,
        definition: &ProcessDefinition,
    ) -> RecordChange {
        let row_of = ProcessRow {
            definition: definition.clone(),
            paused: self.processes.get(name).is_some_and(|entry| entry.paused),
        };
        row(RecordKind::Process, name.as_str(), &row_of)
    }

    /// Puts a process definition in force that is durable, and has the queues bound to it asked.
    pub(crate) fn process_in_force(&mut self, name: &ProcessName, definition: ProcessDefinition) {
        let attributes = definition.resolve();
        let before = self.processes.get(name);
        let before = before.map(|entry| Arc::clone(&entry.attributes));
        match self.processes.get_mut(name) {
            Some(entry) => entry.define(definition),
            None => {
                self.processes
                    .insert(name.clone(), ProcessEntry::new(definition));
            }
        }
        if before.is_some_and(|before| *before != attributes) {
            self.stop_tasks(|running| running.process == *name);
        }
        self.refresh_components();
        self.clear_holds_of(name);
    }

    pub(crate) fn delete_process(&self, name: ProcessName) -> Result<Staged<()>, ApiError> {
        if self.processes.get(&name).is_none() {
            return Err(unknown_process(&name));
        }
        Ok(
            Self::stage_process_removal(name.clone()).then(move |manager, now| {
                manager.defined("process", name.as_str(), now);
                Ok(())
            }),
        )
    }

    pub(crate) fn stage_process_removal(name: ProcessName) -> Staged<()> {
        let record = RecordChange {
            kind: RecordKind::Process,
            name: name.to_string(),
            value: None,
        };
        Staged::write(vec![record]).then(move |manager, _| {
            manager.processes.remove(&name);
            manager.processes_changed();
            manager.stop_tasks(|running| running.process == name);
            manager.clear_holds_of(&name);
            Ok(())
        })
    }

    /// Something about a process changed: its queues are asked as if it had never held them.
    pub(crate) fn clear_holds_of(&mut self, process: &ProcessName) {
        self.clear_holds_where(|bound| bound == process);
    }

    fn clear_holds_where(&mut self, is_meant: impl Fn(&ProcessName) -> bool) {
        for entry in self.queues.iter_mut() {
            if entry.attributes.process.as_ref().is_some_and(&is_meant) {
                entry.gate.clear_hold();
                if !entry.is_idle() {
                    self.ready.push(&entry.name);
                }
            }
        }
    }

    /// Looks up every process definition's component anew. The queues of those that changed are
    /// asked afresh; all others keep their holds, back-offs and alarms.
    pub(crate) fn refresh_components(&mut self) {
        self.refresh_rollouts();
        let names: Vec<ProcessName> = self
            .processes
            .iter()
            .map(|(name, _)| name.clone())
            .collect();
        let mut changed = BTreeSet::new();
        for name in names {
            let Some(entry) = self.processes.get(&name) else {
                continue;
            };
            let demand = entry.demand();
            let component = match self.plugin_of(&name) {
                Some(update) => update.state.component(demand),
                None if self.plugins_awaited => ComponentState::Compiling,
                None => ComponentState::Missing,
            };
            if let Some(entry) = self.processes.get_mut(&name)
                && entry.component != component
            {
                entry.component = component;
                changed.insert(name);
            }
        }
        self.processes_changed();
        self.clear_holds_where(|process| changed.contains(process));
    }
}
