//! The `x-` arguments of a queue declaration. One that changes behaviour is supported or refused,
//! never ignored.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::definition::cut_text;
use crate::definition::limits::MAX_AGE;
use crate::time::Millis;

/// The maximum length of an exchange name or a routing key, in bytes.
const MAX_SHORT_TEXT: usize = 255;

/// The arguments that only a quorum queue accepts.
const QUORUM_ONLY: [&str; 6] = [
    "x-delivery-limit",
    "x-dead-letter-strategy",
    "x-max-in-memory-length",
    "x-max-in-memory-bytes",
    "x-quorum-initial-group-size",
    "x-quorum-target-group-size",
];

/// The arguments that only a classic queue accepts.
const CLASSIC_ONLY: [&str; 4] = [
    "x-max-priority",
    "x-queue-mode",
    "x-queue-version",
    "x-queue-master-locator",
];

/// The queue arguments that oncue does not support. In RabbitMQ, they configure streams, consumer
/// timeouts and the deduplication plugin.
const UNSUPPORTED: [&str; 6] = [
    "x-max-age",
    "x-stream-max-segment-size-bytes",
    "x-stream-filter-size-bytes",
    "x-initial-cluster-size",
    "x-consumer-timeout",
    "x-message-deduplication",
];

/// The value of an `x-` argument in an AMQP queue declaration. All AMQP integer types are
/// represented as `Integer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgumentValue<'a> {
    Integer(i64),
    Text(&'a str),
    Boolean(bool),
    /// A value of any other type, which no known argument accepts.
    Other,
}

/// The value of `x-queue-type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum QueueKind {
    /// A classic queue, the default type. The publisher chooses whether each message is persistent.
    #[default]
    Classic,
    /// Every message is persistent, and redeliveries are limited.
    Quorum,
}

impl QueueKind {
    fn other(self) -> Self {
        match self {
            Self::Classic => Self::Quorum,
            Self::Quorum => Self::Classic,
        }
    }

    /// Returns the value of `x-queue-type` for this kind.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Quorum => "quorum",
        }
    }
}

/// What a queue does at its length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Overflow {
    /// The message at the head of the queue is dead-lettered to make room for the new one.
    DropHead,
    /// The new message is refused.
    RejectPublish,
    /// The new message is refused, and also becomes a dead letter.
    RejectPublishDlx,
}

impl Overflow {
    const ALL: [Self; 3] = [Self::DropHead, Self::RejectPublish, Self::RejectPublishDlx];

    /// Returns the value of `x-overflow` for this behaviour.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DropHead => "drop-head",
            Self::RejectPublish => "reject-publish",
            Self::RejectPublishDlx => "reject-publish-dlx",
        }
    }
}

/// The parsed arguments of an AMQP queue declaration, such as `x-message-ttl`. Arguments that have
/// no effect are not kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Arguments {
    pub kind: QueueKind,
    /// The longest time for which a message waits on the queue.
    pub message_ttl: Option<Millis>,
    /// The time without use after which the queue is deleted.
    pub expires: Option<Millis>,
    /// The maximum number of ready messages.
    pub max_length: Option<u64>,
    /// The maximum total size of the ready messages' bodies.
    pub max_length_bytes: Option<u64>,
    /// The behaviour at the length limit. `None` acts as [`Overflow::DropHead`].
    pub overflow: Option<Overflow>,
    /// The highest priority. Without one, messages are delivered in order of arrival.
    pub max_priority: Option<u8>,
    /// Whether only one consumer at a time receives messages.
    pub single_active_consumer: bool,
    /// The exchange to which dead letters are published. It need not exist.
    pub dead_letter_exchange: Option<String>,
    /// The routing key of dead letters. Without one, they keep their own.
    pub dead_letter_routing_key: Option<String>,
    /// Whether the client asked to keep dead letters that cannot be delivered, by setting
    /// `x-dead-letter-strategy` to `at-least-once`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub at_least_once: bool,
    /// The redelivery limit exactly as the client gave it in `x-delivery-limit`.
    /// [`super::Declaration::delivery_limit`] returns the limit in effect.
    pub delivery_limit: Option<i64>,
}

