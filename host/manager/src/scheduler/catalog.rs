//! The queues, processes and plugins that are in effect, and the state of the host.
//!
//! The catalog holds only definitions that are already durable. Commands that change them are
//! validated and written elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::admission::Demand;
use oncue_core::code::Code;
use oncue_core::definition::{
    Fault, Patch as _, ProcessDefinition, QueueDefinition, QueuePatch, Raw, TriggerType, Usage,
};
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::process_table::{ComponentState, ComponentVersion, ProcessEntry, ProcessTable};
use oncue_core::queue_table::{QueueEntry, QueueTable};
use oncue_core::time::Millis;
use oncue_core::trigger::process::HostState;
use oncue_core::trigger::{Facts, HoldReason};

use super::rollouts::Rollouts;
use super::takeover::FormerProcesses;
use crate::contract::error::ApiError;
use crate::contract::plugin::PluginUpdate;
use crate::queues::ManagerState;

/// The maximum length of a chain of backout queues that is searched for a cycle.
const MAX_BACKOUT_CHAIN: usize = 1000;

/// The queue, process and plugin definitions that are currently in effect.
pub(crate) struct Catalog {
    pub(crate) shared: Arc<ManagerState>,
    pub(super) host: HostState,
    pub(super) queues: QueueTable,
    pub(super) processes: ProcessTable,
    pub(super) plugins: BTreeMap<PluginName, PluginUpdate>,
    pub(super) rollouts: Rollouts,
    /// Whether the first scan of the plugins directory is still pending. Until it finishes, a
    /// component that is not found counts as compiling rather than missing.
    pub(super) plugins_awaited: bool,
    pub(super) former_processes: FormerProcesses,
    /// Whether the host was just upgraded from version 0.1.0.
    pub(super) is_upgraded: bool,
    /// The queues that an operator's command is currently changing. Until the change is durable,
    /// these queues start no tasks and their stored records are not otherwise updated.
    pub(super) frozen: BTreeSet<QueueName>,
}

impl Catalog {
    pub(crate) fn new(
        shared: Arc<ManagerState>,
        default_demand: Demand,
        rollouts: Rollouts,
        plugins_awaited: bool,
    ) -> Self {
        Self {
            host: HostState {
                manager: shared.name.clone(),
                paused: false,
                draining: false,
                store_stopped: false,
                default_demand,
            },
            shared,
            queues: QueueTable::default(),
            processes: ProcessTable::default(),
            plugins: BTreeMap::new(),
            rollouts,
            plugins_awaited,
            former_processes: FormerProcesses::default(),
            is_upgraded: false,
            frozen: BTreeSet::new(),
        }
    }

    /// Returns a queue's entry, or `unknown-queue`.
    pub(super) fn queue(&self, name: &QueueName) -> Result<&QueueEntry, ApiError> {
        let entry = self.queues.get(name);
        entry.ok_or_else(|| self.shared.unknown_queue(name))
    }

