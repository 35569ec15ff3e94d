//! A message, which consists of a header, attempt counts and a body. Its sequence number both
//! identifies it and gives its position in arrival order.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::amqp::{OWN_EXPIRY, OWN_PRIORITY, Publication};
use crate::names::QueueName;
use crate::outcome::Outcome;
use crate::time::Timestamp;
use crate::unit_of_work::PendingPut;

/// Highest priority; the lowest is 0.
pub const MAX_PRIORITY: u8 = 9;

/// Number of priorities.
pub const PRIORITIES: usize = MAX_PRIORITY as usize + 1;

/// A message's position in arrival order within one store. It is assigned at the put and never
/// reused, even if the put is rolled back.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Sequence(pub u64);

/// A message id. It consists of the id of the store that first accepted the message, and the
/// message's sequence number in that store.
///
/// It is written as 24 lower-case hexadecimal digits: 8 for the store and 16 for the sequence
/// number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    /// The store's random identifier, chosen when its data directory was created.
    pub origin: u32,
    /// The message's sequence number in the store that first accepted it.
    pub sequence: Sequence,
}

/// The number of hexadecimal digits in a message id.
const ID_DIGITS: usize = 24;

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Every put's response formats the id twice, and `{:016x}` is ten times slower than this.
        let mut digits = [0_u8; ID_DIGITS];
        let mut rest = u128::from(self.origin) << 64 | u128::from(self.sequence.0);
        for digit in digits.iter_mut().rev() {
            *digit = b"0123456789abcdef"[(rest & 0xf) as usize];
            rest >>= 4;
        }
        f.pad(std::str::from_utf8(&digits).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error for a string that is not a valid message id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("message id \"{0}\" is not 24 hexadecimal digits; copy it from the put's response")]
pub struct MessageIdError(pub String);

impl FromStr for MessageId {
    type Err = MessageIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || MessageIdError(text.chars().take(64).collect());
        let plain = text.len() == 24
            && text
                .bytes()
                .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        if !plain {
            return Err(wrong());
        }
        let (origin, sequence) = text.split_at(8);
        Ok(Self {
            origin: u32::from_str_radix(origin, 16).map_err(|_| wrong())?,
            sequence: Sequence(u64::from_str_radix(sequence, 16).map_err(|_| wrong())?),
        })
    }
}

impl Serialize for MessageId {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MessageId {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// The metadata that the sender and the queue manager set when a message is put.
///
/// It is immutable, with one exception: dead letters are kept after they
/// [expire](DeadLetter::expired), so their expiry time is cleared then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The message's id, which also gives its position in arrival order.
    pub id: MessageId,
    /// An id that applications set in order to match a reply with its request.
    pub correlation_id: Option<String>,
    /// The queue that replies should be put to.
    pub reply_to: Option<QueueName>,
    /// The message group. Messages of one group are processed one task at a time, in arrival order.
    pub group: Option<String>,
    /// The sender's own sequence number within the group. The manager does not interpret it.
    pub group_sequence: Option<u32>,
    /// The priority, from 0 to [`MAX_PRIORITY`].
    pub priority: u8,
    /// Whether the message survives a restart. A non-persistent message is kept only in memory.
    pub persistent: bool,
    /// Media type of the body.
    pub content_type: Option<String>,
    /// Application-defined name-value pairs, in the sender's order.
    pub properties: Vec<(String, String)>,
    /// When the put was made.
    pub put_time: Timestamp,
    /// The time after which the message is no longer delivered and is removed.
    pub expires: Option<Timestamp>,
    /// The length of the chain of handlers that produced this message. It is 0 for a message put by
    /// an application. A message put by a handler gets the hop count of the handler's input
    /// message, plus one.
    pub hop_count: u8,
    /// The sender: `process/NAME` for a handler, or the application's identity if it has one.
    pub put_by: Option<String>,
    /// Length of the body in bytes.
    pub size: u64,
    /// The exchange, routing key and AMQP properties, if the message was published to an exchange.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amqp: Option<Publication>,
}

impl Header {
    /// Returns the priority that the sender set, capped at [`MAX_PRIORITY`].
    ///
    /// Use this value when showing or copying the message. The `priority` field can differ, because
    /// a queue declared by an AMQP client adjusts it to fit settings such as `x-max-priority`.
    #[inline]
    #[must_use]
    pub fn own_priority(&self) -> u8 {
        let published = self.amqp.as_ref().and_then(|it| it.properties().priority);
        let own = published.or_else(|| {
            let (_, value) = self.properties.iter().find(|it| it.0 == OWN_PRIORITY)?;
            value.parse().ok()
        });
        own.map_or(self.priority, |it| it.min(MAX_PRIORITY))
    }