/// The reason why a declaration is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeclarationError {
    #[error("invalid arg '{argument}': {value} is not allowed; use {accepted}")]
    Value {
        argument: String,
        value: String,
        accepted: String,
    },
    #[error(
        "invalid arg '{0}' for queue type {kind}; remove it, or set x-queue-type={other}",
        kind = .1.as_str(),
        other = .1.other().as_str()
    )]
    WrongKind(String, QueueKind),
    #[error("invalid arg '{0}': it is not supported; remove it")]
    Unsupported(String),
    #[error(
        "invalid arg 'x-dead-letter-routing-key': it needs x-dead-letter-exchange; set both \
         arguments"
    )]
    KeyWithoutExchange,
    #[error("invalid property '{0}' for queue type quorum; declare a classic queue instead")]
    QuorumFlag(&'static str),
}

/// One argument that is being parsed.
#[derive(Clone, Copy)]
struct Argument<'a>(&'a str, ArgumentValue<'a>);

impl Argument<'_> {
    fn refuse(self, accepted: impl Display) -> DeclarationError {
        let value = match self.1 {
            ArgumentValue::Integer(number) => number.to_string(),
            ArgumentValue::Text(text) => format!("the string \"{}\"", cut_text(text)),
            ArgumentValue::Boolean(flag) => flag.to_string(),
            ArgumentValue::Other => "a value of this type".to_owned(),
        };
        DeclarationError::Value {
            argument: self.0.to_owned(),
            value,
            accepted: accepted.to_string(),
        }
    }

    fn number(self, min: u64, max: u64) -> Result<u64, DeclarationError> {
        let number = match self.1 {
            ArgumentValue::Integer(number) => u64::try_from(number).ok(),
            _ => None,
        };
        let number = number.filter(|number| (min..=max).contains(number));
        number.ok_or_else(|| match max {
            u64::MAX => self.refuse(format_args!("an integer of at least {min}")),
            _ => self.refuse(format_args!("an integer from {min} to {max}")),
        })
    }

    fn text(self) -> Result<String, DeclarationError> {
        match self.1 {
            ArgumentValue::Text(text) if text.len() <= MAX_SHORT_TEXT => Ok(text.to_owned()),
            _ => Err(self.refuse(format_args!("a string of at most {MAX_SHORT_TEXT} bytes"))),
        }
    }

    fn one_of<T: Copy>(
        self,
        values: &[T],
        word: fn(T) -> &'static str,
    ) -> Result<T, DeclarationError> {
        let mut all = values.iter().copied();
        let found = all.find(|it| self.1 == ArgumentValue::Text(word(*it)));
        found.ok_or_else(|| {
            let words = Vec::from_iter(values.iter().copied().map(word));
            self.refuse(words.join(" or "))
        })
    }

    fn keyword(self, words: &[&'static str]) -> Result<(), DeclarationError> {
        self.one_of(words, |word| word).map(drop)
    }
}

