//! Lists the routes that a handler's published messages can take, for comparison before a move.
//!
//! Bindings do not move with a queue, and publishing a message that matches no binding is not an
//! error. A route that is missing at the new home would therefore drop messages silently.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::definition::ProcessAttributes;
use crate::exchange::{Binding, Destination, ExchangeKind, ExchangeName, ExchangeTable};

/// Returns a description of each binding and alternate exchange that the messages published by
/// `process` can reach, directly or through other exchanges.
///
/// Queue managers compare these descriptions with each other, so their wording must not change.
#[must_use]
pub fn publish_routes(process: &ProcessAttributes, table: &ExchangeTable) -> BTreeSet<String> {
    let names = table.range(Bound::Unbounded).map(|(name, _)| name);
    let mut pending: Vec<&ExchangeName> = names
        .filter(|name| process.grants.may_publish(name))
        .collect();
    let (mut visited, mut routes) = (BTreeSet::new(), BTreeSet::new());
    while let Some(name) = pending.pop() {
        let Some(exchange) = table.get(name).filter(|_| visited.insert(name)) else {
            continue;
        };
        let definition = &exchange.entry.definition;
        if let Some(alternate) = &definition.alternate {
            routes.insert(format!(
                "the alternate \"{alternate}\" of exchange \"{name}\""
            ));
            pending.push(alternate);
        }
        for (binding, _) in exchange.bindings() {
            routes.insert(describe(definition.kind, binding));
            if let Destination::Exchange(next) = &binding.destination {
                pending.push(next);
            }
        }
    }
    routes
}

fn describe(kind: ExchangeKind, binding: &Binding) -> String {
    let destination = match &binding.destination {
        Destination::Queue(queue) => {
            // The new home may address the old home's queue "ledger" as "ledger@source".
            let name = queue.as_str().split('@').next().unwrap_or_default();
            format!("queue \"{name}\"")
        }
        Destination::Exchange(name) => format!("exchange \"{name}\""),
    };
    let selector = match kind {
        ExchangeKind::Fanout => String::new(),
        ExchangeKind::Headers => format!(" with arguments ({})", binding.arguments),
        ExchangeKind::Direct | ExchangeKind::Topic => format!(" with key \"{}\"", binding.key),
    };
    let source = &binding.source;
    format!("the binding from {kind} exchange \"{source}\" to {destination}{selector}")
}