    /// Restores the message's priority to the value that the sender set.
    ///
    /// This undoes any adjustment by an AMQP-declared queue, such as capping the priority at
    /// `x-max-priority`.
    #[inline]
    pub fn restore_own_priority(&mut self) {
        self.priority = self.own_priority();
        self.properties.retain(|(name, _)| name != OWN_PRIORITY);
    }

    /// Returns the properties that handlers and HTTP clients see. See
    /// [`crate::amqp::text_properties`].
    #[inline]
    #[must_use]
    pub fn text_properties(&self) -> Cow<'_, [(String, String)]> {
        crate::amqp::text_properties(self)
    }

    /// Converts the message's binary AMQP properties to name-value strings.
    ///
    /// Messages are recorded for replay in this form, because secrets can be masked in strings but
    /// not in the binary encoding.
    #[must_use]
    pub fn into_text_form(mut self) -> Self {
        self.restore_own_priority();
        self.properties.retain(|(name, _)| name != OWN_EXPIRY);
        if self.amqp.is_some() {
            self.properties = self.text_properties().into_owned();
            self.amqp = None;
        }
        self
    }

    /// Returns the size of the properties, including the AMQP properties, in bytes.
    #[inline]
    #[must_use]
    pub fn property_bytes(&self) -> u64 {
        let properties = self.properties.iter();
        let text: usize = properties.map(|(name, it)| name.len() + it.len()).sum();
        let amqp = self.amqp.as_ref().map_or(0, |it| it.as_stored().len());
        (text + amqp) as u64
    }
}

/// A message's delivery history. Unlike the header, it changes with each attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The number of failed attempts counted against this message.
    pub backout_count: u32,
    /// The number of times that the host crashed while this message was being processed. If it is
    /// not zero, the message may have caused a crash and is called a *suspect*.
    pub interrupted_count: u32,
    /// When the message was first deferred, used to enforce `defer-max-age`. A failed attempt
    /// clears it.
    pub deferred_since: Option<Timestamp>,
}

/// The record of why a message was moved to a backout or dead-letter queue, stored with the
/// message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DeadLetter {
    /// Why the message became a dead letter, such as a trap, a rejection or the hop limit.
    pub reason: DeadLetterReason,
    /// The queue that the message came from, and to which a redrive returns it.
    pub queue: QueueName,
    /// The name of the process that failed to handle the message.
    pub process: Option<String>,
    /// The digest of the component version that failed to handle the message.
    pub digest: Option<String>,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The handler's error message, or the description of the trap.
    pub detail: String,
    /// WebAssembly backtrace of a trap.
    pub backtrace: Option<String>,
    /// The end of what the task wrote to standard error.
    pub log_tail: Option<String>,
    /// The task that failed last.
    pub task: Option<String>,
    /// When the message became a dead letter.
    pub time: Timestamp,
    /// Whether the message expired while it was a dead letter.
    ///
    /// Expired dead letters are kept rather than deleted. When the store saves a record with this
    /// flag set, it clears the message's expiry time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expired: bool,
    /// Whether an operator has resent a copy of the message. If so, a redrive would deliver the
    /// message twice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resent: bool,
    /// The original dead-letter record, if the message has since failed again on a different queue.
    /// It never has a `first` record of its own.
    ///
    /// For example, if a message fails on queue A and then on A's backout queue B, `self` describes
    /// the failure on B and `first` describes the failure on A. See also [`Self::after_redrive`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<Box<Self>>,
    /// The delay and idempotency key of the original put, if the message was dead-lettered before
    /// it reached its destination queue. A redrive applies them when it delivers the message there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<Box<PendingPut>>,
}

