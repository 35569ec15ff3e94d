//! The stored form of exchanges and bindings. Each has a row of its own, so the cost of a change
//! does not grow with their number. Only a binding to a non-durable queue has no row.
//!
//! Non-durable exchanges are stored too, as on RabbitMQ 4.2. Clients often declare them by default,
//! and a publisher that declares the exchange again does not restore its bindings.

use std::collections::BTreeSet;
use std::ops::Bound;

use oncue_core::code::Code;
use oncue_core::definition::Pattern;
use oncue_core::exchange::{
    BINDING_ROW, Binding, BindingEntry, Creator, Destination, EXCHANGE_ROW, Edits,
    ExchangeDefinition, ExchangeEntry, ExchangeName, ExchangeTable, Plan,
};
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;
use serde::{Deserialize, Serialize};

use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::scheduler::rows::{delete_row, host_rows, read, row};

#[derive(Serialize, Deserialize)]
struct ExchangeRow {
    definition: ExchangeDefinition,
    #[serde(default)]
    subscribers: Vec<String>,
    #[serde(default)]
    creator: Creator,
    /// Whether this is an auto-delete exchange that has had a binding. Without this field, an
    /// exchange whose bindings had no rows would look like one that still awaits its first binding.
    #[serde(default)]
    was_bound: bool,
}

#[derive(Serialize, Deserialize)]
struct BindingRow {
    binding: Binding,
    #[serde(default)]
    creator: Creator,
}

fn exchange_row(name: &ExchangeName, entry: &ExchangeEntry, is_bound: bool) -> RecordChange {
    let value = ExchangeRow {
        definition: entry.definition.clone(),
        subscribers: entry.subscribers.iter().map(Pattern::to_string).collect(),
        creator: entry.creator.clone(),
        was_bound: is_bound && entry.definition.auto_delete,
    };
    let row_name = format!("{EXCHANGE_ROW}{}", name.as_str());
    row(RecordKind::Host, &row_name, &value)
}

/// Returns the store changes that save `edits`. `table` holds the exchanges and bindings as they
/// were before the edits.
pub(super) fn of_edits(table: &ExchangeTable, edits: &Edits) -> Vec<RecordChange> {
    let mut rows = Vec::new();
    let added = edits.bindings.iter().filter(|(_, entry)| entry.is_some());
    let sources: BTreeSet<&ExchangeName> = added.map(|(it, _)| &it.source).collect();
    for (name, entry) in &edits.exchanges {
        let old = table.get(name);
        if let Some(entry) = entry {
            let mut bindings = old.into_iter().flat_map(|it| it.bindings());
            let keeps_binding = bindings.any(|(it, _)| !edits.bindings.contains_key(it));
            let is_bound = keeps_binding || sources.contains(name);
            rows.push(exchange_row(name, entry, is_bound));
        } else if old.is_some() {
            let row_name = format!("{EXCHANGE_ROW}{}", name.as_str());
            rows.push(delete_row(RecordKind::Host, row_name));
        }
    }
    for name in sources {
        if let Some(exchange) = table.get(name)
            && exchange.entry.definition.auto_delete
            && exchange.bindings().next().is_none()
            && !edits.exchanges.contains_key(name)
        {
            rows.push(exchange_row(name, &exchange.entry, true));
        }
    }
    for (binding, entry) in &edits.bindings {
        let old = table.binding(binding).and_then(|it| it.row);
        let new = entry.as_ref().and_then(|it| it.row);
        if let Some(old) = old.filter(|old| Some(*old) != new) {
            rows.push(delete_row(RecordKind::Host, format!("{BINDING_ROW}{old}")));
        }
        if let Some((number, entry)) = new.zip(entry.as_ref()) {
            let (binding, creator) = (binding.clone(), entry.creator.clone());
            let value = BindingRow { binding, creator };
            rows.push(row(
                RecordKind::Host,
                &format!("{BINDING_ROW}{number}"),
                &value,
            ));
        }
    }
    rows
}