impl Arguments {
    pub(super) fn parse<'a>(
        given: impl IntoIterator<Item = (&'a str, ArgumentValue<'a>)>,
    ) -> Result<Self, DeclarationError> {
        let given = Vec::from_iter(given.into_iter().map(|(name, value)| Argument(name, value)));
        let mut arguments = Self::default();
        // Go backwards, so that the first of two arguments with the same name applies.
        for argument in given.iter().rev() {
            arguments.read(*argument)?;
        }
        let foreign: &[&str] = match arguments.kind {
            QueueKind::Classic => &QUORUM_ONLY,
            QueueKind::Quorum => &CLASSIC_ONLY,
        };
        if let Some(Argument(name, _)) = given.iter().find(|it| foreign.contains(&it.0)) {
            return Err(DeclarationError::WrongKind(
                (*name).to_owned(),
                arguments.kind,
            ));
        }
        if arguments.dead_letter_routing_key.is_some() && arguments.dead_letter_exchange.is_none() {
            return Err(DeclarationError::KeyWithoutExchange);
        }
        Ok(arguments)
    }

    fn read(&mut self, it: Argument<'_>) -> Result<(), DeclarationError> {
        match it.0 {
            "x-queue-type" => {
                self.kind =
                    it.one_of(&[QueueKind::Classic, QueueKind::Quorum], QueueKind::as_str)?;
            }
            "x-message-ttl" => self.message_ttl = Some(it.number(0, MAX_AGE)?),
            "x-expires" => self.expires = Some(it.number(1, MAX_AGE)?),
            "x-max-length" => self.max_length = Some(it.number(0, u64::MAX)?),
            "x-max-length-bytes" => self.max_length_bytes = Some(it.number(0, u64::MAX)?),
            "x-overflow" => self.overflow = Some(it.one_of(&Overflow::ALL, Overflow::as_str)?),
            "x-max-priority" => self.max_priority = u8::try_from(it.number(0, 255)?).ok(),
            "x-dead-letter-exchange" => self.dead_letter_exchange = Some(it.text()?),
            "x-dead-letter-routing-key" => self.dead_letter_routing_key = Some(it.text()?),
            "x-single-active-consumer" => match it.1 {
                ArgumentValue::Boolean(flag) => self.single_active_consumer = flag,
                _ => return Err(it.refuse("a boolean")),
            },
            "x-delivery-limit" => match it.1 {
                ArgumentValue::Integer(limit) => self.delivery_limit = Some(limit),
                _ => return Err(it.refuse("an integer")),
            },
            "x-dead-letter-strategy" => {
                it.keyword(&["at-most-once", "at-least-once"])?;
                self.at_least_once = it.1 == ArgumentValue::Text("at-least-once");
            }
            // These tune RabbitMQ's storage and placement, which no client can observe.
            "x-queue-mode" => it.keyword(&["default", "lazy"])?,
            "x-queue-leader-locator" => {
                it.keyword(&["client-local", "balanced", "random", "least-leaders"])?;
            }
            "x-queue-version" => it.number(1, 2).map(drop)?,
            "x-quorum-initial-group-size" => it.number(1, u64::MAX).map(drop)?,
            "x-max-in-memory-length" | "x-max-in-memory-bytes" => {
                it.number(0, u64::MAX).map(drop)?
            }
            name if UNSUPPORTED.contains(&name) => {
                return Err(DeclarationError::Unsupported(name.to_owned()));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns whether the queue has a length limit.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.max_length.is_some() || self.max_length_bytes.is_some()
    }

    /// Returns whether the queue refuses new messages at its length limit, instead of dropping old
    /// ones.
    #[must_use]
    pub fn rejects_publishes(&self) -> bool {
        self.overflow.is_some_and(|it| it != Overflow::DropHead)
    }

    /// Returns whether the queue keeps a message that its dead-letter exchange cannot deliver,
    /// instead of dropping it.
    #[must_use]
    pub fn keeps_dead_letters(&self) -> bool {
        // The queue must also reject publishes when it is full. With `drop-head`, it never stops
        // accepting messages, so the kept messages could grow without bound.
        self.at_least_once && self.rejects_publishes()
    }

    /// Returns whether the queue can discard undelivered messages, because it has a message TTL or
    /// drops old messages when it is full.
    #[must_use]
    pub fn discards_waiting_messages(&self) -> bool {
        self.message_ttl.is_some() || (self.is_limited() && !self.rejects_publishes())
    }

    /// Returns each argument under its AMQP name, with its value if it has one.
    #[must_use]
    pub fn shown(&self) -> [(&'static str, Option<String>); 12] {
        let number = |value: Option<u64>| value.map(|it| it.to_string());
        let single_active = self.single_active_consumer.then(|| true.to_string());
        let routing_key = self.dead_letter_routing_key.clone();
        let strategy = self.at_least_once.then(|| "at-least-once".to_owned());
        [
            ("x-queue-type", Some(self.kind.as_str().to_owned())),
            ("x-expires", number(self.expires)),
            ("x-message-ttl", number(self.message_ttl)),
            ("x-dead-letter-exchange", self.dead_letter_exchange.clone()),
            ("x-dead-letter-routing-key", routing_key),
            ("x-dead-letter-strategy", strategy),
            ("x-max-length", number(self.max_length)),
            ("x-max-length-bytes", number(self.max_length_bytes)),
            ("x-max-priority", number(self.max_priority.map(u64::from))),
            ("x-overflow", self.overflow.map(|it| it.as_str().to_owned())),
            ("x-single-active-consumer", single_active),
            (
                "x-delivery-limit",
                self.delivery_limit.map(|it| it.to_string()),
            ),
        ]
    }
}