impl DeadLetter {
    /// The maximum length in bytes of the error message that is kept from a dead letter's first
    /// failure when it fails again.
    const MAX_FIRST_DETAIL: usize = 1024;

    /// Copies history from `earlier`, the message's previous dead-letter record, into this new
    /// record.
    ///
    /// The history consists of the first failure, and whether a copy of the message has been
    /// resent.
    #[cold]
    pub fn inherit(&mut self, earlier: &Self) {
        self.resent |= earlier.resent;
        let first = earlier.first.as_deref().unwrap_or(earlier);
        if first.queue != self.queue {
            let mut first = Box::new(first.clone());
            (first.backtrace, first.log_tail, first.first) = (None, None, None);
            let end = first.detail.floor_char_boundary(Self::MAX_FIRST_DETAIL);
            first.detail.truncate(end);
            self.first = Some(first);
        }
    }

    /// Returns the queue of the latest failure, followed by that of the first failure if it
    /// differs.
    pub fn origins(&self) -> impl Iterator<Item = &QueueName> {
        std::iter::once(&self.queue).chain(self.first.as_deref().map(|first| &first.queue))
    }

    /// Returns the dead-letter record that the message keeps after a redrive, or `None` if it stops
    /// being a dead letter.
    ///
    /// A redrive undoes only the latest failure. If the message had failed on another queue before
    /// that, the record of its first failure is restored.
    #[must_use]
    pub fn after_redrive(&self, now: Timestamp) -> Option<Box<Self>> {
        // The record is dated `now`, so that a redrive in progress does not pick up the message a
        // second time.
        let mut first = self.first.clone()?;
        (first.time, first.resent) = (now, self.resent);
        Some(first)
    }

    /// Returns the message's scheduled delivery time, if that is after `now`.
    ///
    /// The time is known only if the message was dead-lettered before it reached its destination
    /// queue; see [`Self::pending`].
    #[must_use]
    pub fn due_after(&self, now: Timestamp) -> Option<Timestamp> {
        self.pending.as_ref()?.due.filter(|due| *due > now)
    }

    /// Hides queue names in the error message and the log, unless `is_visible` returns true for
    /// them. The queue that the dead letter came from keeps its name, but not its depth and limits.
    /// A first failure on a hidden queue is removed.
    #[cold]
    pub fn hide_queues(&mut self, is_visible: &dyn Fn(&QueueName) -> bool) {
        self.first.take_if(|first| !is_visible(&first.queue));
        let source = &self.queue;
        for text in std::iter::once(&mut self.detail).chain(&mut self.log_tail) {
            *text = crate::redact::dead_letter_text(text, source, is_visible);
        }
    }

    /// Redacts exchange names from this record's error message (`detail`) and stderr output
    /// (`log_tail`). A name is kept if `is_visible` returns true for it.
    #[cold]
    pub fn hide_exchanges(&mut self, is_visible: &dyn Fn(&crate::exchange::ExchangeName) -> bool) {
        for text in std::iter::once(&mut self.detail).chain(&mut self.log_tail) {
            *text = crate::redact::exchanges(text, is_visible);
        }
    }

    /// Creates the record for a message that a channel could not deliver to `queue`.
    #[must_use]
    pub fn of_channel(
        reason: DeadLetterReason,
        queue: QueueName,
        detail: String,
        time: Timestamp,
    ) -> Box<Self> {
        Box::new(Self {
            reason,
            queue,
            process: None,
            digest: None,
            attempts: 0,
            detail,
            backtrace: None,
            log_tail: None,
            task: None,
            time,
            expired: false,
            resent: false,
            first: None,
            pending: None,
        })
    }
}