/// Loads the stored exchanges and bindings. The queues must have been loaded already.
///
/// Returns store changes that delete orphaned and duplicate bindings, and auto-delete exchanges
/// that have lost all their bindings. The caller must commit them.
pub(crate) fn recover_exchanges(
    shared: &ManagerState,
    recovered: &Recovered,
) -> Result<Vec<RecordChange>, ApiError> {
    // An older version or a store repair may have deleted a queue without its bindings. A duplicate
    // row must go because it would bring the binding back after an unbind.
    let mut table = ExchangeTable::default();
    let mut once_bound = Vec::new();
    for (name, row_name, bytes) in host_rows::<ExchangeName>(recovered, EXCHANGE_ROW) {
        let stored: ExchangeRow = read(RecordKind::Host, row_name, bytes)?;
        let patterns = stored.subscribers.iter().map(|text| Pattern::new(text));
        let subscribers = patterns.collect::<Result<_, _>>().map_err(|fact| {
            let text = format!("a stored subscriber of exchange \"{name}\" {fact}");
            ApiError::new(Code::StoreCorrupt, text)
        })?;
        if stored.was_bound {
            once_bound.push(name.clone());
        }
        let entry = ExchangeEntry {
            definition: stored.definition,
            subscribers,
            creator: stored.creator,
        };
        table.set_exchange(name, entry);
    }
    let mut stale = Vec::new();
    for (number, row_name, bytes) in host_rows::<u64>(recovered, BINDING_ROW) {
        let BindingRow { binding, creator } = read(RecordKind::Host, row_name, bytes)?;
        let has_destination = match &binding.destination {
            Destination::Queue(queue) => shared.may_exist(queue),
            Destination::Exchange(name) => table.get(name).is_some(),
        };
        if has_destination && table.get(&binding.source).is_some() {
            // A binding has two rows if a repair lost its removal and it was then added again.
            if let Some(other) = table.binding(&binding).and_then(|it| it.row) {
                let older = format!("{BINDING_ROW}{}", other.min(number));
                stale.push(delete_row(RecordKind::Host, older));
                if other > number {
                    continue;
                }
            }
            let row = Some(number);
            table.insert_binding(binding, BindingEntry { row, creator });
        } else {
            tracing::warn!(
                "the binding from {binding} was removed, because its source or destination no \
                 longer exists"
            );
            stale.push(delete_row(RecordKind::Host, row_name.to_owned()));
        }
    }
    stale.extend(delete_unbound(&mut table, &once_bound));
    warn_of_missing_alternates(&table);
    *shared.exchanges.write() = table;
    Ok(stale)
}

/// Deletes each exchange in `names` that has no bindings, and returns the store changes for that.
fn delete_unbound(table: &mut ExchangeTable, names: &[ExchangeName]) -> Vec<RecordChange> {
    let mut plan = Plan::new(table);
    for name in names {
        // The plan refuses to delete an exchange that still has bindings.
        let _ = plan.delete(name, true);
    }
    let edits = plan.finish();
    let rows = of_edits(table, &edits);
    table.apply(edits);
    rows
}

/// Logs a warning for each exchange whose alternate exchange does not exist. An auto-delete
/// alternate, for example, is deleted with its non-durable queue in a restart.
///
/// Without the alternate, unroutable messages are dropped even though the publisher receives a
/// confirm.
fn warn_of_missing_alternates(table: &ExchangeTable) {
    for (name, exchange) in table.range(Bound::Unbounded) {
        if let Some(alternate) = &exchange.entry.definition.alternate
            && table.get(alternate).is_none()
        {
            tracing::warn!(
                "exchange \"{name}\" is missing its alternate \"{alternate}\". Messages that match \
                 no binding will reach no queue. Declare the alternate, and bind a durable queue \
                 to it"
            );
        }
    }
}
