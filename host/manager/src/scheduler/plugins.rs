//! Applies a plugin's changes to processes, queues and running tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::alarm::Alarm;
use oncue_core::code::Code;
use oncue_core::definition::{Change, Fault, Origin, ProcessDefinition, QueueDefinition};
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::time::Timestamp;

use super::alarms::Subject;
use super::catalog::{Catalog, bound, find_cycle};
use super::channels::ChannelTable;
use super::context::Context;
use super::declared::conflicts::{adoption_fault, attribute_faults};
use super::declared::warnings::{handler_warnings, retry_order_warning};
use super::definitions::processes::stage_process_removal;
use super::exchanges::{
    check_all_subscriptions, check_subscriptions, stage_waiting_bindings, with_manifest_routing,
};
use super::lost_settings::{lost_settings, refuse_lost_manifest};
use super::main_loop::Manager;
use super::overridden_tables;
use super::overridden_trigger::warn_of_overridden_triggers;
use super::staged::Staged;
use super::takeover::{end_consent, refuse_takeover, with_former_processes};
use super::task_table::{ActiveTask, is_outdated};
use super::upgrade::warn_of_shared_state;
use crate::contract::error::ApiError;
use crate::contract::plugin::{
    Handlers, PluginDefinitions, PluginRefusal, PluginState, PluginUpdate, consumed_outputs,
};
use crate::contract::status::HostEvent;
use crate::queues::ManagerState;

