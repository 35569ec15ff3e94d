//! Plans the exchanges, declared queues and bindings of a definition set. [`super::definition_set`]
//! writes them together with the set's other definitions.

use std::collections::{BTreeMap, BTreeSet};

use oncue_api_types::{ExchangeAttributes, ExchangeView, Topology, declaration_to_raw};
use oncue_core::code::Code;
use oncue_core::declared::Declaration;
use oncue_core::definition::{Fault, Patch as _};
use oncue_core::exchange::{Creator, Destination, Plan, RoutingError};
use oncue_core::names::QueueName;

use super::catalog::Catalog;
use super::channels::PlannedChannel;
use super::declared::conflicts::lifetime_fault;
use crate::contract::definition_set::{Defined, DefinitionChange, DefinitionSet};
use crate::contract::error::ApiError;
use crate::contract::routing::NON_DURABLE_EXCHANGE;
use crate::queues::ManagerState;

fn fault(table: &str, name: &str, reason: impl std::fmt::Display) -> Fault {
    Fault {
        path: vec![table.to_owned(), name.to_owned()],
        message: format!("cannot be applied: {reason}"),
    }
}

/// Formats a binding error as one item in a list of validation errors.
fn routing_reason(error: RoutingError) -> String {
    // The error code `invalid-definition` is printed once after the whole list, so it is omitted
    // here.
    match error.code() {
        Code::InvalidDefinition => error.to_string(),
        _ => ApiError::from(error).message,
    }
}

/// Formats an error about a binding's destination queue as one item in a list of validation errors.
fn target_reason(error: ApiError) -> String {
    // The error code `invalid-definition` is printed once after the whole list, so it is omitted
    // here.
    match error.advice {
        Some(advice) if error.code == Code::InvalidDefinition => advice.render(|_| false),
        _ => error.message,
    }
}

/// The new AMQP queues that a definitions file declares.
#[derive(Default)]
pub(super) struct NewDeclarations {
    pub(super) queues: BTreeMap<QueueName, Declaration>,
    /// The new queues that the definitions file declares as AMQP queues (`[declared]`) without also
    /// setting their attributes (`[queue]`).
    implied: BTreeSet<String>,
}

impl NewDeclarations {
    /// Collects the new AMQP queues that the definitions file `set` declares.
    ///
    /// Also copies the settings of each AMQP declaration into `set.queues` as default attributes. A
    /// declaration that conflicts with an existing queue is reported in `faults`.
    pub(super) fn add_to(
        catalog: &Catalog,
        set: &mut DefinitionSet,
        faults: &mut Vec<Fault>,
    ) -> Self {
        let mut new = Self::default();
        for (name, wanted) in &set.topology.declared {
            let Some(queue) = catalog.shared.queue_state(name) else {
                new.implied.insert(name.to_string());
                new.queues.insert(name.clone(), wanted.clone());
                continue;
            };
            let checked = match queue.declaration() {
                _ if queue.is_deleting() => {
                    faults.push(fault(
                        "declared",
                        name.as_str(),
                        "the queue is being deleted; try again when the deletion has finished",
                    ));
                    continue;
                }
                Some(current) => current.check_equivalent(wanted),
                None => wanted.check_provided_by(&queue.attributes.load()),
            };
            faults.extend(checked.err().map(|it| {
                let reason = format!(
                    "the queue already exists with a different {argument} ({it}). Use a new name, \
                     or replace the queue. Deletion also removes the bindings, so list them first \
                     with \"oncue exchange bindings\" and restore them afterwards. To replace it, \
                     stop its publishers, drain and delete the queue, and apply the file again",
                    argument = it.argument
                );
                fault("declared", name.as_str(), reason)
            }));
        }
        for (name, layer) in &mut set.queues {
            new.implied.remove(name.as_str());
            let temporary = lifetime_fault(&catalog.shared, name);
            faults.extend(temporary.map(|it| it.under(&["queue", name.as_str()])));
            let known = catalog.shared.queue_state(name);
            let known = known.as_ref().and_then(|it| it.declaration());
            if let Some(declaration) = known.or(new.queues.get(name)) {
                let mut merged = declaration.attributes();
                merged.merge(layer);
                *layer = merged;
            }
        }
        let implied = new
            .queues
            .iter()
            .filter(|(name, _)| new.implied.contains(name.as_str()));
        set.queues
            .extend(implied.map(|(name, it)| (name.clone(), it.attributes())));
        new
    }

