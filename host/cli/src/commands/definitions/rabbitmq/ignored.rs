//! Reports the settings of a RabbitMQ export that the import ignores, although it accepts their
//! queue or exchange. It also warns about imported queues that can expire.

use oncue_api_types::Topology;
use oncue_core::declared::{ArgumentValue, Declaration, DeclarationError};
use oncue_core::definition::Raw;
use oncue_core::exchange::{ExchangeKind, ExchangeTable};

use super::policies::BUILT_IN_ALTERNATE;
use super::{
    CONVERTED, FOREIGN, Import, OTHER_SECTIONS, check_arguments, exchange_name, fields, flag, text,
};

const ALTERNATE: &str = "alternate-exchange";

/// Returns the error for a queue argument whose value has a type that no argument accepts. Returns
/// `None` if the host does not read the argument at all.
fn probe(argument: &str) -> Option<DeclarationError> {
    Declaration::new(true, false, false, [(argument, ArgumentValue::Other)]).err()
}

/// Returns whether an entry for a built-in exchange agrees with that exchange, whose type is
/// `kind`. The individual arguments are not compared.
fn matches_built_in(entry: &Raw, kind: ExchangeKind) -> bool {
    let flags = [
        ("durable", true),
        ("auto_delete", false),
        ("internal", false),
    ];
    text(entry, "type").is_none_or(|it| it == kind.as_str())
        && check_arguments(entry).is_ok()
        && flags
            .into_iter()
            .all(|(name, value)| flag(entry, name, value) == Ok(value))
}

/// Returns a warning if the imported virtual host is not the one that a host serves by default.
pub(in crate::commands::definitions) fn vhost_warning(vhost: Option<&str>) -> Option<String> {
    let vhost = vhost.filter(|it| *it != "/")?;
    Some(format!(
        "the definitions come from the virtual host {vhost:?}, and an import does not rename the \
         host's virtual host, which is \"/\" by default. If clients connect to {vhost:?}, make \
         sure that the setting amqp-virtual-host has that value"
    ))
}

/// Returns a warning for each imported queue with `x-expires`. Such a queue is unused until its
/// consumers switch to oncue, so it can expire before they do.
pub(in crate::commands::definitions) fn expiry_warnings(topology: &Topology) -> Vec<String> {
    let warnings = topology.declared.iter().filter_map(|(name, declaration)| {
        let expires = declaration.arguments.expires?;
        Some(format!(
            "queue \"{name}\" has x-expires, so the host deletes it with its bindings and messages \
             once it has been unused for {expires} ms. Publishing does not count as use. Switch \
             its consumers before its publishers, and import the file again if the queue has \
             expired by then"
        ))
    });
    warnings.collect()
}

impl Import {
    /// Reports the arguments of an accepted exchange that have no effect. A built-in exchange
    /// cannot be changed, so any setting in which its entry differs is reported too.
    ///
    /// The exchange itself is not reported as skipped, so its bindings are still imported.
    pub(super) fn note_ignored_exchange_settings(&mut self, built_in: &ExchangeTable, entry: &Raw) {
        let exchange = text(entry, "name").unwrap_or_default();
        let name = exchange_name(exchange).ok();
        let existing = name.as_ref().and_then(|name| built_in.get(name));
        let kind = existing.map(|it| it.entry.definition.kind);
        if kind.is_some_and(|kind| !matches_built_in(entry, kind)) {
            let reason = "a built-in exchange cannot be changed, so it keeps its type and flags; \
                use an exchange with another name";
            let reason = Err(reason.to_owned());
            self.note("change to exchange", exchange.to_owned(), reason);
        }
        for (argument, value) in fields(entry, "arguments") {
            let is_unset = *value == Raw::Null || *value == Raw::text("");
            let reason = match (argument.as_str(), kind) {
                (ALTERNATE, _) if kind.is_none() || is_unset => continue,
                (ALTERNATE | "x-alternate-exchange", Some(_)) => format!(
                    "exchange {exchange:?} drops the messages that match none of its bindings. \
                     {BUILT_IN_ALTERNATE}"
                ),
                ("x-alternate-exchange", None) => format!(
                    "exchange {exchange:?} ignores this argument, as on RabbitMQ. To keep the \
                     messages that match no binding, rename it to \"{ALTERNATE}\", both in the \
                     imported file and in the clients' declarations"
                ),
                _ => format!(
                    "exchange {exchange:?} ignores this argument. The only exchange argument that \
                     oncue reads is \"{ALTERNATE}\""
                ),
            };
            self.note("exchange argument", argument.clone(), Err(reason));
        }
    }

    /// Reports each argument of a queue that the host does not read.
    pub(super) fn note_ignored_queue_arguments(&mut self, entry: &Raw) {
        let queue = text(entry, "name").unwrap_or_default();
        for (name, _) in fields(entry, "arguments") {
            if probe(name).is_some() {
                continue;
            }
            let reason = match probe(&format!("x-{name}")) {
                None | Some(DeclarationError::Unsupported(_)) => format!(
                    "queue {queue:?} ignores this argument, because oncue has no queue argument of \
                     that name. Check its spelling, or remove it"
                ),
                Some(_) => format!(
                    "queue {queue:?} ignores this argument, as on RabbitMQ. The argument lacks the \
                     prefix \"x-\". Either remove the argument, or add the prefix to enable it, \
                     both in the imported file and in the clients' declarations. Be aware that \
                     enabling a limit or a time to live deletes messages"
                ),
            };
            self.note("queue argument", name.clone(), Err(reason));
        }
    }

    /// Reports each top-level list that has entries and that the import does not read.
    pub(super) fn note_unknown_sections(&mut self, file: &Raw) {
        let Raw::Table(sections) = file else { return };
        for (name, section) in sections {
            // The export of a single virtual host lists its descriptive tags at the top level.
            let is_known = name == "tags"
                || CONVERTED.contains(&name.as_str())
                || OTHER_SECTIONS.contains(&name.as_str())
                || FOREIGN.iter().any(|it| it.0 == name.as_str());
            if !is_known && matches!(section, Raw::List(entries) if !entries.is_empty()) {
                let reason = "oncue imports only \"exchanges\", \"queues\" and \"bindings\"";
                self.note("section", name.clone(), Err(reason.to_owned()));
            }
        }
    }
}
