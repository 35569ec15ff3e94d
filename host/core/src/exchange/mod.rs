//! Exchanges and bindings, which route one published message to any number of queues.
//!
//! An [`ExchangeTable`] holds the definitions and finds a message's queues. A [`Plan`] validates
//! changes to the table without applying them, so that the manager can make them durable first.
//! This module does not know which queues exist, and puts no messages.

mod arguments;
mod headers;
mod name;
mod plan;
mod resolve;
mod table;
#[cfg(test)]
mod tests;
mod topic;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use self::arguments::{Argument, Arguments, Headers};
pub use self::headers::MessageHeaders;
pub use self::name::{ExchangeName, ExchangeNameError, MAX_KEY_LENGTH};
pub use self::plan::{Edits, MAX_TABLE_BYTES, Plan, RoutingError};
pub use self::resolve::{Hop, Reached};
pub use self::table::{BindingEntry, Creator, Exchange, ExchangeEntry, ExchangeTable};
use crate::definition::cut_text;
use crate::names::QueueName;

/// The name prefix of the store records that hold exchange definitions.
pub const EXCHANGE_ROW: &str = "exchange/";

/// The name prefix of the store records that hold bindings.
pub const BINDING_ROW: &str = "binding/";

/// The rule by which an exchange selects the bindings that match a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExchangeKind {
    /// A binding matches if its key equals the routing key.
    #[default]
    Direct,
    /// Every binding matches.
    Fanout,
    /// A binding's key is a pattern of words separated by dots. `*` matches one word, and `#`
    /// matches any number of words.
    Topic,
    /// A binding matches if its arguments match the message's headers.
    Headers,
}

impl ExchangeKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Direct, Self::Fanout, Self::Topic, Self::Headers];

    /// Returns the kind's name, which is AMQP's exchange type.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
        }
    }
}

impl fmt::Display for ExchangeKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

/// The error for a word that is not an exchange type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("exchange type \"{0}\" is not supported; use direct, fanout, topic or headers")]
pub struct UnknownKind(String);

impl FromStr for ExchangeKind {
    type Err = UnknownKind;

    fn from_str(text: &str) -> Result<Self, UnknownKind> {
        let found = Self::ALL.into_iter().find(|kind| kind.as_str() == text);
        found.ok_or_else(|| UnknownKind(cut_text(text)))
    }
}

/// The attributes that an exchange is declared with. A second declaration must repeat them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ExchangeDefinition {
    pub kind: ExchangeKind,
    /// The AMQP flag `durable`. As on RabbitMQ 4.2, the exchange survives a restart either way.
    pub durable: bool,
    /// Whether the exchange is deleted when the last binding from it is removed.
    pub auto_delete: bool,
    /// Whether the exchange receives messages only from other exchanges.
    pub internal: bool,
    /// The fallback exchange for messages that match none of this exchange's bindings.
    ///
    /// It cannot be the default exchange, because that exchange's name is empty and an empty name
    /// is parsed as `None`.
    pub alternate: Option<ExchangeName>,
}

impl ExchangeDefinition {
    /// Returns the definition of a durable exchange with no other attributes.
    #[must_use]
    pub fn new(kind: ExchangeKind) -> Self {
        Self {
            kind,
            durable: true,
            auto_delete: false,
            internal: false,
            alternate: None,
        }
    }

    /// Returns each attribute's name and value, formatted for the error message of an AMQP exchange
    /// declaration.
    #[must_use]
    pub fn attributes(&self) -> [(&'static str, String); 5] {
        let alternate = self.alternate.as_ref();
        let alternate = alternate.map_or("none".to_owned(), |name| format!("'{name}'"));
        [
            ("type", format!("'{}'", self.kind)),
            ("durable", format!("'{}'", self.durable)),
            ("auto-delete", format!("'{}'", self.auto_delete)),
            ("internal", format!("'{}'", self.internal)),
            ("alternate-exchange", alternate),
        ]
    }
}

/// The queue or exchange to which a binding passes messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Destination {
    Queue(QueueName),
    Exchange(ExchangeName),
}

impl fmt::Display for Destination {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queue(name) => write!(formatter, "queue \"{name}\""),
            Self::Exchange(name) => write!(formatter, "exchange \"{name}\""),
        }
    }
}

/// A rule that passes an exchange's matching messages to a destination. All four fields together
/// identify the binding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Binding {
    pub source: ExchangeName,
    pub destination: Destination,
    /// The routing key or topic pattern. Fanout and headers exchanges ignore it.
    pub key: String,
    /// The headers that a headers exchange compares. Other exchanges ignore them.
    #[serde(default, skip_serializing_if = "Arguments::is_empty")]
    pub arguments: Arguments,
}

impl Binding {
    /// Creates a binding without arguments.
    #[must_use]
    pub fn new(source: ExchangeName, destination: Destination, key: &str) -> Self {
        Self {
            source,
            destination,
            key: key.to_owned(),
            arguments: Arguments::default(),
        }
    }

    /// Returns the binding's two ends and its key in a short form, such as `orders -> billing (#)`.
    #[must_use]
    pub fn summary(&self) -> String {
        let (source, key) = (self.source.as_str(), &self.key);
        match &self.destination {
            Destination::Queue(queue) => format!("{source} -> {queue} ({key})"),
            Destination::Exchange(to) => format!("{source} -> exchange {} ({key})", to.as_str()),
        }
    }
}

impl fmt::Display for Binding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (source, destination) = (&self.source, &self.destination);
        write!(formatter, "\"{source}\" to {destination}")?;
        if !self.key.is_empty() {
            write!(formatter, " with key {:?}", self.key)?;
        }
        if !self.arguments.is_empty() {
            write!(formatter, " (arguments: {})", self.arguments)?;
        }
        Ok(())
    }
}
