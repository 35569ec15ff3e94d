//! Messages, and the results of puts.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use oncue_core::message::DeadLetter;
use oncue_core::unit_of_work::PendingPut;
use serde::Deserialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::LastFailure;

api_types! {
    /// A message. Times are milliseconds since the Unix epoch.
    pub struct MessageJson as Message {
        /// The message's id, as 24 hexadecimal digits.
        pub id: String,
        /// The queue that holds the message.
        pub queue: String,
        /// The message's state: `ready`, `in-unit`, `leased`, `delayed`, `retrying`, `deferred`,
        /// `group-held` or `parked`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub state: Option<&'static str> as Option<String>,
        /// The time at which the current lease, delay, retry delay or deferral ends.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub until: Option<u64>,
        /// An id that links a reply to its request.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub correlation_id: Option<String>,
        /// The queue to which replies should be sent.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reply_to: Option<String>,
        /// The message's group. Messages of one group are handled one at a time, in order.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub group: Option<String>,
        /// A sequence number within the group, chosen by the producer.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub group_sequence: Option<u32>,
        /// The priority, from 0 to 9. Messages with a higher priority are delivered first.
        pub priority: u8,
        /// Whether the message survives a restart: `persistent` or `non-persistent`.
        pub persistence: &'static str as String,
        /// The media type of the body.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub content_type: Option<String>,
        /// Application-defined properties. A name that was given several times has a list of
        /// values.
        pub properties: Map<String, Value> as BTreeMap<String, Property>,
        /// An opaque encoding of the message's exchange, routing key and AMQP properties, used to
        /// restore them when an exported message is imported. The scalar values also appear in
        /// readable form in `properties`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub amqp: Option<String>,
        /// An opaque checksum of the message fields that are also encoded in `amqp`. When an
        /// exported message is imported, the checksum shows whether those fields were edited.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub amqp_check: Option<String>,
        /// The time at which the message was put.
        pub put_time: u64,
        /// The time at which the message expires.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub expires: Option<u64>,
        /// The number of failed attempts to process the message.
        pub backout_count: u32,
        /// The number of times that the host crashed while the message was in flight.
        pub interrupted_count: u32,
        /// The number of hops from an application's original put to this message. The count grows
        /// by one each time a handler puts a follow-up message or a queue manager relays the
        /// message.
        pub hop_count: u8,
        /// The producer of the message, such as a token's name, or `process/NAME` for a handler.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub put_by: Option<String>,
        /// Length of the body in bytes.
        pub size: u64,
        /// The record of why the message was moved to a backout or dead-letter queue.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub dead_letter: Option<DeadLetterJson>,
        /// The error from the last failed attempt to process the message. It appears only when
        /// browsing, and is lost when the host restarts.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub last_error: Option<Box<LastErrorJson>> as Option<LastErrorJson>,
        /// The lease on the message, in the response to a get.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub lease: Option<LeaseJson>,
        /// A one-line excerpt of the body, if the request asked for one. It shows the text around a
        /// search match, or else the start of the body. Absent for a binary body without a match.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub preview: Option<String>,
        /// The body, if it is UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub body: Option<String>,
        /// The body in base64, if it is not UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub body_base64: Option<String>,
        /// Whether the body was left out because of the 16 MiB limit, which applies to all bodies
        /// in the response together. Fetch the body with `GET /v1/queues/{queue}/messages/{id}`.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub body_omitted: bool,
    }

    /// A consumer's lease on a message. The message is redelivered if the lease expires.
    pub struct LeaseJson as Lease {
        /// The token with which to ack, nack or extend the lease at `/v1/leases/{token}`.
        pub token: String,
        /// The time at which the lease expires.
        pub until: u64,
    }

    /// The most recent failed attempt to process a message that has not been dead-lettered.
    pub struct LastErrorJson as LastError {
        /// How the handler's attempt to process the message ended, or `consumer` if the attempt was
        /// made by an external client.
        pub reason: &'static str as String,
        /// A one-line summary of the error message.
        pub detail: String,
        /// The task that made the attempt.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub task: Option<String>,
        /// The time of the failure.
        pub time: u64,
    }

    /// The record of why a message was moved to a backout or dead-letter queue.
    pub struct DeadLetterJson as DeadLetter {
        /// The reason for dead-lettering: `backout`, `rejected`, `consumer`, `deferred`,
        /// `hop-limit`, `undeliverable`, `in-doubt` or `not-permitted`.
        pub reason: &'static str as String,
        /// How the last attempt ended. Set only if `reason` is `backout`, which means that the
        /// message failed too many times.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub outcome: Option<&'static str> as Option<String>,
        /// The message's original queue, to which a redrive returns it.
        pub queue: String,
        /// The process definition whose handler failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub process: Option<String>,
        /// The digest of the component that failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub digest: Option<String>,
        /// The number of failed attempts.
        pub attempts: u32,
        /// The error message of the handler or the trap.
        pub detail: String,
        /// The backtrace of a trap.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub backtrace: Option<String>,
        /// The end of the failed task's log.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub log_tail: Option<String>,
        /// The id of the last task that failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub task: Option<String>,
        /// The time at which the message became a dead letter.
        pub time: u64,
        /// Whether the message's expiry time passed while it was a dead letter. By default, a
        /// redrive (a move back to the original queue) skips such a message.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub expired: bool,
        /// Whether a copy of this dead letter was already resent. By default, a redrive (a move
        /// back to the original queue) skips such a message.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub resent: bool,
        /// The message's first failure, if it has since failed again on a backout queue.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub first: Option<Box<FirstFailureJson>> as Option<FirstFailureJson>,
        /// The delay of the put and whether it had an idempotency key, if the message never
        /// reached `queue`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub pending: Option<Box<PendingPutJson>> as Option<PendingPutJson>,
    }

    /// The first failure of a dead letter that has failed again on another queue.
    pub struct FirstFailureJson as FirstFailure {
        /// The reason for dead-lettering, with the same values as in a dead-letter record.
        pub reason: &'static str as String,
        /// How the last attempt ended. Set only if `reason` is `backout`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub outcome: Option<&'static str> as Option<String>,
        /// The queue on which the message first failed.
        pub queue: String,
        /// The process definition whose handler failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub process: Option<String>,
        /// The number of failed attempts.
        pub attempts: u32,
        /// The id of the last task that failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub task: Option<String>,
        /// The delay of the put and whether it had an idempotency key, if the message never
        /// reached `queue`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub pending: Option<Box<PendingPutJson>> as Option<PendingPutJson>,
    }

    /// The options of a put that became a dead letter before it reached its queue.
    pub struct PendingPutJson as PendingPut {
        /// The earliest time at which the message may be delivered.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub due: Option<u64>,
        /// Whether the put had an idempotency key. A redrive applies the key, but an export does
        /// not contain it, so an imported dead letter has none.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub had_idempotency_key: bool,
    }

    /// One page of a queue's messages, without their bodies.
    pub struct PageJson {
        /// The messages, ordered by priority and then by arrival. Messages that are waiting, such
        /// as delayed ones, come last.
        ///
        /// This is not always the delivery order, because message groups and `fifo` queues ignore
        /// priority.
        pub messages: Vec<MessageJson>,
        /// The number of messages scanned. Present only if the request had the `search` or
        /// `preview` parameter.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub scanned: Option<usize>,
        /// The number of messages that this page omits because they are damaged; absent if none.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub damaged: Option<u64>,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// The result of a put.
    pub struct PutAnswerJson as PutAnswer {
        /// The message's id, as 24 hexadecimal digits.
        pub id: String,
        /// Whether an earlier put with the same idempotency key had already created the message.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub repeated: bool,
    }

    /// The result of putting several messages in one unit of work.
    pub struct UnitAnswerJson as UnitAnswer {
        /// The destination queues that are stored on another queue manager, each as `QUEUE@HOME`,
        /// where `HOME` is that manager's name.
        ///
        /// A unit of work (a transaction) cannot span two managers. Messages for these queues are
        /// therefore committed to a local transmission queue and forwarded later. They arrive with
        /// new ids.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub transmitted: Vec<String>,
        /// The result of each put, in request order.
        pub puts: Vec<PutAnswerJson>,
    }

    /// The result of resending a message.
    pub struct Resent {
        /// The id of the copy.
        pub id: String,
        /// The queue that the copy was put to.
        pub queue: String,
        /// Whether an earlier put with the same idempotency key had already created the copy.
        pub repeated: bool,
        /// True if the original is a dead letter that had already been resent, so that it now has
        /// several copies. Absent otherwise.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub already_resent: Option<bool>,
    }

    /// The result of extending a lease.
    pub struct Extended {
        /// The new expiry time of the lease, in milliseconds since the Unix epoch.
        pub until: u64,
    }
}

/// The value of a message property: one string, or a list if the property was given several times.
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
            first: record.first.as_deref().map(|it| Box::new(it.into())),
            pending: record.pending.as_deref().map(|it| Box::new(it.into())),
        }
    }
}

impl From<&DeadLetter> for FirstFailureJson {
    fn from(record: &DeadLetter) -> Self {
        // The error message is omitted, because only that of the latest failure is redacted.
        let (reason, outcome) = record.reason.words();
        Self {
            reason,
            outcome,
            queue: record.queue.to_string(),
            process: record.process.clone(),
            attempts: record.attempts,
            task: record.task.clone(),
            pending: record.pending.as_deref().map(|it| Box::new(it.into())),
        }
    }
}

impl From<&PendingPut> for PendingPutJson {
    fn from(pending: &PendingPut) -> Self {
        Self {
            due: pending.due.map(|due| due.0),
            had_idempotency_key: pending.key.is_some(),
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

    /// Adds the body, as text if it is valid UTF-8 and otherwise in base64.
    #[must_use]
    pub fn with_body(mut self, body: &[u8]) -> Self {
        match std::str::from_utf8(body) {
            Ok(text) => self.body = Some(text.to_owned()),
            Err(_) => self.body_base64 = Some(STANDARD.encode(body)),
        }
        self
    }

    /// Marks the body as omitted.
    #[must_use]
    pub fn without_body(mut self) -> Self {
        self.body_omitted = true;
        self
    }
}
