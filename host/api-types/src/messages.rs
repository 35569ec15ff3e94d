//! Messages, and the results of puts.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use oncue_core::message::DeadLetter;
use serde::Deserialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::LastFailure;

api_types! {
    /// A message. Times are milliseconds since the Unix epoch.
    pub struct MessageJson as Message {
        /// Its identity: 24 hexadecimal digits.
        pub id: String,
        /// The queue it is in.
        pub queue: String,
        /// `ready`, `in-unit`, `leased`, `delayed`, `retrying`, `deferred`, `group-held` or
        /// `parked`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub state: Option<&'static str> as Option<String>,
        /// When the state ends: of a lease, a delay, a retry or a deferral.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub until: Option<u64>,
        /// Ties a reply to its request.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub correlation_id: Option<String>,
        /// The queue where a reply is wanted.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reply_to: Option<String>,
        /// Members of a group are never handled two at once, and keep their order.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub group: Option<String>,
        /// The putter's own number within the group.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub group_sequence: Option<u32>,
        /// 0 to 9; higher is got first.
        pub priority: u8,
        /// `persistent` or `non-persistent`.
        pub persistence: &'static str as String,
        /// The media type of the body.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub content_type: Option<String>,
        /// Free names and texts; a name given several times has a list of texts.
        pub properties: Map<String, Value> as BTreeMap<String, Property>,
        /// When it was put.
        pub put_time: u64,
        /// When it will be removed unread.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub expires: Option<u64>,
        /// Failed attempts charged to it.
        pub backout_count: u32,
        /// Unclean ends of the host while it was in hand.
        pub interrupted_count: u32,
        /// Handlers between it and an outside putter.
        pub hop_count: u8,
        /// Who put it: `process/NAME` for a handler.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub put_by: Option<String>,
        /// Length of the body in bytes.
        pub size: u64,
        /// Why it is in a backout or dead-letter queue.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub dead_letter: Option<DeadLetterJson>,
        /// Why its last attempt failed, when it is browsed. The host forgets this when it restarts.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub last_error: Option<Box<LastErrorJson>> as Option<LastErrorJson>,
        /// The lease under which it was got.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub lease: Option<LeaseJson>,
        /// A line of the body, where asked for: its start, or what surrounds a match. Absent for a
        /// binary body without a match.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub preview: Option<String>,
        /// The body, if it is UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub body: Option<String>,
        /// The body in base64, if it is not UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub body_base64: Option<String>,
        /// True when the body was left out, because it or the bodies of the list together are
        /// longer than 16 MiB: `GET /v1/queues/{queue}/messages/{id}` has it.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub body_omitted: bool,
    }

    /// A lease: the message comes back when it ends.
    pub struct LeaseJson as Lease {
        /// What it is settled by, at `/v1/leases/{token}`.
        pub token: String,
        /// When it ends.
        pub until: u64,
    }

    /// The last failed attempt on a message that is not a dead letter.
    pub struct LastErrorJson as LastError {
        /// How the attempt ended, or `consumer`.
        pub reason: &'static str as String,
        /// A one-line summary of the error message.
        pub detail: String,
        /// The task that made the attempt.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub task: Option<String>,
        /// When it failed.
        pub time: u64,
    }

    /// Why a message was moved to a backout or dead-letter queue.
    pub struct DeadLetterJson as DeadLetter {
        /// `backout`, `rejected`, `consumer`, `deferred`, `hop-limit`, `undeliverable`, `in-doubt`
        /// or `not-permitted`.
        pub reason: &'static str as String,
        /// How the last attempt ended, for `backout`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub outcome: Option<&'static str> as Option<String>,
        /// The queue it was taken from, where a redrive puts it back.
        pub queue: String,
        /// The process definition that failed on it.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub process: Option<String>,
        /// The digest of the component that failed on it.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub digest: Option<String>,
        /// Charged attempts.
        pub attempts: u32,
        /// The handler's own words, or the trap's.
        pub detail: String,
        /// The backtrace of a trap.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub backtrace: Option<String>,
        /// The end of what the task wrote to its log.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub log_tail: Option<String>,
        /// The task that failed last.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub task: Option<String>,
        /// When it was moved.
        pub time: u64,
        /// True when the message expired as a dead letter. A redrive skips it unless asked.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub expired: bool,
        /// True when a copy of it was resent. A redrive skips it unless asked.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub resent: bool,
    }

    /// One page of a queue's messages, without their bodies.
    pub struct PageJson {
        /// The messages, by priority and then arrival; those that wait come last. Gets differ: they
        /// take the members of a group, and all of a `fifo` queue, by arrival alone.
        pub messages: Vec<MessageJson>,
        /// How many messages were looked at; only with `search` or `preview`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub scanned: Option<usize>,
        /// Where the next page starts; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// What became of a put.
    pub struct PutAnswerJson as PutAnswer {
        /// The message's identity: 24 hexadecimal digits.
        pub id: String,
        /// True when an earlier put with the same idempotency key had made it.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub repeated: bool,
    }

    /// What became of a unit's puts, in their order.
    pub struct UnitAnswerJson as UnitAnswer {
        /// Queues whose home is elsewhere, as `QUEUE@HOME`. A unit never spans stores: their
        /// messages are durable on a transmission queue, and arrive later under other ids.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub transmitted: Vec<String>,
        /// One for each put.
        pub puts: Vec<PutAnswerJson>,
    }

    /// The copy that was put.
    pub struct Resent {
        /// Its identity.
        pub id: String,
        /// The queue that it was put to.
        pub queue: String,
        /// True when an earlier put with the same idempotency key had made it.
        pub repeated: bool,
    }

    /// When a lease ends now.
    pub struct Extended {
        /// Milliseconds since the Unix epoch.
        pub until: u64,
    }
}

/// The values of one property.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Property {
    One(String),
    Several(Vec<String>),
}

impl From<&DeadLetter> for DeadLetterJson {
    fn from(record: &DeadLetter) -> Self {
        let (reason, outcome) = record.reason.words();
        Self {
            reason,
            outcome,
            queue: record.queue.to_string(),
            process: record.process.clone(),
            digest: record.digest.clone(),
            attempts: record.attempts,
            detail: record.detail.clone(),
            backtrace: record.backtrace.clone(),
            log_tail: record.log_tail.clone(),
            task: record.task.clone(),
            time: record.time.0,
            expired: record.expired,
            resent: record.resent,
        }
    }
}

impl MessageJson {
    /// Adds the error of the last attempt.
    #[must_use]
    pub fn with_last_error(mut self, error: Option<LastFailure>) -> Self {
        self.last_error = error.map(|error| {
            Box::new(LastErrorJson {
                reason: error.reason,
                detail: error.words,
                task: error.task.map(|task| task.to_string()),
                time: error.time.0,
            })
        });
        self
    }

    /// Adds the body, as text if it is one.
    #[must_use]
    pub fn with_body(mut self, body: &[u8]) -> Self {
        match std::str::from_utf8(body) {
            Ok(text) => self.body = Some(text.to_owned()),
            Err(_) => self.body_base64 = Some(STANDARD.encode(body)),
        }
        self
    }

    /// Says that the body was left out of a list.
    #[must_use]
    pub fn without_body(mut self) -> Self {
        self.body_omitted = true;
        self
    }
}
