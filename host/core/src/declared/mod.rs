//! Queues that clients declare, as AMQP applications do.
//!
//! A declared queue is an ordinary queue with a [`Declaration`], which never changes. The
//! declaration gives the queue RabbitMQ's rules for its lifetime, its length limit and its dead
//! letters. These rules are the only ones under which a message is deleted at a limit.

mod arguments;
mod death;
mod length;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use arguments::{ArgumentValue, Arguments, DeclarationError, Overflow, QueueKind};
pub use death::{Death, Republished};
pub use length::Length;

use crate::amqp::{FieldTable, FieldValue};
use crate::definition::limits::{MAX_DEPTH, MAX_MESSAGE_LENGTH};
use crate::definition::{Change, Delivery, QueueAttributes, QueuePatch};
use crate::message::MAX_PRIORITY;

/// The prefix of the queue names that only the server may choose.
pub const SERVER_PREFIX: &str = "amq.";

/// The number of times that a quorum queue redelivers a message, unless it is declared otherwise.
const DEFAULT_DELIVERY_LIMIT: u32 = 20;

/// The lowest priority that a quorum queue treats as high. A quorum queue has only two levels,
/// which it stores as 0 (normal) and this value (high).
const QUORUM_HIGH_PRIORITY: u8 = 5;

/// The largest `x-max-priority` for which AMQP priorities are scaled linearly to the store's ten
/// priority levels.
///
/// Above this value, the scale is finer at the low end, because applications often declare a wide
/// range but use only priorities 0 to 9.
const MAX_EVEN_PRIORITY: u8 = 20;

/// The flags and arguments with which a client declared a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Declaration {
    /// Whether the queue survives a restart. An exclusive queue never does.
    pub durable: bool,
    /// Whether only the declaring connection may use the queue. An exclusive queue is deleted when
    /// that connection closes.
    pub exclusive: bool,
    /// Whether the queue is deleted when its last consumer leaves.
    pub auto_delete: bool,
    pub arguments: Arguments,
}

/// The reason why a message was dead-lettered or dropped from a queue that an AMQP client declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeathReason {
    /// A consumer rejected the message without requeueing it.
    Rejected,
    /// The message's time to live ended.
    Expired,
    /// The queue was at its length limit.
    MaxLength,
    /// The message was returned more often than the delivery limit allows.
    DeliveryLimit,
}

impl DeathReason {
    /// All reasons, in declaration order.
    pub const ALL: [Self; 4] = [
        Self::Rejected,
        Self::Expired,
        Self::MaxLength,
        Self::DeliveryLimit,
    ];

    /// Returns the reason as the `x-death` header spells it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::MaxLength => "maxlen",
            Self::DeliveryLimit => "delivery_limit",
        }
    }
}

/// The error for redeclaring an existing queue with different flags or arguments. It describes the
/// first difference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("received {received} but current is {current}")]
pub struct Inequivalence {
    /// The name of the flag or argument.
    pub argument: &'static str,
    received: String,
    current: String,
}