impl Manager {
    /// Applies a plugin update. Stores the queue and process definitions from the plugin's
    /// manifest, and then activates its WebAssembly component.
    pub(super) fn plugin_changed(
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
            // An invalid file replaced a working version, so keep the current definitions.
            None => {
                let known = self.cx.catalog.plugins.get(&update.name);
                update.definitions = known.and_then(|known| known.definitions.clone());
                Staged::nothing()
            }
        };
        Ok(staged.after(|manager, now| manager.install_plugin(update, now)))
    }

    fn install_plugin(&mut self, update: PluginUpdate, now: Timestamp) {
        let known = self.cx.catalog.plugins.get(&update.name);
        let was_compiling = known.is_some_and(|known| known.state == PluginState::Compiling);
        if !(was_compiling && update.state == PluginState::Compiling) {
            emit_plugin_event(&self.shared, &update, now);
        }
        warn_of_shared_state(&self.cx.catalog, &update);
        warn_of_consumed_outputs(&self.cx.catalog, &update);
        warn_of_overridden_triggers(&self.cx.catalog, &update);
        warn_of_declarations(&self.cx.catalog, &update);
        let name = update.name.clone();
        let manifest = update.definitions.as_ref();
        self.schedules.stopped.set_manifest(&name, manifest);
        self.shared.manifest_backouts.set(&name, manifest);
        let replaced = self.cx.catalog.plugins.insert(name.clone(), update);
        check_plugin_alarm(&mut self.cx, &name, now);
        check_subscriptions(&mut self.cx, &name, now);
        if replaced.is_none() && !self.cx.catalog.plugins_awaited {
            // Another plugin's alarm may report this plugin as removed.
            check_all_subscriptions(&mut self.cx, Some(&name), now);
        }
        self.refresh_components();
        let Context { tasks, catalog, .. } = &self.cx;
        tasks.stop_where(|task| is_outdated(catalog, task));
    }

    /// Unregisters a deleted plugin and removes its process definition. The plugin's queues are not
    /// deleted.
    ///
    /// If an operator has paused the process or overridden its attributes, those settings are kept
    /// in case the plugin is installed again.
    fn plugin_removed(
        &mut self,
        update: PluginUpdate,
        process: ProcessName,
        now: Timestamp,
    ) -> Staged<()> {
        let known = self.cx.catalog.processes.get(&process);
        let overlay = known.map(|entry| entry.definition.overlay.clone());
        if !self.cx.catalog.plugins.contains_key(&update.name) && overlay.is_none() {
            return Staged::nothing();
        }
        let left = ProcessDefinition {
            overlay: overlay.unwrap_or_default(),
            ..ProcessDefinition::default()
        };
        let is_paused = known.is_some_and(|entry| entry.paused);
        let staged = if left == ProcessDefinition::default() && !is_paused {
            stage_process_removal(process.clone())
        } else {
            self.stage_definitions(vec![(process.clone(), left)], Vec::new(), now)
        };
        // Remove the plugin even if the write failed, because its files are gone.
        staged.finally(move |manager, written, now| {
            manager.cx.catalog.plugins.remove(&update.name);
            manager.schedules.stopped.set_manifest(&update.name, None);
            manager.shared.manifest_backouts.set(&update.name, None);
            emit_plugin_event(&manager.shared, &update, now);
            check_plugin_alarm(&mut manager.cx, &update.name, now);
            check_subscriptions(&mut manager.cx, &update.name, now);
            check_all_subscriptions(&mut manager.cx, None, now);
            manager.refresh_components();
            manager.cx.tasks.stop_where(|task| {
                task.process == process || is_outdated(&manager.cx.catalog, task)
            });
            written
        })
    }

    /// Records that the first scan of the plugins directory has finished. From now on, a plugin
    /// that has not been found is treated as missing instead of still loading.
    pub(super) fn plugins_read(&mut self, now: Timestamp) {
        if std::mem::take(&mut self.cx.catalog.plugins_awaited) {
            check_all_subscriptions(&mut self.cx, None, now);
            self.refresh_components();
        }
    }

    /// Prepares one store write that applies the process, queue, exchange and binding definitions
    /// in a plugin's manifest.
    fn stage_manifest(
        &mut self,
        update: &PluginUpdate,
        process: &ProcessName,
        definitions: &PluginDefinitions,
        now: Timestamp,
    ) -> Result<Staged<()>, PluginRefusal> {
        let catalog = &self.cx.catalog;
        let claimed = claimed_queues(catalog, &self.channels, update, process, definitions)?;
        let known = catalog.processes.get(process);
        let overlay = known.map(|entry| entry.definition.overlay.clone());
        let definition = ProcessDefinition {
            base: Arc::new(definitions.process.clone()),
            overlay: overlay.unwrap_or_default(),
        };
        refuse_faults("process", process.as_str(), &definition.check())?;
        let mut processes = Vec::new();
        if known.is_none_or(|entry| entry.definition != definition) {
            self.machines.check_capacity(process, &definition)?;
            processes.push((process.clone(), definition));
        }
        if let Err(refusal) =
            (claimed.iter()).try_for_each(|it| refuse_takeover(catalog, &it.0, &it.1))
        {
            let staged = stage_waiting_bindings(&self.cx, &update.name, definitions);
            return Ok(staged.then(|_, _| Err(refusal)));
        }
        let listed = Vec::from_iter(claimed.iter().map(|(name, _)| name.clone()));
        let mut queues = left_out(catalog, process, definitions);
        let released = Vec::from_iter(queues.iter().map(|(name, _)| name.clone()));
        queues.extend(claimed);
        refuse_lost_manifest(&self.cx, &update.name, definitions, &processes, &queues)?;
        refuse_backout_cycles(catalog, &queues)?;
        let mut warnings = lost_settings(catalog, &processes, &queues);
        warnings.extend(overridden_tables::of_all(&processes, &queues));
        let plugin = update.name.clone();
        let staged = self.stage_definitions(processes, queues, now);
        let staged = with_former_processes(&self.cx.catalog, staged, process, released, &listed);
        let staged = staged.after(move |_, _| {
            for warning in warnings {
                tracing::warn!(%plugin, "{warning}");
            }
        });
        // A plugin without queues is quarantined. Its bindings stay, so that no message is missed.
        Ok(match definitions.queues.is_empty() {
            true => staged,
            false => with_manifest_routing(&self.cx, staged, &update.name, &definitions.routing),
        })
    }
}