    /// Rewrites `changes` for display, so that a new AMQP queue is listed with the arguments that
    /// the user declared.
    ///
    /// Without this, the list would show the queue attributes derived from those arguments.
    pub(super) fn describe(&self, changes: Vec<DefinitionChange>) -> Vec<DefinitionChange> {
        let mut described = Vec::new();
        for change in changes {
            let name = QueueName::new(&change.name).ok();
            let declaration = name.and_then(|it| self.queues.get(&it));
            match declaration.filter(|_| change.what == Defined::Queue) {
                Some(declaration) if change.attribute.is_none() => {
                    let shown = declaration.arguments.shown();
                    let names = shown.iter().map(|(name, _)| *name);
                    let names = Vec::from_iter(names.chain(["auto-delete"]));
                    let values = declaration_to_raw(declaration.auto_delete, shown.into());
                    described.extend(change.compare(&names, None, &values));
                }
                Some(_) if self.implied.contains(&change.name) => {}
                _ => described.push(change),
            }
        }
        described
    }
}

/// Adds the exchanges and bindings of a definitions file to the pending routing update `plan`.
/// Returns a description of each change, and adds errors to `faults`.
///
/// `new_queues` and `channels` are the queues and channels that the same file will create. Bindings
/// may already refer to them.
pub(super) fn plan_routing(
    shared: &ManagerState,
    plan: &mut Plan<'_>,
    (topology, creator): (&Topology, &Creator),
    new_queues: &BTreeSet<&QueueName>,
    channels: &[PlannedChannel],
    faults: &mut Vec<Fault>,
) -> Vec<DefinitionChange> {
    let mut changes = Vec::new();
    for (name, wanted) in &topology.exchanges {
        let known = plan.table().get(name).map(|it| ExchangeView::of(name, it));
        if wanted.definition.durable && known.as_ref().is_some_and(|it| !it.durable) {
            faults.push(fault("exchange", &name.to_string(), NON_DURABLE_EXCHANGE));
            continue;
        }
        match plan.define(name, &wanted.definition, &wanted.subscribers, creator) {
            Ok(false) => {}
            Ok(true) => {
                let before = known
                    .as_ref()
                    .map(|it| ExchangeAttributes::from(it).to_raw());
                let added = DefinitionChange::addition(Defined::Exchange, name.as_str().to_owned());
                changes.extend(added.compare(&ExchangeAttributes::NAMES, before, &wanted.to_raw()));
            }
            Err(error) => faults.push(fault("exchange", &name.to_string(), error)),
        }
    }
    let is_planned = |queue: &QueueName| match queue.manager() {
        Some(_) if shared.localized(queue) != *queue => false,
        Some(manager) => channels.iter().any(|(name, _)| *name == manager),
        None => new_queues.contains(queue),
    };
    for binding in &topology.bindings {
        let is_durable = match &binding.destination {
            Destination::Queue(it) if !is_planned(it) => shared.is_durable_target(it),
            _ => Ok(true),
        };
        let bind = |is_durable| {
            plan.bind(binding, is_durable, creator)
                .map_err(routing_reason)
        };
        match is_durable.map_err(target_reason).and_then(bind) {
            Ok(false) => {}
            Ok(true) => changes.push(DefinitionChange::addition(
                Defined::Binding,
                binding.to_string(),
            )),
            Err(reason) => faults.push(fault("binding", &binding.summary(), reason)),
        }
    }
    changes
}
