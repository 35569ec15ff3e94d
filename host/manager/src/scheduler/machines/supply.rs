//! What a worker is told to load and may fetch: only what a task of its own could need.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::names::ProcessName;
use oncue_core::process_table::{ComponentState, ComponentVersion, ProcessEntry};

use crate::contract::worker::{MAX_COMPONENTS, Orders, WorkerRights};
use crate::scheduler::main_loop::Manager;

impl Manager {
    /// The processes of which a worker with these rights could be given a task, among the `wanted`.
    fn allowed_processes(
        &self,
        rights: &WorkerRights,
        wanted: impl Fn(&ProcessEntry) -> bool,
    ) -> Vec<&ProcessEntry> {
        let mut sought: BTreeMap<&ProcessName, &ProcessEntry> = self
            .processes
            .iter()
            .filter(|(_, it)| self.machines.ignores_runs_on || !it.attributes.is_host_only())
            .filter(|(_, it)| {
                wanted(it) && rights.withheld(&it.attributes.grants.secrets).is_none()
            })
            .collect();
        let mut allowed = Vec::new();
        for entry in self.queues.iter() {
            if sought.is_empty() {
                break;
            }
            if let Some(process) = &entry.attributes.process
                && sought.contains_key(process)
                && rights.covers_queue(&entry.name)
            {
                allowed.extend(sought.remove(process));
            }
        }
        allowed
    }

    /// The version that serves, and the next one of a rollout.
    fn versions_of<'a>(
        &'a self,
        process: &'a ProcessEntry,
    ) -> impl Iterator<Item = &'a ComponentVersion> {
        let current = match &process.component {
            ComponentState::Ready(version, _) => Some(version),
            _ => None,
        };
        let next = current.and_then(|current| self.rollouts.next_of(&current.plugin));
        current.into_iter().chain(next)
    }

    pub(in crate::scheduler) fn worker_component(
        &self,
        rights: &WorkerRights,
        digest: &str,
    ) -> Option<ComponentVersion> {
        let find = |process: &ProcessEntry| {
            let mut versions = self.versions_of(process);
            versions.find(|version| version.digest == digest).cloned()
        };
        let allowed = self.allowed_processes(rights, |process| find(process).is_some());
        find(allowed.first()?)
    }

    /// Makes every worker's orders anew.
    #[cold]
    pub(super) fn give_orders(&mut self) {
        let is_compiling = |(_, it): (_, &ProcessEntry)| it.component == ComponentState::Compiling;
        // A version that was replaced stays loaded while a task of it may be on its way there.
        let on_workers = self.running.values().filter_map(|running| {
            self.machines.workers.get(&running.place)?;
            Some(running).filter(|it| self.is_outdated(it))
        });
        let with_old_tasks: BTreeSet<_> = on_workers.map(|running| running.place).collect();
        // Most workers share their rights, and each look may go through all queues.
        let mut by_rights = BTreeMap::new();
        for (place, worker) in self.machines.connected() {
            let (machine, rights) = (self.machine(place), &worker.terms.rights);
            let allowed = by_rights
                .entry((&rights.queues, &rights.secrets))
                .or_insert_with(|| self.allowed_processes(rights, |_| true));
            let versions: BTreeMap<_, _> = allowed
                .iter()
                .filter(|it| {
                    machine
                        .lacks(self.machines.runs_on(&it.attributes))
                        .is_none()
                })
                .flat_map(|process| self.versions_of(process))
                .map(|version| (&version.digest, version))
                .collect();
            let is_settled = !self.plugins_awaited && !self.processes.iter().any(is_compiling);
            worker.seat.order(Orders {
                components: versions
                    .into_values()
                    .take(MAX_COMPONENTS)
                    .cloned()
                    .collect(),
                is_complete: is_settled && !with_old_tasks.contains(&place),
                is_draining: machine.is_drained,
            });
        }
        self.machines.orders_due_now = false;
        self.machines.orders_due_later = !with_old_tasks.is_empty();
    }
}
