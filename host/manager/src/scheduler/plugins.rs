//! What a plugin's change does to processes, queues and running tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::definition::{Change, ProcessDefinition, QueueDefinition, QueuePatch, Raw};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::time::Timestamp;

use super::main_loop::{ActiveTask, Manager};
use super::staged::Staged;
use crate::contract::plugin::{
    Handlers, PluginDefinitions, PluginRefusal, PluginState, PluginUpdate,
};
use crate::contract::status::HostEvent;

impl Manager {
    /// Applies a plugin's update: definitions first, durably, then the component.
    pub(crate) fn plugin_changed(
        &mut self,
        mut update: PluginUpdate,
        now: Timestamp,
    ) -> Result<Staged<()>, PluginRefusal> {
        let process = ProcessName::from(&update.name);
        if update.state == PluginState::Removed {
            return Ok(self.plugin_removed(update, process, now));
        }
        let staged = match &update.definitions {
            Some(definitions) => self.stage_manifest(&update, &process, definitions, now)?,
            // A bad drop over a good version: what was defined stays.
            None => {
                let known = self.plugins.get(&update.name);
                update.definitions = known.and_then(|known| known.definitions.clone());
                Staged::nothing()
            }
        };
        Ok(staged.then(|manager, now| {
            manager.plugin_in_force(update, now);
            Ok(())
        }))
    }

    fn plugin_in_force(&mut self, update: PluginUpdate, now: Timestamp) {
        let was_compiling = self
            .plugins
            .get(&update.name)
            .is_some_and(|known| known.state == PluginState::Compiling);
        if !(was_compiling && update.state == PluginState::Compiling) {
            self.emit_plugin_event(&update, now);
        }
        self.warn_of_shared_state(&update);
        let name = update.name.clone();
        self.plugins.insert(name.clone(), update);
        self.check_plugin_alarm(&name, now);
        self.refresh_components();
        self.stop_tasks(|running| self.is_outdated(running));
    }

    /// Removes its process, but keeps the operator's attributes and pause for the next version.
    /// Its queues stay.
    fn plugin_removed(
        &mut self,
        update: PluginUpdate,
        process: ProcessName,
        now: Timestamp,
    ) -> Staged<()> {
        let known = self.processes.get(&process);
        let overlay = known.map(|entry| entry.definition.overlay.clone());
        if !self.plugins.contains_key(&update.name) && overlay.is_none() {
            return Staged::nothing();
        }
        let left = ProcessDefinition {
            overlay: overlay.unwrap_or_default(),
            ..ProcessDefinition::default()
        };
        let is_paused = known.is_some_and(|entry| entry.paused);
        let staged = if left == ProcessDefinition::default() && !is_paused {
            Self::stage_process_removal(process.clone())
        } else {
            self.stage_definitions(vec![(process.clone(), left)], Vec::new(), now)
        };
        // The files are gone, whatever the store says.
        staged.finally(move |manager, written, now| {
            manager.plugins.remove(&update.name);
            manager.emit_plugin_event(&update, now);
            manager.check_plugin_alarm(&update.name, now);
            manager.refresh_components();
            manager.stop_tasks(|task| task.process == process || manager.is_outdated(task));
            written
        })
    }

    /// Whether a task runs another version than its process would start now.
    pub(super) fn is_outdated(&self, running: &ActiveTask) -> bool {
        let entry = self.processes.get(&running.process);
        let current = entry.and_then(|entry| entry.version(&running.process).ok());
        running.session.upgrade().is_some_and(|session| {
            current.is_none_or(|(version, _)| *version != session.spec.component)
                || self.rollouts.changed_for(&session)
        })
    }