/// Returns the plugins that handle the given queues. If `queues` is `None`, all queues are
/// included.
pub(super) fn handlers(cx: &Context, queues: Option<&BTreeSet<QueueName>>) -> Handlers {
    let is_meant = |queue: &QueueName| queues.is_none_or(|queues| queues.contains(queue));
    let entries = cx.catalog.queues.iter().filter(|it| is_meant(&it.name));
    let processes = BTreeSet::from_iter(entries.filter_map(|it| it.attributes.process.as_ref()));
    let plugins = processes.iter().filter_map(|it| cx.catalog.plugin_of(it));
    // A message-style task with a message in flight sees the stop request before it takes another
    // message.
    let may_take = |running: &ActiveTask| {
        running.session.upgrade().is_some_and(|session| {
            session.spec.component.style.works_the_queue() || session.unit.lock().taken.is_empty()
        })
    };
    let outdated = cx.tasks.running.iter().find(|(_, running)| {
        is_meant(&running.queue) && is_outdated(&cx.catalog, running) && may_take(running)
    });
    Handlers {
        plugins: plugins.map(|it| (it.name.clone(), it.into())).collect(),
        outdated: outdated.map(|(task, _)| *task),
    }
}

/// Logs a warning for each queue on which a newly loaded plugin would consume its own output.
///
/// There is no warning if the queue's `trigger` attribute was set explicitly, because the loop is
/// then taken to be intended.
fn warn_of_consumed_outputs(catalog: &Catalog, update: &PluginUpdate) {
    let (PluginState::Ready(_), Some(manifest)) = (&update.state, &update.definitions) else {
        return;
    };
    for (queue, warning) in consumed_outputs(&update.name, &manifest.process, &manifest.queues) {
        let entry = catalog.queues.get(queue);
        if entry.is_some_and(|entry| entry.definition.origin("trigger") == Origin::Default) {
            // `oncue dev` hides this module's warnings, but does not print this one itself.
            tracing::warn!(target: "oncue_manager::manifest", plugin = %update.name, "{warning}");
        }
    }
}

/// Logs a warning for each setting of a newly loaded plugin that conflicts with an AMQP client's
/// declaration of the same queue. See [`handler_warnings`].
fn warn_of_declarations(catalog: &Catalog, update: &PluginUpdate) {
    let (PluginState::Ready(_), Some(manifest)) = (&update.state, &update.definitions) else {
        return;
    };
    for (queue, _) in &manifest.queues {
        if let Some(state) = catalog.shared.queue_state(queue)
            && let Some(declaration) = state.declaration()
            && let Some(entry) = catalog.queues.get(queue)
        {
            let conflicts = handler_warnings(entry, declaration).into_iter();
            for warning in conflicts.chain(retry_order_warning(entry, declaration)) {
                let plugin = &update.name;
                tracing::warn!(target: "oncue_manager::manifest", %plugin, "{warning}");
            }
        }
    }
}

fn emit_plugin_event(shared: &ManagerState, update: &PluginUpdate, now: Timestamp) {
    // While the next version compiles, report that instead of the active version's state.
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
    shared.emit(|| HostEvent::Plugin {
        name: plugin.to_string(),
        state,
        digest,
        reason,
        time: now,
    });
}

