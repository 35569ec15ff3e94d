//! Reads the tables `[exchange.NAME]` and `[[binding]]` of a manifest. They have the same fields as
//! in a definitions file, but a binding must lead to one of the manifest's own queues.

use oncue_core::definition::{Fault, Pattern, QueuePatch, Raw, limits};
use oncue_core::exchange::{Binding, Destination, ExchangeName};
use oncue_core::names::{PluginName, QueueName};
use oncue_manager::contract::plugin::PluginRouting;
use oncue_manager::contract::routing::{ExchangeAttributes, parse_binding};

/// The name of the manifest's table that has one subtable for each exchange.
pub(super) const EXCHANGE: &str = "exchange";
/// The name of the manifest's array of bindings.
pub(super) const BINDING: &str = "binding";

/// Validates a manifest's exchanges and bindings, and adds their errors to `faults`.
pub(super) fn read(
    manifest: &Raw,
    plugin: &PluginName,
    queues: &[(QueueName, QueuePatch)],
    faults: &mut Vec<Fault>,
) -> PluginRouting {
    let mut routing = PluginRouting::default();
    let mut report = |found: Vec<Fault>, path: &[&str]| {
        faults.extend(found.into_iter().map(|fault| fault.under(path)));
    };
    let misshapen = |name: &str, table_header: &str| {
        let max = limits::MAX_ENTRIES;
        vec![Fault::new(
            name,
            format!("must be written as {table_header} tables, with at most {max} entries"),
        )]
    };
    match manifest.get(EXCHANGE) {
        None => {}
        Some(Raw::Table(entries)) if entries.len() <= limits::MAX_ENTRIES => {
            for (name, raw) in entries {
                match exchange(name, raw, plugin) {
                    Ok(exchange) => routing.exchanges.push(exchange),
                    Err(found) => report(found, &[EXCHANGE, name]),
                }
            }
        }
        Some(_) => report(misshapen(EXCHANGE, "[exchange.NAME]"), &[]),
    }
    match manifest.get(BINDING) {
        None => {}
        Some(Raw::List(entries)) if entries.len() <= limits::MAX_ENTRIES => {
            for (index, raw) in entries.iter().enumerate() {
                match binding(raw, queues) {
                    Ok(binding) => routing.bindings.push(binding),
                    Err(found) => report(found, &[BINDING, &index.to_string()]),
                }
            }
        }
        Some(_) => report(misshapen(BINDING, "[[binding]]"), &[]),
    }
    routing
}

/// Parses an exchange definition from the manifest of `plugin`.
///
/// The exchange's `subscribers` attribute lists the plugins that may bind queues to it. `plugin` is
/// always included.
fn exchange(
    name: &str,
    raw: &Raw,
    plugin: &PluginName,
) -> Result<(ExchangeName, ExchangeAttributes), Vec<Fault>> {
    let name = ExchangeName::new(name).ok().filter(|it| !it.is_reserved());
    let name = name.ok_or_else(|| {
        let message = "is not a valid name for an exchange; the name must have 1 to 255 bytes, \
            and must not start with the reserved prefix \"amq.\"";
        let (path, message) = (Vec::new(), message.to_owned());
        vec![Fault { path, message }]
    })?;
    let mut attributes = ExchangeAttributes::parse(raw, None)?;
    let admits = |pattern: &Pattern| pattern.matches_text(plugin.as_str());
    if !attributes.subscribers.iter().any(admits) {
        attributes.subscribers.extend(Pattern::new(plugin.as_str()));
    }
    Ok((name, attributes))
}

/// Reads a binding. Its queue may be left out if the manifest has only one.
fn binding(raw: &Raw, queues: &[(QueueName, QueuePatch)]) -> Result<Binding, Vec<Fault>> {
    let mut raw = raw.clone();
    let has_destination = raw.get("queue").or(raw.get("to-exchange")).is_some();
    if let (Raw::Table(fields), [(only, _)], false) = (&mut raw, queues, has_destination) {
        fields.push(("queue".to_owned(), Raw::text(only.as_str())));
    }
    let binding = parse_binding(&raw)?;
    let (field, message) = match &binding.destination {
        _ if binding.source.is_default() => ("exchange", "is empty; name the exchange to bind to"),
        Destination::Queue(queue) if queues.iter().any(|(own, _)| own == queue) => {
            return Ok(binding);
        }
        Destination::Queue(_) => (
            "queue",
            "is not a queue of this manifest; add a [queue.NAME] \
            table that defines the queue",
        ),
        Destination::Exchange(_) => (
            "to-exchange",
            "is not allowed in a manifest; use \"queue\" instead. The destination of a binding \
             must be one of the manifest's queues, not an exchange",
        ),
    };
    Err(vec![Fault::new(field, message)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugin::manifest::parse;

    #[test]
    fn an_exchange_may_be_non_durable() {
        let plugin = PluginName::new("orders").expect("a name");
        for durable in [true, false] {
            let text = format!("[exchange.x]\ntype = \"topic\"\ndurable = {durable}\n");
            let manifest = parse(text.as_bytes(), "orders.toml", &plugin);
            assert!(manifest.definitions.is_ok());
        }
    }
}
