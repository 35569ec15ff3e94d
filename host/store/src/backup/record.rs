//! The records of a backup. Their serialized names must never change, and a new field needs a
//! default.

use std::collections::BTreeSet;

use oncue_core::amqp::Publication;
use oncue_core::message::{Attempts, DeadLetter, Header, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, LeaseToken, Put, RecordKind, Wait};
use serde::{Deserialize, Serialize};

use super::FileVersions;

/// The metadata of one entry in a backup file. Any value or message body follows it in the file as
/// raw bytes, called the record's data.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Record {
    Begin(Summary),
    Definition {
        kind: RecordKind,
        name: String,
    },
    /// A message. The record's data is the first part of its body.
    Message(Box<MessageRecord>),
    /// The next part of the preceding message's body.
    Body {},
    Key(Key),
    State {
        namespace: String,
        key: String,
    },
    Task {
        id: u64,
    },
    End {},
}

/// The first record of a backup, which identifies it and summarises its contents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    pub id: String,
    /// The wall-clock time at which the backup was taken.
    pub time: Timestamp,
    /// The version of oncue that wrote the backup.
    pub version: String,
    /// Identifies the access token list and the set of plugin files at the time of the backup.
    /// Present only for a store that several hosts share.
    #[serde(
        default,
        rename = "shared-files",
        skip_serializing_if = "Option::is_none"
    )]
    pub shared_files: Option<Box<FileVersions>>,
    /// A summary of the host's access tokens. It is `None` if the version of oncue that wrote the
    /// backup did not record one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<TokenSummary>,
    /// Whether the backup was made offline from one host's local replica of a shared store. The
    /// replica may have been behind, so the backup may lack commits made before `time`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub salvaged: bool,
    #[serde(flatten)]
    pub contents: Contents,
}

impl Summary {
    /// Returns whether the host that was backed up is known to have required tokens.
    #[must_use]
    pub fn requires_tokens(&self) -> bool {
        self.tokens.as_ref().is_some_and(|tokens| tokens.required)
    }

    /// Removes and returns the revocations of both the host and its shared store, if it had one.
    pub fn take_revoked(&mut self) -> BTreeSet<String> {
        let local = self.tokens.as_mut().map(|it| &mut it.revoked);
        let shared = self.shared_files.as_mut().map(|it| &mut it.revoked);
        let lists = local.into_iter().chain(shared);
        lists.flat_map(std::mem::take).collect()
    }
}

/// The tokens of the host that was backed up, without their hashes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TokenSummary {
    /// Whether the host required access tokens when the backup was taken.
    pub required: bool,
    /// The name and role of each token, such as `ops (admin)`.
    pub names: Vec<String>,
    /// The tokens that were revoked on the host, each identified by a suffix of its hash.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<String>,
    /// Whether `revoked` may lack tokens, because the host's list was damaged or unreadable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
}

/// The totals of the data in a backup.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Contents {
    /// A message id that has not been used yet. Ids contain a sequence number, and this one is
    /// higher than that of every message in the backup.
    pub next_id: MessageId,
    pub queues: u64,
    pub messages: u64,
    pub body_bytes: u64,
}

/// An idempotency key in a backup. The message that was put with it may no longer exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Key {
    pub queue: QueueName,
    pub key: String,
    pub id: MessageId,
    pub digest: Option<[u8; 32]>,
    pub until: Timestamp,
}

/// The state of a message in a backup. A message that a task was processing is saved with the state
/// that it had before the task took it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    #[default]
    Ready,
    Waiting {
        reason: Wait,
        until: Timestamp,
    },
    Leased {
        until: Timestamp,
        token: [u8; 16],
        selective: bool,
    },
    Parked,
}

/// A message's header and state in a backup, without its body.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MessageRecord {
    pub queue: QueueName,
    pub id: MessageId,
    pub size: u64,
    put_time: Timestamp,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) priority: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    correlation_id: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    reply_to: Option<QueueName>,
    #[serde(default, skip_serializing_if = "is_default")]
    group: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    group_sequence: Option<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    content_type: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    properties: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "is_default")]
    expires: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "is_default")]
    hop_count: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    put_by: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    amqp: Option<Publication>,
    #[serde(default, skip_serializing_if = "is_default")]
    backout_count: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    interrupted_count: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    deferred_since: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "is_default")]
    status: Status,
    #[serde(default, skip_serializing_if = "is_default")]
    dead_letter: Option<Box<DeadLetter>>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl MessageRecord {
    #[must_use]
    pub fn new(queue: QueueName, message: Message, status: Status) -> Self {
        let Message {
            header,
            attempts,
            dead_letter,
            body: _,
        } = message;
        Self {
            queue,
            id: header.id,
            size: header.size,
            put_time: header.put_time,
            priority: header.priority,
            correlation_id: header.correlation_id,
            reply_to: header.reply_to,
            group: header.group,
            group_sequence: header.group_sequence,
            content_type: header.content_type,
            properties: header.properties,
            expires: header.expires,
            hop_count: header.hop_count,
            put_by: header.put_by,
            amqp: header.amqp,
            backout_count: attempts.backout_count,
            interrupted_count: attempts.interrupted_count,
            deferred_since: attempts.deferred_since,
            status,
            dead_letter,
        }
    }

    /// Returns the update that gives this message its saved state and attempt counts, or `None` if
    /// it is ready and has default attempt counts.
    ///
    /// Each message is restored in two steps: it is put as a new message, and then this update is
    /// applied.
    pub(super) fn disposition(&self) -> Option<Disposition> {
        let attempts = Attempts {
            backout_count: self.backout_count,
            interrupted_count: self.interrupted_count,
            deferred_since: self.deferred_since,
        };
        Some(match self.status {
            Status::Ready if is_default(&attempts) => return None,
            Status::Ready => Disposition::Requeue(attempts),
            Status::Parked => Disposition::Park(attempts),
            Status::Waiting { reason, until } => Disposition::Later {
                until,
                wait: reason,
                attempts,
            },
            Status::Leased {
                until,
                token,
                selective,
            } => Disposition::Lease {
                until,
                token: LeaseToken(u128::from_be_bytes(token)),
                selective,
                attempts,
            },
        })
    }

    pub(super) fn into_put(self, body: Vec<u8>) -> Put {
        let header = Header {
            id: self.id,
            size: self.size,
            put_time: self.put_time,
            priority: self.priority,
            correlation_id: self.correlation_id,
            reply_to: self.reply_to,
            group: self.group,
            group_sequence: self.group_sequence,
            content_type: self.content_type,
            properties: self.properties,
            expires: self.expires,
            hop_count: self.hop_count,
            put_by: self.put_by,
            amqp: self.amqp,
            persistent: true,
        };
        Put {
            queue: self.queue,
            header,
            body: body.into(),
            due: None,
            dead_letter: self.dead_letter,
            key: None,
            max_depth: None,
        }
    }
}
