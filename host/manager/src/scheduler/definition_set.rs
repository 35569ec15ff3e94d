//! Applies a set of definitions atomically, replacing the operator-defined attributes of each
//! object.
//!
//! A dry run and the real run compute the same plan, so the dry run shows what would change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::definition::limits::MAX_FAULTS;
use oncue_core::definition::{
    CHANNEL_ATTRIBUTES, DATABASE_ATTRIBUTES, Fault, Layered, PROCESS_ATTRIBUTES, Patch,
    ProcessDefinition, QUEUE_ATTRIBUTES, QueueDefinition, Raw,
};
use oncue_core::exchange::{self, Creator};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::time::Timestamp;

use super::catalog::{Catalog, find_cycle};
use super::channels::{ChannelTable, PlannedChannel};
use super::context::Context;
use super::declared;
use super::definitions::channels::{
    add_transmission_queues, channel_definition, check_channels, with_channels,
};
use super::definitions::cron::cron_fault;
use super::definitions::databases::{PlannedDatabase, check_databases, with_databases};
use super::exchanges::with_plan;
use super::homes::holds::home_fault;
use super::machines::Machines;
use super::main_loop::Manager;
use super::schedules::Schedules;
use super::staged::{Staged, at_once};
use super::topology::{NewDeclarations, plan_routing};
use crate::contract::definition_set::{Defined, DefinitionChange, DefinitionSet};
use crate::contract::error::ApiError;

/// The definitions that applying a `DefinitionSet` would write, and the list of resulting changes.
#[derive(Default)]
struct Plan {
    processes: Vec<(ProcessName, ProcessDefinition)>,
    queues: Vec<(QueueName, QueueDefinition)>,
    channels: Vec<PlannedChannel>,
    databases: Vec<PlannedDatabase>,
    declarations: NewDeclarations,
    changes: Vec<DefinitionChange>,
}

impl Manager {
    /// Applies a set of definitions, and returns the resulting changes.
    ///
    /// If `agreed` is `None`, this is a dry run that writes nothing. Otherwise `agreed` lists the
    /// changes that the caller approved, and the call fails if the actual changes differ.
    pub(super) fn apply(
        &mut self,
        mut set: DefinitionSet,
        agreed: Option<Vec<DefinitionChange>>,
        now: Timestamp,
    ) -> Result<Staged<Vec<DefinitionChange>>, ApiError> {
        let (shared, catalog, mut faults) =
            (Arc::clone(&self.shared), &self.cx.catalog, Vec::new());
        let declarations = NewDeclarations::add_to(catalog, &mut set, &mut faults);
        let (topology, creator) = (std::mem::take(&mut set.topology), set.creator.clone());
        if topology.count() > 0 {
            shared.allows_amqp()?;
        }
        let mut plan = plan(catalog, set);
        (plan.changes, plan.declarations) = (declarations.describe(plan.changes), declarations);
        let table = shared.exchanges.read();
        let mut routing = exchange::Plan::new(&table);
        let planned = plan.queues.iter().map(|(name, _)| name);
        let new = BTreeSet::from_iter(planned.filter(|it| catalog.queues.get(it).is_none()));
        let wanted = (&topology, &creator);
        let channels = &plan.channels;
        let changes = plan_routing(&shared, &mut routing, wanted, &new, channels, &mut faults);
        plan.changes.extend(changes);
        check_plan(
            &self.cx,
            &self.machines,
            &self.channels,
            &self.schedules,
            &plan,
            faults,
        )?;
        match agreed {
            None => Ok(at_once(plan.changes)),
            Some(agreed) if agreed != plan.changes => Err(ApiError::new(
                Code::DefinitionsChanged,
                "the definitions were changed by someone else, so nothing was applied; review \
                 the changes again",
            )),
            Some(_) => {
                if !plan.declarations.queues.is_empty() {
                    shared.require_amqp()?;
                }
                let changes = std::mem::take(&mut plan.changes);
                let staged = match changes.is_empty() {
                    true => Staged::nothing(),
                    false => self.stage_plan(plan, &creator, now),
                };
                Ok(with_plan(&self.cx, staged, routing).then(|_, _| Ok(changes)))
            }
        }
    }

    fn stage_plan(&mut self, plan: Plan, creator: &Creator, now: Timestamp) -> Staged<()> {
        let processes = Vec::from_iter(plan.processes.iter().map(|(name, _)| name.clone()));
        let declarations = plan.declarations.queues;
        let (declared, defined): (Vec<_>, Vec<_>) =
            (plan.queues.into_iter()).partition(|(name, _)| declarations.contains_key(name));
        let queues: Vec<_> = defined.iter().map(|(name, _)| name.clone()).collect();
        let staged = self.stage_definitions(plan.processes, defined, now);
        let staged = self.with_declared(staged, declared, &declarations, creator);
        let staged = with_databases(&self.cx.shared, staged, plan.databases);
        with_channels(staged, plan.channels).after(|manager, now| {
            for name in processes {
                manager.cx.announce("process", name.as_str(), now);
            }
            for name in queues {
                manager.cx.announce("queue", name.as_str(), now);
            }
        })
    }
}