impl Declaration {
    /// Validates the flags and arguments of an AMQP queue declaration. Unknown arguments that
    /// RabbitMQ also ignores are accepted and dropped.
    ///
    /// # Errors
    ///
    /// Returns the first argument that is invalid or not supported.
    pub fn new<'a>(
        durable: bool,
        exclusive: bool,
        auto_delete: bool,
        arguments: impl IntoIterator<Item = (&'a str, ArgumentValue<'a>)>,
    ) -> Result<Self, DeclarationError> {
        let arguments = Arguments::parse(arguments)?;
        if arguments.kind == QueueKind::Quorum {
            let flags = [
                ("auto-delete", auto_delete),
                ("exclusive-owner", exclusive),
                ("non-durable", !durable),
            ];
            if let Some((flag, _)) = flags.into_iter().find(|(_, is_set)| *is_set) {
                return Err(DeclarationError::QuorumFlag(flag));
            }
        }
        Ok(Self {
            durable: durable && !exclusive,
            exclusive,
            auto_delete,
            arguments,
        })
    }

    /// Works like [`Self::new`] for arguments in an AMQP field table.
    ///
    /// # Errors
    /// Returns the first argument that is invalid or not supported.
    pub fn from_table(
        durable: bool,
        exclusive: bool,
        auto_delete: bool,
        arguments: &FieldTable,
    ) -> Result<Self, DeclarationError> {
        let arguments = arguments.0.iter().map(|(name, value)| {
            let value = match value {
                FieldValue::Int(number) => ArgumentValue::Integer(*number),
                FieldValue::Text(text) => ArgumentValue::Text(text),
                FieldValue::Bool(flag) => ArgumentValue::Boolean(*flag),
                _ => ArgumentValue::Other,
            };
            (name.as_str(), value)
        });
        Self::new(durable, exclusive, auto_delete, arguments)
    }

    /// Returns whether the queue is eventually deleted automatically, because it is non-durable, is
    /// auto-delete or expires when unused.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        !self.durable || self.auto_delete || self.arguments.expires.is_some()
    }

    /// Returns whether the queue keeps each message until a client takes it or the message's own
    /// expiry passes. Only such a queue may receive failed messages as a backout queue.
    ///
    /// Returns `false` if the queue is temporary, sets a time to live for messages, or drops old
    /// messages when it is full.
    #[must_use]
    pub fn retains_messages(&self) -> bool {
        !self.is_temporary() && !self.arguments.discards_waiting_messages()
    }

    /// Returns how often a message may be returned to the queue before it becomes a dead letter.
    #[must_use]
    pub fn delivery_limit(&self) -> Option<u32> {
        match (self.arguments.kind, self.arguments.delivery_limit) {
            (QueueKind::Classic, _) => None,
            (QueueKind::Quorum, None) => Some(DEFAULT_DELIVERY_LIMIT),
            // A negative limit means that there is none.
            (QueueKind::Quorum, Some(limit)) => u32::try_from(limit).ok(),
        }
    }

    /// Converts an AMQP message priority (0 to 255) to the store's range of 0 to [`MAX_PRIORITY`],
    /// preserving order.
    ///
    /// On a queue with `x-max-priority`, a non-zero priority is never rounded down to 0. The
    /// message therefore still overtakes messages without a priority.
    #[must_use]
    pub fn priority(&self, published: u8) -> u8 {
        if self.arguments.kind == QueueKind::Quorum {
            return match published {
                QUORUM_HIGH_PRIORITY.. => QUORUM_HIGH_PRIORITY,
                _ => 0,
            };
        }
        let max = self.arguments.max_priority.unwrap_or(0);
        let priority = published.min(max);
        if max <= MAX_PRIORITY {
            return priority;
        }
        if max <= MAX_EVEN_PRIORITY {
            return (priority * MAX_PRIORITY).div_ceil(max);
        }
        // Applications often declare a wide range but use small numbers, so the priorities below 10
        // get five of the ten levels.
        let scaled = match u32::from(priority) {
            0 => 0,
            1 => 1,
            2..=4 => 2,
            5..=7 => 3,
            8..=9 => 4,
            high => 5 + (high - 10) * 5 / (u32::from(max) - 9),
        };
        u8::try_from(scaled).unwrap_or(MAX_PRIORITY)
    }

    /// Returns the maximum number of messages that the store accepts for this queue (its
    /// `max-depth`).
    ///
    /// This is `x-max-length` if the queue rejects publishes when full, and the highest allowed
    /// value otherwise.
    #[must_use]
    pub fn max_depth(&self) -> u64 {
        // Setting `max-depth` makes `x-max-length` apply to non-AMQP producers too.
        match self.arguments.max_length {
            Some(max) if self.arguments.rejects_publishes() => max.clamp(1, MAX_DEPTH),
            _ => MAX_DEPTH,
        }
    }

    /// Returns the queue's dead-letter exchange if that exchange routes messages by their original
    /// routing keys.
    ///
    /// Returns `None` if the queue has no dead-letter exchange, or if `x-dead-letter-routing-key`
    /// replaces the original keys.
    #[must_use]
    pub fn exchange_for_own_keys(&self) -> Option<&str> {
        let exchange = self.arguments.dead_letter_exchange.as_deref();
        exchange.filter(|_| self.arguments.dead_letter_routing_key.is_none())
    }

    /// Returns the names of the flags and arguments that differ from a plain durable queue's.
    #[must_use]
    pub fn options(&self) -> Vec<&'static str> {
        let plain = Self {
            durable: true,
            ..Self::default()
        };
        let pairs = self.shown().into_iter().zip(plain.shown());
        pairs
            .filter(|(ours, usual)| ours != usual)
            .map(|((name, _), _)| match name {
                "durable" => "non-durable",
                other => other,
            })
            .collect()
    }

    /// Returns the attributes with which the queue is created.
    #[must_use]
    pub fn attributes(&self) -> QueuePatch {
        let arguments = &self.arguments;
        let is_fifo =
            arguments.kind == QueueKind::Classic && arguments.max_priority.unwrap_or(0) == 0;
        // An operator cannot configure such a queue, and its refusal would fail a whole publish.
        let takes_any_length = !self.durable || self.exclusive;
        QueuePatch {
            max_depth: Some(Change::Set(self.max_depth())),
            max_message_length: takes_any_length.then_some(Change::Set(MAX_MESSAGE_LENGTH)),
            delivery: is_fifo.then_some(Change::Set(Delivery::Fifo)),
            default_expiry: (arguments.message_ttl).map(|ttl| Change::Set(Some(ttl.max(1)))),
            ..QueuePatch::default()
        }
    }

    /// Checks that a redeclaration of the queue (`received`) has the same flags and arguments as
    /// this declaration.
    ///
    /// This does not check which connection owns an exclusive queue; the caller must do that.
    ///
    /// # Errors
    /// Returns the first difference.
    pub fn check_equivalent(&self, received: &Self) -> Result<(), Inequivalence> {
        let mut pairs = self.shown().into_iter().zip(received.shown());
        let Some(((argument, current), (_, received))) =
            pairs.find(|(ours, theirs)| ours != theirs)
        else {
            return Ok(());
        };
        let quoted =
            |value: Option<String>| value.map_or("none".to_owned(), |it| format!("'{it}'"));
        Err(Inequivalence {
            argument,
            received: quoted(received),
            current: quoted(current),
        })
    }

    /// Checks that an AMQP client can declare an existing queue without changing it. `attributes`
    /// are the queue's settings, as defined by an operator or a manifest.
    ///
    /// # Errors
    ///
    /// Returns the first flag or argument that would change the queue.
    pub fn check_provided_by(&self, attributes: &QueueAttributes) -> Result<(), Inequivalence> {
        let has_priorities = attributes.delivery == Delivery::Priority;
        let asked = &self.arguments;
        let provided = Self {
            durable: true,
            arguments: Arguments {
                message_ttl: asked.message_ttl.and(attributes.default_expiry),
                max_priority: asked.max_priority.filter(|_| has_priorities),
                ..Arguments::default()
            },
            ..Self::default()
        };
        provided.check_equivalent(self)
    }

    /// Returns each flag and argument under its AMQP name, with its value if it has one.
    fn shown(&self) -> Vec<(&'static str, Option<String>)> {
        let mut shown = vec![
            ("durable", Some(self.durable.to_string())),
            ("exclusive", Some(self.exclusive.to_string())),
            ("auto_delete", Some(self.auto_delete.to_string())),
        ];
        shown.extend(self.arguments.shown());
        shown
    }
}