    /// Who would handle messages of these queues; of any queue, if none are named.
    pub(crate) fn handlers(&self, queues: Option<&BTreeSet<QueueName>>) -> Handlers {
        let is_meant = |queue: &QueueName| queues.is_none_or(|queues| queues.contains(queue));
        let entries = self.queues.iter().filter(|entry| is_meant(&entry.name));
        let processes: BTreeSet<_> = entries
            .filter_map(|entry| entry.attributes.process.as_ref())
            .collect();
        let plugins = processes
            .into_iter()
            .filter_map(|name| self.plugin_of(name));
        // In message style a task with a message in flight sees its stop before it takes another.
        let may_take = |running: &ActiveTask| {
            running.session.upgrade().is_some_and(|session| {
                session.spec.component.style.works_the_queue()
                    || session.unit.lock().taken.is_empty()
            })
        };
        let outdated = self.running.iter().find(|(_, running)| {
            is_meant(&running.queue) && self.is_outdated(running) && may_take(running)
        });
        Handlers {
            plugins: plugins
                .map(|plugin| (plugin.name.clone(), plugin.into()))
                .collect(),
            outdated: outdated.map(|(task, _)| *task),
        }
    }

    fn emit_plugin_event(&self, update: &PluginUpdate, now: Timestamp) {
        // That the next version is compiled is no news of the one that serves.
        let state = if update.awaits_next() {
            PluginState::Compiling.as_str()
        } else {
            update.state.as_str()
        };
        let digest = update.state.serving().map(|version| version.digest.clone());
        let plugin = &update.name;
        let reason = match &update.state {
            PluginState::Quarantined { reason, .. } if !update.awaits_next() => {
                tracing::warn!(%plugin, %reason, "plugin quarantined");
                Some(reason.clone())
            }
            _ => {
                tracing::info!(%plugin, state, digest, "plugin");
                None
            }
        };
        self.shared.emit(|| HostEvent::Plugin {
            name: plugin.to_string(),
            state,
            digest,
            reason,
            time: now,
        });
    }

    /// The plugins directory has been read for the first time: what it has not told of is not
    /// there.
    pub(crate) fn plugins_read(&mut self) {
        if std::mem::take(&mut self.plugins_awaited) {
            self.refresh_components();
        }
    }

    /// All that a manifest changes, in one write.
    fn stage_manifest(
        &mut self,
        update: &PluginUpdate,
        process: &ProcessName,
        definitions: &PluginDefinitions,
        now: Timestamp,
    ) -> Result<Staged<()>, PluginRefusal> {
        self.check_claims(update, process, definitions)?;
        let known = self.processes.get(process);
        let overlay = known
            .map(|entry| entry.definition.overlay.clone())
            .unwrap_or_default();
        let definition = ProcessDefinition {
            base: Arc::new(definitions.process.clone()),
            overlay,
        };
        let faults = definition.check();
        if !faults.is_empty() {
            let listed: Vec<String> = faults.iter().map(ToString::to_string).collect();
            return Err(PluginRefusal(format!(
                "process \"{process}\" is not valid: {}",
                listed.join("; ")
            )));
        }
        let mut processes = Vec::new();
        if known.is_none_or(|entry| entry.definition != definition) {
            self.check_capacity(process, &definition)?;
            processes.push((process.clone(), definition));
        }
        let mut queues = self.left_out(process, definitions);
        for (queue, patch) in &definitions.queues {
            let known = self.queues.get(queue);
            let overlay = known.map(|entry| entry.definition.overlay.clone());
            let definition = QueueDefinition {
                base: Arc::new(bound(patch, process)),
                overlay: overlay.unwrap_or_default(),
            };
            queues.push((queue.clone(), definition));
        }
        Ok(self.stage_definitions(processes, queues, now))
    }

    /// The queues that an earlier manifest bound and this one does not name. They stay, unbound.
    fn left_out(
        &self,
        process: &ProcessName,
        definitions: &PluginDefinitions,
    ) -> Vec<(QueueName, QueueDefinition)> {
        let is_named = |queue| definitions.queues.iter().any(|(name, _)| name == queue);
        let left = self.queues.iter().filter(|entry| {
            let base = &entry.definition.base;
            matches!(&base.process, Some(Change::Set(Some(bound))) if bound == process)
                && !is_named(&entry.name)
        });
        left.map(|entry| {
            let definition = QueueDefinition {
                overlay: entry.definition.overlay.clone(),
                ..Default::default()
            };
            (entry.name.clone(), definition)
        })
        .collect()
    }