    /// Returns the facts about a queue, its process and the host that decide whether the queue's
    /// trigger fires.
    pub(super) fn facts<'a>(&self, entry: &'a QueueEntry) -> Facts<'a> {
        entry.facts(&self.host, &self.processes)
    }

    /// Returns the reason why a queue with a trigger has no runnable handler, or `None` if it has
    /// one.
    pub(super) fn unserved(&self, entry: &QueueEntry) -> Option<HoldReason> {
        if entry.attributes.trigger == TriggerType::None
            || entry.attributes.usage == Usage::Transmission
            || entry.attributes.home_elsewhere(&self.shared.name).is_some()
        {
            return None;
        }
        let bound = self.processes.bound(entry.attributes.process.as_ref());
        bound
            .and_then(|(name, process)| process.version(name))
            .err()
    }

    /// Returns a queue's definition from the loaded plugin manifests, or the default definition if
    /// no manifest lists the queue.
    pub(super) fn queue_of_manifest(&self, queue: &QueueName) -> QueueDefinition {
        let base = self.plugins.values().find_map(|plugin| {
            let mut queues = plugin.definitions.as_ref()?.queues.iter();
            let (_, patch) = queues.find(|(name, _)| name == queue)?;
            Some(bound(patch, &ProcessName::from(&plugin.name)))
        });
        base.map(QueueDefinition::from_manifest).unwrap_or_default()
    }

    /// Returns the definition of `process` from its plugin's manifest, or the default definition if
    /// there is none. A plugin and its process have the same name.
    pub(super) fn process_of_manifest(&self, process: &ProcessName) -> ProcessDefinition {
        self.plugin_named(process)
            .and_then(|plugin| plugin.definitions.as_ref())
            .map(|manifest| ProcessDefinition::from_manifest(manifest.process.clone()))
            .unwrap_or_default()
    }

    fn plugin_named(&self, process: &ProcessName) -> Option<&PluginUpdate> {
        let mut plugins = self.plugins.values();
        plugins.find(|plugin| plugin.name.as_str() == process.as_str())
    }

    /// Returns the plugin that supplies the WebAssembly code for the process definition `process`.
    pub(super) fn plugin_of(&self, process: &ProcessName) -> Option<&PluginUpdate> {
        // A plugin with the same name as the process wins. Otherwise, any plugin loaded from the
        // process's `.wasm` file matches, and one named after that file is preferred.
        if let Some(own) = self.plugin_named(process) {
            return Some(own);
        }
        let attributes = &self.processes.get(process)?.attributes;
        let component = attributes.component_for(process);
        let sharing = self.plugins.values().filter(|update| {
            let file = std::path::Path::new(&update.file);
            file.file_name()
                .is_some_and(|name| name == component.as_str())
        });
        sharing.min_by_key(|update| component.strip_suffix(".wasm") != Some(update.name.as_str()))
    }

    /// Returns the component version that serves a queue.
    pub(super) fn handler_of<'a>(&'a self, entry: &'a QueueEntry) -> Option<&'a ComponentVersion> {
        let bound = self.processes.bound(entry.attributes.process.as_ref());
        let (name, process) = bound.ok()?;
        Some(process.version(name).ok()?.0)
    }

    /// Refreshes the state of each process's WebAssembly component from the loaded plugins, and
    /// returns the processes for which it changed. `ran` is the current monotonic time.
    pub(super) fn resolve_components(&mut self, ran: Millis) -> BTreeSet<ProcessName> {
        self.rollouts.refresh(&self.plugins, &self.processes, ran);
        let names = Vec::from_iter(self.processes.iter().map(|(name, _)| name.clone()));
        let mut changed = BTreeSet::new();
        for name in names {
            let Some(entry) = self.processes.get(&name) else {
                continue;
            };
            let component = match self.plugin_of(&name) {
                Some(update) => update.state.component(entry.demand()),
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
        changed
    }

    /// Returns a validation error if the chain of backout queues leads back to the queue. A poison
    /// message would circulate forever in such a cycle, because moves to a backout queue do not
    /// count towards the hop limit.
    pub(super) fn backout_cycle(
        &self,
        name: &QueueName,
        definition: &QueueDefinition,
    ) -> Option<Fault> {
        find_cycle(name, |queue| {
            if queue == name {
                return definition.resolve().backout_queue;
            }
            self.backout_queue(queue)
        })
    }

    /// Returns a process's entry, or `unknown-process`.
    pub(super) fn process(&self, name: &ProcessName) -> Result<&ProcessEntry, ApiError> {
        self.processes.get(name).ok_or_else(|| {
            let text = format!(
                "process \"{name}\" is not defined; define it, or copy its plugin into the \
                 plugins directory"
            );
            ApiError::new(Code::UnknownProcess, text)
        })
    }

    /// Returns the number of a queue's running tasks, or `None` if the queue is not defined.
    pub(super) fn running(&self, queue: &QueueName) -> Option<u32> {
        Some(self.queues.get(queue)?.gate.running())
    }

    pub(super) fn backout_queue(&self, queue: &QueueName) -> Option<QueueName> {
        self.queues.get(queue)?.attributes.backout_queue.clone()
    }
}

/// Returns a validation error if a chain of backout queues leads back to `name`. `next` returns a
/// queue's backout queue.
pub(crate) fn find_cycle(
    name: &QueueName,
    next: impl Fn(&QueueName) -> Option<QueueName>,
) -> Option<Fault> {
    // A queue that names itself as its backout queue is reported by another check.
    let first = next(name).filter(|queue| queue != name)?;
    let mut queue = first.clone();
    for _ in 0..MAX_BACKOUT_CHAIN {
        let after = next(&queue)?;
        if after == *name {
            // Only `first` is in this definition. The caller may not see the rest of the chain.
            let message = format!(
                "leads back to \"{name}\" through \"{first}\", so a failing message would loop \
                 forever; name another queue, or \"\" for no backout queue"
            );
            return Some(Fault::new("backout-queue", message));
        }
        queue = after;
    }
    None
}

/// Returns a copy of the queue attributes `patch` in which the `process` attribute defaults to
/// `process`.
pub(super) fn bound(patch: &QueuePatch, process: &ProcessName) -> QueuePatch {
    let binding = Raw::Table(vec![("process".to_owned(), Raw::Text(process.to_string()))]);
    let mut binding = QueuePatch::parse(&binding).expect("a process name is a valid binding");
    binding.merge(patch);
    binding
}