fn plan(catalog: &Catalog, set: DefinitionSet) -> Plan {
    let mut plan = Plan::default();
    for (name, layer) in set.processes {
        let known = catalog.processes.get(&name).map(|entry| &entry.definition);
        let wanted = with_layer(known, || catalog.process_of_manifest(&name), &layer);
        if known != Some(&wanted) {
            let before = known.map(|known| known.overlay.to_raw());
            plan.compare(
                Defined::Process,
                name.as_str(),
                before,
                wanted.overlay.to_raw(),
            );
            plan.processes.push((name, wanted));
        }
    }
    for (name, layer) in set.queues {
        let known = catalog.queues.get(&name).map(|entry| &entry.definition);
        let wanted = with_layer(known, || catalog.queue_of_manifest(&name), &layer);
        if known != Some(&wanted) {
            let before = known.map(|known| known.overlay.to_raw());
            plan.compare(
                Defined::Queue,
                name.as_str(),
                before,
                wanted.overlay.to_raw(),
            );
            plan.queues.push((name, wanted));
        }
    }
    for (name, layer) in set.channels {
        let known = channel_definition(&catalog.shared, &name);
        let wanted = Layered::from_operator(&layer);
        if known.as_ref() != Some(&wanted) {
            let before = known.map(|known| known.overlay.to_raw());
            plan.compare(
                Defined::Channel,
                name.as_str(),
                before,
                wanted.overlay.to_raw(),
            );
            plan.channels.push((name, wanted));
        }
    }
    for (name, layer) in set.databases {
        let known = catalog.shared.database_definitions.definition(&name);
        let wanted = Layered::from_operator(&layer);
        if known.as_ref() != Some(&wanted) {
            let (before, after) = (known.map(|it| it.overlay.to_raw()), wanted.overlay.to_raw());
            plan.compare(Defined::Database, name.as_str(), before, after);
            plan.databases.push((name, wanted));
        }
    }
    add_transmission_queues(catalog, &plan.channels, &mut plan.queues);
    plan
}

/// Validates the new definitions in `plan`, both individually and against each other. Any errors
/// already in `faults` are reported too.
fn check_plan(
    cx: &Context,
    machines: &Machines,
    channels: &ChannelTable,
    schedules: &Schedules,
    plan: &Plan,
    mut faults: Vec<Fault>,
) -> Result<(), ApiError> {
    faults.truncate(MAX_FAULTS);
    let under = |what: Defined, name: &str, fault: Fault| fault.under(&[what.as_str(), name]);
    for (name, definition) in &plan.processes {
        let mut found = definition.check();
        let refusal = machines.check_capacity(name, definition).err();
        found.extend(refusal.map(|error| Fault::new("memory", error.message)));
        let found = found.into_iter();
        faults.extend(found.map(|fault| under(Defined::Process, name.as_str(), fault)));
    }
    let planned = plan.queues.iter();
    let planned = BTreeMap::from_iter(planned.map(|(name, it)| (name, it.resolve().backout_queue)));
    let next = |queue: &QueueName| match planned.get(queue) {
        Some(next) => next.clone(),
        None => cx.catalog.backout_queue(queue),
    };
    for (name, definition) in &plan.queues {
        let mut found = definition.check_for(name);
        if name.is_reserved() && cx.catalog.queues.get(name).is_none() {
            let message = "is reserved for the queue manager, because the queue's name starts with \
                           \"oncue.\"; choose a name without that prefix";
            found.push(Fault {
                path: Vec::new(),
                message: message.to_owned(),
            });
        }
        found.extend(find_cycle(name, next));
        found.extend(cron_fault(&cx.catalog, name, definition));
        found.extend(home_fault(cx, schedules, name, definition));
        found.extend(match plan.declarations.queues.get(name) {
            Some(new) => declared::home_fault_of(&cx.shared, new, definition),
            None => declared::home_fault(&cx.shared, name, definition),
        });
        found.extend(match plan.declarations.queues.get(name) {
            Some(new) => declared::conflicts::attribute_faults_of(new, definition),
            None => declared::conflicts::attribute_faults(&cx.catalog, name, definition),
        });
        found.extend(declared::conflicts::limit_faults(
            &cx.shared, name, definition,
        ));
        found.extend(cx.shared.encoded_name_fault(name));
        found.extend(channels.usage_fault(name, definition));
        let found = found.into_iter();
        faults.extend(found.map(|fault| under(Defined::Queue, name.as_str(), fault)));
    }
    for (name, fault) in check_channels(&cx.catalog, channels, &plan.channels, &plan.queues) {
        faults.push(under(Defined::Channel, name.as_str(), fault));
    }
    for (name, fault) in check_databases(&cx.shared, &plan.databases) {
        faults.push(under(Defined::Database, name.as_str(), fault));
    }
    if faults.is_empty() {
        return Ok(());
    }
    let what = "the definitions are not valid".to_owned();
    Err(ApiError::with_faults(Code::InvalidDefinition, what, faults))
}

/// Returns an object's definition with all operator-set attributes replaced by `layer`.
///
/// The defaults from the plugin's manifest are kept. They come from the existing definition,
/// `known`, or from `of_manifest` if the object is new.
fn with_layer<P: Patch>(
    known: Option<&Layered<P>>,
    of_manifest: impl FnOnce() -> Layered<P>,
    layer: &P,
) -> Layered<P> {
    Layered {
        base: known.map_or_else(|| of_manifest().base, |known| known.base.clone()),
        ..Layered::from_operator(layer)
    }
}

impl Plan {
    /// Compares the attributes that an operator has set on an object, and adds any difference to
    /// the plan's list of changes. `before` is `None` for a new object.
    fn compare(&mut self, what: Defined, name: &str, before: Option<Raw>, after: Raw) {
        let attributes = match what {
            Defined::Process => PROCESS_ATTRIBUTES,
            Defined::Queue => QUEUE_ATTRIBUTES,
            Defined::Channel => CHANNEL_ATTRIBUTES,
            Defined::Database => DATABASE_ATTRIBUTES,
            Defined::Exchange | Defined::Binding => &[],
        };
        let names = Vec::from_iter(attributes.iter().map(|info| info.name));
        let added = DefinitionChange::addition(what, name.to_owned());
        self.changes.extend(added.compare(&names, before, &after));
    }
}