/// Returns the queues that the plugin's previous manifest listed and the new manifest omits. These
/// queues continue to exist, but the plugin no longer handles their messages.
fn left_out(
    catalog: &Catalog,
    process: &ProcessName,
    definitions: &PluginDefinitions,
) -> Vec<(QueueName, QueueDefinition)> {
    let is_named = |queue| definitions.queues.iter().any(|(name, _)| name == queue);
    let left = catalog.queues.iter().filter(|entry| {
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

/// Returns the definitions of the queues that a plugin's manifest lists. Fails if a definition is
/// invalid, or if another plugin's manifest lists the same queue.
fn claimed_queues(
    catalog: &Catalog,
    channels: &ChannelTable,
    update: &PluginUpdate,
    process: &ProcessName,
    definitions: &PluginDefinitions,
) -> Result<Vec<(QueueName, QueueDefinition)>, PluginRefusal> {
    let mut claimed = Vec::new();
    for (queue, patch) in &definitions.queues {
        if queue.is_reserved() {
            let message =
                format!("queue \"{queue}\" is reserved for the queue manager; bind another queue");
            return Err(ApiError::new(Code::ReservedName, message).into());
        }
        let mut definition = QueueDefinition::from_manifest(bound(patch, process));
        if let Some(known) = catalog.queues.get(queue) {
            definition.overlay = Arc::clone(&known.definition.overlay);
        }
        let mut faults = definition.check_for(queue);
        faults.extend(attribute_faults(catalog, queue, &definition));
        faults.extend(channels.usage_fault(queue, &definition));
        faults.extend(catalog.shared.encoded_name_fault(queue));
        let known = catalog.queues.get(queue);
        if known.is_some_and(|it| it.definition.base.process != definition.base.process) {
            faults.extend(adoption_fault(&catalog.shared, queue));
        }
        refuse_faults("queue", queue.as_str(), &faults)?;
        let holder = catalog.plugins.values().find(|other| {
            let mut queues = other.definitions.iter().flat_map(|it| &it.queues);
            other.name != update.name && queues.any(|(name, _)| name == queue)
        });
        if let Some(holder) = holder {
            let message = format!(
                "queue \"{queue}\" is claimed by {owner} and by {file}. A queue can belong to only \
                 one plugin. For now, {owner} keeps the queue. Remove the queue from one of the \
                 manifests",
                owner = holder.file,
                file = update.file
            );
            return Err(PluginRefusal {
                message,
                code: None,
            });
        }
        end_consent(catalog, queue, &mut definition);
        claimed.push((queue.clone(), definition));
    }
    Ok(claimed)
}

/// Fails if a chain of backout queues would form a cycle once all of `queues` are defined.
fn refuse_backout_cycles(
    catalog: &Catalog,
    queues: &[(QueueName, QueueDefinition)],
) -> Result<(), PluginRefusal> {
    let planned = queues
        .iter()
        .map(|(name, it)| (name, it.resolve().backout_queue));
    let planned = BTreeMap::from_iter(planned);
    let next = |queue: &QueueName| match planned.get(queue) {
        Some(next) => next.clone(),
        None => catalog.backout_queue(queue),
    };
    let check = |queue: &&QueueName| {
        refuse_faults("queue", queue.as_str(), find_cycle(queue, next).as_slice())
    };
    planned.keys().try_for_each(check)
}

fn refuse_faults(what: &str, name: &str, faults: &[Fault]) -> Result<(), PluginRefusal> {
    if faults.is_empty() {
        return Ok(());
    }
    let listed = Vec::from_iter(faults.iter().map(ToString::to_string)).join("; ");
    Err(PluginRefusal {
        message: format!("{what} \"{name}\" is not valid: {listed}"),
        code: None,
    })
}

/// Raises or clears the alarms of a plugin that has changed.
fn check_plugin_alarm(cx: &mut Context, plugin: &PluginName, now: Timestamp) {
    let known = cx.catalog.plugins.get(plugin);
    let unguarded = known.and_then(|known| known.unguarded());
    let unguarded = unguarded.map(|warning| format!("plugin \"{plugin}\" {warning}"));
    let subject = Subject::Plugin(plugin.clone());
    let alarm = Alarm::UnguardedToolchain;
    cx.set_alarm(subject.clone(), alarm, unguarded, now);
    let reason = match cx.catalog.plugins.get(plugin).map(|known| &known.state) {
        Some(PluginState::Quarantined { reason, .. }) => {
            Some(format!("plugin \"{plugin}\" is quarantined: {reason}"))
        }
        // A replacement has not ended the quarantine until it has loaded.
        Some(PluginState::Compiling) => return,
        _ => None,
    };
    cx.set_alarm(subject, Alarm::Quarantined, reason, now);
}
