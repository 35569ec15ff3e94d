//! Converts the bindings of a RabbitMQ export, after its exchanges and queues.

use oncue_core::definition::Raw;
use oncue_core::exchange::{Argument, Arguments, Binding, Destination, ExchangeTable};
use oncue_core::names::QueueName;

use super::{Import, Skipped, check_arguments, check_texts, exchange_name, fields, text};

/// Returns whether a value is the text that RabbitMQ exports in place of a binary string.
fn is_binary(value: &Raw) -> bool {
    matches!(value, Raw::Text(text) if text.starts_with("Not UTF-8, base64 is: "))
}

impl Import {
    /// Adds a binding from a RabbitMQ export to this import.
    ///
    /// Its exchanges must be in the export or among the predefined exchanges, `built_in`. Otherwise
    /// the binding is added to `self.skipped`, to be checked later against the exchanges on the
    /// host.
    pub(super) fn add_binding(&mut self, built_in: &ExchangeTable, name: String, binding: Binding) {
        let mut ends = vec![&binding.source];
        if let Destination::Exchange(destination) = &binding.destination {
            ends.push(destination);
        }
        ends.retain(|&it| !self.topology.exchanges.contains_key(it) && built_in.get(it).is_none());
        let missing = Vec::from_iter(ends.iter().map(ToString::to_string));
        if missing.is_empty() {
            self.topology.bindings.insert(binding);
            return;
        }
        self.skipped.push(Skipped {
            what: "binding".to_owned(),
            name,
            reason: format!(
                "the file does not define exchange \"{}\"; define it on the host, and import the \
                 file again",
                missing.join("\" or \"")
            ),
            pending: Some((binding, missing)),
        });
    }

    /// Parses a binding from a RabbitMQ export. Returns `None` if its source is the default
    /// exchange, because that exchange needs no bindings to route to a queue.
    pub(super) fn read_binding(&self, entry: &Raw) -> Result<Option<Binding>, String> {
        check_texts(
            entry,
            &[
                "vhost",
                "source",
                "destination",
                "destination_type",
                "routing_key",
            ],
        )?;
        let topology = &self.topology;
        let exchange = |field: &str| {
            let given = text(entry, field).ok_or_else(|| format!("it has no {field}"))?;
            let name = exchange_name(given)?;
            // The host's exchange of that name may route differently from a skipped one.
            let is_skipped = |it: &Skipped| it.what == "exchange" && it.name == given;
            match topology.exchanges.contains_key(&name)
                || name.is_default()
                || !self.skipped.iter().any(is_skipped)
            {
                true => Ok(name),
                false => Err(format!("exchange \"{name}\" is not imported")),
            }
        };
        let source = exchange("source")?;
        if source.is_default() {
            // The default exchange reaches every queue without bindings.
            let is_implicit = text(entry, "destination_type") != Some("exchange")
                && text(entry, "routing_key") == text(entry, "destination");
            let reason = "the default exchange routes only by queue name; bind another exchange";
            return is_implicit.then_some(None).ok_or_else(|| reason.to_owned());
        }
        let destination = match text(entry, "destination_type") {
            Some("exchange") => Destination::Exchange(exchange("destination")?),
            None | Some("queue") => {
                let queue = QueueName::from_amqp(text(entry, "destination").unwrap_or_default());
                let queue = queue.ok().filter(|it| topology.declared.contains_key(it));
                let missing = "its queue is not imported; if the host has it, use \"oncue exchange \
                    bind\"";
                Destination::Queue(queue.ok_or(missing)?)
            }
            Some(other) => {
                return Err(format!(
                    "its \"destination_type\" is {other:?}; use \"queue\" or \"exchange\""
                ));
            }
        };
        check_arguments(entry)?;
        let values = fields(entry, "arguments").iter().map(|(_, value)| value);
        if values.chain(entry.get("routing_key")).any(is_binary) {
            let reason = "an argument or the key of this binding is not UTF-8, so the export does \
                not have its exact value; have the client create this binding";
            return Err(reason.to_owned());
        }
        // RabbitMQ exports both an argument without a value and this text as "undefined". It
        // exports a decimal as SCALE.DIGITS, so 19.99 cannot be told from the float 2.1999.
        let is_exact = |it: &Raw| *it != Raw::text("undefined") && !matches!(it, Raw::Float(_));
        let exact = |value: &Raw| Argument::of_raw(value).filter(|_| is_exact(value));
        let arguments = fields(entry, "arguments").iter();
        let arguments = arguments.map(|(name, value)| Some((name.clone(), exact(value)?)));
        let inexact = "this binding has an argument value that cannot be imported (a list, a \
            table, a fraction, a very large number or \"undefined\"); have the client create this \
            binding";
        let key = text(entry, "routing_key").unwrap_or_default();
        Ok(Some(Binding {
            arguments: Arguments(arguments.collect::<Option<_>>().ok_or(inexact)?),
            ..Binding::new(source, destination, key)
        }))
    }
}
