//! The wire format of a channel's requests and responses. Serialized names must not change, and a
//! new field needs a default.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use oncue_core::amqp::{OWN_EXPIRY, Publication};
use oncue_core::channel::envelope::Envelope;
use oncue_core::channel::{Position, ReceiverPosition};
use oncue_core::definition::limits::MAX_BATCH;
use oncue_core::message::{DeadLetter, Header, MessageId};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{DOUBTFUL_DIGEST, IdempotencyKey, UsedKey};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::death_history::{branch_count, has_history};
use super::home::{HomeAnswer, HomeRequest, MoveStep};
use super::link::{WireError, decode, encode};
use super::port::PutOptions;
use super::put::MAX_TEXT;

/// Deserializes a list, and fails if it has more than [`MAX_BATCH`] items.
pub(super) fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    list_of(MAX_BATCH as usize, from)
}

/// Deserializes a list of at most `most` items. The limit is needed because an item takes far more
/// space in memory than on the wire.
pub(super) fn list_of<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    most: usize,
    from: D,
) -> Result<Vec<T>, D::Error> {
    struct AtMost<T>(usize, PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for AtMost<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
            let mut list = Vec::new();
            while let Some(item) = items.next_element()? {
                if list.len() == self.0 {
                    return Err(A::Error::custom(format!(
                        "a list has more than {} items",
                        self.0
                    )));
                }
                list.push(item);
            }
            Ok(list)
        }
    }

    from.deserialize_seq(AtMost(most, PhantomData))
}

/// A request that one queue manager sends to another over a channel.
///
/// It carries either messages (`batch`) or a request about where a queue is stored (`home`). If it
/// carries neither, it only asks which batch the receiver stored last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transfer {
    pub from: ManagerName,
    pub to: ManagerName,
    pub batch: Option<Batch>,
    /// A request to move a queue between queue managers, or to check which of them stores the
    /// queue. If this is set, `batch` is `None`.
    #[serde(default)]
    pub home: Option<HomeRequest>,
}

/// A wrapper that makes older receivers reject a request whose messages have AMQP properties.
///
/// A receiver without AMQP support would accept a plain [`Transfer`] and silently drop those
/// properties. It cannot decode this wrapper, so the request fails instead.
#[derive(Serialize, Deserialize)]
struct WithAmqp<T> {
    amqp: T,
}

impl Transfer {
    /// Returns whether any message in this transfer has AMQP metadata. Older releases cannot store
    /// such a message.
    pub(crate) fn uses_amqp(&self) -> bool {
        let moved = match &self.home {
            Some(HomeRequest::Step(_, _, MoveStep::Part(_, cargo))) => cargo.messages.as_slice(),
            _ => &[],
        };
        let batched = self.batch.iter().flat_map(|batch| &batch.messages);
        let mut messages = batched.chain(moved.iter().map(|it| &it.message));
        messages.any(|message| message.amqp.is_some())
    }

    /// Encodes the request.
    pub(crate) fn to_wire(&self) -> Result<Bytes, WireError> {
        match self.uses_amqp() {
            true => encode(&WithAmqp { amqp: self }),
            false => encode(self),
        }
    }

    /// Decodes a request that was encoded by `to_wire`.
    ///
    /// # Errors
    /// The request is damaged or malformed.
    pub fn from_wire(request: &[u8]) -> Result<Self, WireError> {
        // In MessagePack, this starts a map whose only key is "amqp".
        match request.starts_with(b"\x81\xa4amqp") {
            true => decode::<WithAmqp<Self>>(request).map(|it| it.amqp),
            false => decode(request),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    /// The id that the sender expects the receiving queue manager's store to have.
    pub receiver: u32,
    /// The position of the previous batch. It must match the last batch that the receiver stored,
    /// or the receiver does not accept the new batch.
    pub after: Position,
    pub position: Position,
    /// The destination queues that stayed full through all of the sender's retries.
    ///
    /// If such a queue is still full, the receiver dead-letters the message instead of refusing it
    /// again.
    #[serde(default, deserialize_with = "list")]
    pub overflow: Vec<QueueName>,
    #[serde(deserialize_with = "list")]
    pub messages: Vec<Carried>,
    /// The id of the first message that was cut from this batch, if this is a shortened resend of
    /// an earlier batch.
    pub cut_at: Option<MessageId>,
    /// An estimate of when the batch was sent, on the receiver's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_at: Option<Timestamp>,
    /// The latest time at which the batch can have been built, on the receiver's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_by: Option<Timestamp>,
}

/// A message as a channel sends it. Times are sent as durations, because the two machines' clocks
/// differ.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Carried {
    /// The destination queue, qualified with its queue manager.
    pub to: QueueName,
    /// The message's id at the sender.
    pub id: MessageId,
    pub correlation_id: Option<String>,
    pub reply_to: Option<QueueName>,
    pub group: Option<String>,
    pub group_sequence: Option<u32>,
    pub priority: u8,
    pub persistent: bool,
    pub content_type: Option<String>,
    #[serde(deserialize_with = "list")]
    pub properties: Vec<(String, String)>,
    pub hop_count: u8,
    pub age: Millis,
    /// The remaining delivery delay.
    pub delay: Option<Millis>,
    /// The remaining time to live.
    pub expiry: Option<Millis>,
    pub body: Bytes,
    /// The producer's idempotency key, which lets the receiver detect duplicate puts.
    ///
    /// It is sent only for queues that are assigned to a queue manager with the `home` attribute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Whether the message was left behind when its queue moved to another queue manager, and is
    /// now being forwarded there. See [`Envelope::is_stray`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stray: bool,
    /// Whether a stray message is known not to have come with a move. See [`Envelope::is_new`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// The original sender of a stray message. It is trusted only by a manager that has moved the
    /// queue to the sending manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub put_by: Option<String>,
    /// If the message is a dead letter, its dead-letter details and the time since it was
    /// dead-lettered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<(Box<DeadLetter>, Millis)>,
    /// The exchange, routing key and AMQP properties of a published message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amqp: Option<Publication>,
    /// The time to live from the message's AMQP `expiration` property, counted from arrival at the
    /// receiver. If this is set, `expiry` is not sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Millis>,
    /// An estimate of how many copies dead-letter exchanges have made of the message. For example,
    /// routing to 2 queues and then to 3 queues gives 6.
    ///
    /// Clients are not trusted, so this is set only if a queue manager wrote the message's
    /// `x-death` header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branches: Option<usize>,
}

/// An idempotency key that is transferred when its queue moves to another manager.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CarriedKey {
    key: String,
    digest: Option<[u8; 32]>,
    left: Millis,
    /// Whether the key belongs to a non-persistent message, and must not survive a restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_non_persistent: bool,
}

