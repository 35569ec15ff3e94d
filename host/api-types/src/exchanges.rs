//! Exchanges, their bindings, and the way that a published message takes through them.

use std::collections::BTreeMap;

use oncue_core::definition::Raw;
use oncue_core::exchange::{
    Binding, BindingEntry, Creator, Destination, Exchange, ExchangeKind, ExchangeName, Hop,
};
use oncue_core::names::{PluginName, QueueName};

api_types! {
    /// An exchange, which routes each published message to any number of queues.
    pub struct ExchangeView as Exchange {
        /// The exchange's name. The default exchange has the empty name.
        pub name: ExchangeName as String,
        /// How bindings are matched: `direct`, `fanout`, `topic` or `headers`.
        #[serde(rename = "type")]
        pub kind: ExchangeKind as String,
        /// The flag `durable` that AMQP clients must declare. Every exchange survives a restart.
        pub durable: bool,
        /// Whether the exchange is deleted when the last binding from it is removed.
        pub auto_delete: bool,
        /// Whether the exchange receives messages only from other exchanges.
        pub internal: bool,
        /// The exchange that receives the messages which match no binding of this one.
        pub alternate: Option<ExchangeName> as Option<String>,
        /// Patterns of plugin names. A matching plugin may bind its queues to this exchange in its
        /// manifest.
        pub subscribers: Vec<String>,
        /// The number of bindings from the exchange whose destination the caller may see.
        pub bindings: u64,
        /// The number of messages published to the exchange since the host started. For the default
        /// exchange, this and `unroutable` are 0 unless the caller has the right `observe`.
        pub published: u64,
        /// The number of published messages that reached no queue.
        pub unroutable: u64,
    }

    /// A page of exchanges.
    pub struct ExchangesPage {
        /// The exchanges, sorted by name.
        pub exchanges: Vec<ExchangeView>,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// A rule that passes an exchange's matching messages to a queue or to another exchange.
    #[derive(PartialEq)]
    pub struct BindingRule {
        /// The exchange whose messages are matched.
        pub exchange: ExchangeName as String,
        /// The queue that receives the messages. Absent if an exchange receives them.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub queue: Option<QueueName> as Option<String>,
        /// The exchange that receives the messages. Absent if a queue receives them.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub to_exchange: Option<ExchangeName> as Option<String>,
        /// The routing key or topic pattern. Fanout and headers exchanges ignore it.
        pub key: String,
        /// The headers that a headers exchange compares, and `x-match`.
        pub arguments: BTreeMap<String, Raw> as BTreeMap<String, Value>,
    }

    /// An existing binding.
    pub struct BindingView as Binding {
        /// What the binding matches, and where it passes messages.
        #[serde(flatten)]
        pub rule: BindingRule,
        /// Whether the binding survives a restart. It does unless it leads to a non-durable or
        /// exclusive queue.
        pub durable: bool,
        /// The plugin whose manifest created the binding, if any.
        pub plugin: Option<PluginName> as Option<String>,
    }

    /// A page of bindings.
    pub struct BindingsPage {
        /// The bindings, sorted by exchange, destination and key.
        pub bindings: Vec<BindingView>,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// The result of adding or removing a binding.
    pub struct BindingChanged {
        /// False if the binding was already there, or was already gone.
        pub changed: bool,
        /// A warning that the binding will not survive a restart, or that its exchange ignores its
        /// arguments.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub warning: Option<String>,
    }

    /// Where a message would go if it were published now.
    pub struct RouteTrace {
        /// The matching bindings and the alternate exchanges, in the order that they are followed.
        pub steps: Vec<RouteStep>,
        /// The queues that would each get one copy of the message. Queues that the caller may not
        /// see are omitted.
        pub queues: Vec<QueueName> as Vec<String>,
        /// The number of further queues that would get a copy but are not listed.
        pub unlisted: u64,
    }

    /// One step from an exchange towards a queue.
    #[derive(PartialEq)]
    pub struct RouteStep {
        /// The binding that the message follows in this step. For a fallback to the alternate
        /// exchange, this is a placeholder that links the two exchanges and has an empty key.
        #[serde(flatten)]
        pub rule: BindingRule,
        /// Whether no binding matched, so that the message went to the alternate exchange.
        pub alternate: bool,
    }

    /// The result of publishing a message.
    pub struct PublishAnswer {
        /// The number of queues that the message was routed to. Each has one copy.
        pub queues: u32,
        /// Whether this publish was a duplicate: an earlier one with the same idempotency key had
        /// already put the message on every destination queue.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub repeated: bool,
    }
}

impl ExchangeView {
    /// Describes an exchange.
    #[must_use]
    pub fn of(name: &ExchangeName, exchange: &Exchange) -> Self {
        let (definition, (published, unroutable)) = (&exchange.entry.definition, exchange.counts());
        let subscribers = exchange.entry.subscribers.iter();
        Self {
            name: name.clone(),
            kind: definition.kind,
            durable: definition.durable,
            auto_delete: definition.auto_delete,
            internal: definition.internal,
            alternate: definition.alternate.clone(),
            subscribers: subscribers.map(|it| it.as_str().to_owned()).collect(),
            bindings: exchange.bindings().len() as u64,
            published,
            unroutable,
        }
    }
}

impl BindingRule {
    /// Converts `binding` to its API representation.
    #[must_use]
    pub fn of(binding: &Binding) -> Self {
        let (queue, to_exchange) = match &binding.destination {
            Destination::Queue(queue) => (Some(queue.clone()), None),
            Destination::Exchange(exchange) => (None, Some(exchange.clone())),
        };
        let arguments = binding.arguments.0.iter();
        Self {
            exchange: binding.source.clone(),
            queue,
            to_exchange,
            key: binding.key.clone(),
            arguments: arguments
                .map(|(name, value)| (name.clone(), value.to_raw()))
                .collect(),
        }
    }
}

impl BindingView {
    /// Describes an existing binding.
    #[must_use]
    pub fn of(binding: &Binding, entry: &BindingEntry) -> Self {
        Self {
            rule: BindingRule::of(binding),
            durable: entry.row.is_some(),
            plugin: match &entry.creator {
                Creator::Manifest(plugin) => Some(plugin.clone()),
                Creator::Host | Creator::Token(_) => None,
            },
        }
    }
}

impl RouteStep {
    /// Converts one routing step, through a binding or to an alternate exchange, to its API form.
    #[must_use]
    pub fn of(hop: Hop<'_>) -> Self {
        match hop {
            Hop::Binding(binding) => Self {
                rule: BindingRule::of(binding),
                alternate: false,
            },
            Hop::Alternate { from, to } => {
                let destination = Destination::Exchange(to.clone());
                Self {
                    rule: BindingRule::of(&Binding::new(from.clone(), destination, "")),
                    alternate: true,
                }
            }
        }
    }
}