    /// Two plugins that claim one queue: the one that is bound goes on, the other is refused.
    fn check_claims(
        &self,
        update: &PluginUpdate,
        process: &ProcessName,
        definitions: &PluginDefinitions,
    ) -> Result<(), PluginRefusal> {
        for (queue, patch) in &definitions.queues {
            if queue.is_reserved() {
                return Err(PluginRefusal(format!(
                    "queue \"{queue}\" is the queue manager's own; bind another [reserved-name]"
                )));
            }
            let definition = QueueDefinition {
                base: Arc::new(bound(patch, process)),
                overlay: self
                    .queues
                    .get(queue)
                    .map(|entry| entry.definition.overlay.clone())
                    .unwrap_or_default(),
            };
            let mut faults = definition.check_for(queue);
            faults.extend(self.backout_circle(queue, &definition));
            faults.extend(self.usage_fault(queue, &definition));
            if !faults.is_empty() {
                let listed: Vec<String> = faults.iter().map(ToString::to_string).collect();
                return Err(PluginRefusal(format!(
                    "queue \"{queue}\" is not valid: {}",
                    listed.join("; ")
                )));
            }
            let holder = self.plugins.values().find(|other| {
                other.name != update.name
                    && other
                        .definitions
                        .iter()
                        .any(|d| d.queues.iter().any(|(name, _)| name == queue))
            });
            if let Some(holder) = holder {
                return Err(PluginRefusal(format!(
                    "queue \"{queue}\" is claimed by {} and by {}; {} goes on with it, remove the \
                     queue from one of the manifests",
                    holder.file, update.file, holder.file
                )));
            }
        }
        Ok(())
    }

    /// What the manifests of the loaded plugins say of a queue; nothing when none names it.
    pub(crate) fn queue_of_manifest(&self, queue: &QueueName) -> QueueDefinition {
        let base = self.plugins.values().find_map(|plugin| {
            let mut queues = plugin.definitions.as_ref()?.queues.iter();
            let (_, patch) = queues.find(|(name, _)| name == queue)?;
            Some(bound(patch, &ProcessName::from(&plugin.name)))
        });
        base.map(QueueDefinition::from_manifest).unwrap_or_default()
    }

    /// What the manifest of the plugin of that name says of its process.
    pub(crate) fn process_of_manifest(&self, process: &ProcessName) -> ProcessDefinition {
        let mut plugins = self.plugins.values();
        plugins
            .find(|plugin| plugin.name.as_str() == process.as_str())
            .and_then(|plugin| plugin.definitions.as_ref())
            .map(|manifest| ProcessDefinition::from_manifest(manifest.process.clone()))
            .unwrap_or_default()
    }

    /// The plugin whose component a process definition names: the plugin of its own name, else the
    /// one whose file it is. Of several that share the file, it is the one named after it.
    pub(crate) fn plugin_of(&self, process: &ProcessName) -> Option<&PluginUpdate> {
        let own = self
            .plugins
            .iter()
            .find(|(name, _)| name.as_str() == process.as_str());
        if let Some((_, update)) = own {
            return Some(update);
        }
        let component = self
            .processes
            .get(process)?
            .attributes
            .component_for(process);
        let sharing = self.plugins.values().filter(|update| {
            let file = std::path::Path::new(&update.file);
            file.file_name()
                .is_some_and(|name| name == component.as_str())
        });
        sharing.min_by_key(|update| component.strip_suffix(".wasm") != Some(update.name.as_str()))
    }
}

/// A manifest's patch for a queue, with the binding that the manifest means.
fn bound(patch: &QueuePatch, process: &ProcessName) -> QueuePatch {
    let binding = Raw::Table(vec![("process".to_owned(), Raw::Text(process.to_string()))]);
    let binding = QueuePatch::parse(&binding).expect("a process name is a valid binding");
    let mut bound = binding;
    oncue_core::definition::Patch::merge(&mut bound, patch);
    bound
}