/// Why a message was moved to a backout or dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeadLetterReason {
    /// The message failed as many times as the backout threshold allows. The value is the outcome
    /// of its last attempt.
    Backout(Outcome),
    /// A handler rejected the message.
    Rejected,
    /// The message reached the backout threshold because external consumers nacked it or let its
    /// lease expire.
    Consumer,
    /// The message's processing kept being postponed, for longer in total than the queue's
    /// `defer-max-age`.
    Deferred,
    /// The message was put by a handler at the end of a chain that is longer than `hop-limit`
    /// allows, which suggests a loop.
    HopLimit,
    /// The message arrived over a channel, and its destination queue did not accept it.
    Undeliverable,
    /// It is unknown whether the message was already delivered or handled. This happens when an
    /// operator resets a channel to another queue manager, or when the host cannot tell whether a
    /// handler's database transaction committed.
    InDoubt,
    /// The message arrived over a channel whose token does not permit puts to the destination
    /// queue.
    NotPermitted,
}

impl DeadLetterReason {
    /// Returns the reason's name, such as `rejected`, and an optional detail.
    ///
    /// Only [`Self::Backout`] (too many failed attempts) has a detail. It says how the last attempt
    /// failed, such as `out-of-fuel`.
    #[must_use]
    pub fn words(self) -> (&'static str, Option<&'static str>) {
        match self {
            Self::Backout(outcome) => ("backout", Some(outcome.as_str())),
            Self::Rejected => (Outcome::Rejected.as_str(), None),
            Self::Consumer => ("consumer", None),
            Self::Deferred => (Outcome::Deferred.as_str(), None),
            Self::HopLimit => ("hop-limit", None),
            Self::Undeliverable => ("undeliverable", None),
            Self::InDoubt => ("in-doubt", None),
            Self::NotPermitted => ("not-permitted", None),
        }
    }

    /// Returns the names of all dead-letter reasons, such as `rejected`, followed by the names of
    /// all handler failures, such as `out-of-fuel`.
    pub fn every_word() -> impl Iterator<Item = &'static str> {
        let reasons = [
            Self::Backout(Outcome::Trapped),
            Self::Rejected,
            Self::Consumer,
            Self::Deferred,
            Self::HopLimit,
            Self::Undeliverable,
            Self::InDoubt,
            Self::NotPermitted,
        ];
        let failures = Outcome::ALL
            .into_iter()
            .filter(|outcome| outcome.is_failure());
        let outcomes = failures
            .map(Outcome::as_str)
            .filter(|word| *word != Outcome::Rejected.as_str());
        reasons
            .map(|reason| reason.words().0)
            .into_iter()
            .chain(outcomes)
    }
}

/// A message body, either loaded into memory or left in the store because it is large.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The body is in memory. Clones share the bytes.
    Whole(Bytes),
    /// The body is in the store, and can be read in ranges.
    Stored {
        /// The sequence number of the message that the body belongs to.
        sequence: Sequence,
        /// The length in bytes.
        size: u64,
    },
}

impl Body {
    /// Returns the length in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        match self {
            Self::Whole(bytes) => bytes.len() as u64,
            Self::Stored { size, .. } => *size,
        }
    }

    /// Returns whether the body is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self::Whole(bytes)
    }
}

/// A message as it is returned by a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The metadata set when the message was put.
    pub header: Header,
    /// The message's failed and interrupted attempts.
    pub attempts: Attempts,
    /// The body, or a reference to it in the store.
    pub body: Body,
    /// The dead-letter record, if the message is in a backout or dead-letter queue.
    pub dead_letter: Option<Box<DeadLetter>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_id_reads_back_what_it_writes() {
        let id = MessageId {
            origin: 0x00c0_ffee,
            sequence: Sequence(66),
        };
        assert_eq!(id.to_string(), "00c0ffee0000000000000042");
        assert_eq!(id.to_string().parse(), Ok(id));
    }

    #[test]
    fn a_text_that_is_no_message_id_is_refused() {
        for text in [
            "",
            "42",
            "00C0FFEE0000000000000042",
            "+0c0ffee0000000000000042",
            "é0c0ffee000000000000004",
        ] {
            assert_eq!(
                text.parse::<MessageId>(),
                Err(MessageIdError(text.to_owned())),
                "{text}"
            );
        }
    }
}