impl CarriedKey {
    pub(crate) fn new(used: UsedKey, now: Timestamp) -> Self {
        let mut key = used.key;
        // The message gets a new id, so the new home cannot look up its persistence by the key.
        if !used.is_durable && key.body_digest != Some(DOUBTFUL_DIGEST) {
            key.mark_non_persistent();
        }
        Self {
            left: key.until.since(now),
            digest: key.body_digest,
            key: key.key,
            is_non_persistent: !used.is_durable,
        }
    }

    /// Converts an idempotency key received from another queue manager to the local store's type,
    /// turning its remaining lifetime into an expiry time.
    ///
    /// Returns `None` if the key is longer than [`MAX_TEXT`] bytes.
    pub(crate) fn here(self, now: Timestamp) -> Option<IdempotencyKey> {
        (self.key.len() <= MAX_TEXT).then(|| IdempotencyKey {
            key: self.key,
            body_digest: self.digest,
            until: now.after(self.left),
        })
    }
}

impl Carried {
    pub(crate) fn new(
        mut header: Header,
        envelope: &Envelope,
        body: Bytes,
        now: Timestamp,
    ) -> Self {
        // The receiver would count the host's property toward the limits of the message.
        header.restore_own_priority();
        header.properties.retain(|(name, _)| name != OWN_EXPIRY);
        let branches = has_history(&header).then(|| branch_count(&header));
        Self {
            to: envelope.to.clone(),
            id: header.id,
            correlation_id: header.correlation_id,
            reply_to: header.reply_to,
            group: header.group,
            group_sequence: header.group_sequence,
            priority: header.priority,
            persistent: header.persistent,
            content_type: header.content_type,
            properties: header.properties,
            hop_count: header.hop_count,
            age: now.since(header.put_time),
            delay: envelope.due.map(|due| due.since(now)),
            expiry: header.expires.map(|end| end.since(now)),
            body,
            key: envelope.key.clone(),
            is_stray: envelope.is_stray,
            is_new: envelope.is_new,
            put_by: header
                .put_by
                .filter(|_| envelope.is_stray && !envelope.is_new),
            dead_letter: None,
            amqp: header.amqp,
            ttl: envelope.ttl,
            branches,
        }
    }

    pub(crate) fn with(mut self, record: Option<Box<DeadLetter>>, now: Timestamp) -> Self {
        let age = record.as_ref().map(|record| now.since(record.time));
        self.dead_letter = record.zip(age);
        self
    }

    /// Returns the options with which to put this message on a local queue. They include its
    /// headers, but not its delay or expiry.
    pub(crate) fn options(&self) -> PutOptions {
        PutOptions {
            correlation_id: self.correlation_id.clone(),
            reply_to: self.reply_to.clone(),
            group: self.group.clone(),
            group_sequence: self.group_sequence,
            priority: Some(self.priority),
            persistent: Some(self.persistent),
            content_type: self.content_type.clone(),
            properties: self.properties.clone(),
            idempotency_key: self.key.clone(),
            allows_copy_key: true,
            is_edited_copy: false,
            copied_from: None,
            amqp: self.amqp.clone(),
            ..PutOptions::default()
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TransferAnswer {
    /// The receiver handled the request. The value identifies the last batch that it has stored
    /// durably.
    Stands(ReceiverPosition),
    /// Nothing was stored, because the destination queue of the first message is full.
    Full(QueueName),
    /// The request was addressed to another manager. The value is the receiver's actual name.
    WrongManager(String),
    /// The sender's queue manager name is already used, either by the receiver or by another sender
    /// with a different identity.
    NameTaken,
    Home(HomeAnswer),
}
