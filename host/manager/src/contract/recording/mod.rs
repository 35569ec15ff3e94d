//! A recording: everything that reached a handler from outside during a call that failed.
//!
//! WebAssembly is deterministic, so the same component with the same inputs ends the same way. The
//! JSON of these types is stored and exported: add fields with defaults, and rename none.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::definition::ProcessAttributes;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trigger::message::TriggerMessage;
use serde::{Deserialize, Serialize};

use super::port::PortError;
use super::task::{ComponentVersion, Delivered, TaskId};

mod json;

pub(crate) use json::TriggerJson;

/// The version of the format.
pub const FORMAT: u32 = 1;

/// What stands for a secret in a recording, and is its value in a replay. It is valid wherever a
/// real one is: in a URL, a header or JSON.
#[must_use]
pub fn placeholder(secret: &str) -> String {
    format!("oncue-secret-{secret}")
}

/// One failed call of a handler.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Recording {
    /// [`FORMAT`].
    pub oncue_recording: u32,
    pub task: TaskId,
    pub component: ComponentVersion,
    /// When it failed.
    pub time: Timestamp,
    pub outcome: Outcome,
    pub detail: String,
    /// The messages of the failed unit of work.
    pub failed_on: Vec<MessageId>,
    /// Why a replay may differ, a sentence each.
    pub notes: Vec<String>,
    /// Limits, grants and configuration.
    #[serde(serialize_with = "json::without_placement")]
    pub process: ProcessAttributes,
    #[serde(with = "json::TriggerJson")]
    pub trigger: TriggerMessage,
    /// What the handler was called for; none in trigger style.
    pub message: Option<RecordedMessage>,
    /// The longest output that its queue took, in bytes.
    pub max_output: Option<u64>,
    /// Its calls to the host, in order.
    pub calls: Vec<Entry>,
    pub clocks: Readings,
    /// The random bytes that it drew, in order.
    pub random: Blob,
}

impl Recording {
    /// The messages whose bodies the handler could read.
    pub fn messages_mut(&mut self) -> impl Iterator<Item = &mut Delivered> {
        let got = self
            .calls
            .iter_mut()
            .filter_map(|entry| match &mut entry.answer {
                Answer::Message(message) => Some(message),
                _ => None,
            });
        self.message
            .iter_mut()
            .chain(got)
            .map(|message| Arc::make_mut(&mut message.0))
    }
}

/// Bytes: in JSON a string if they are UTF-8, else `{"hex": ...}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(into = "json::BlobJson", try_from = "json::BlobJson")]
pub struct Blob(pub Bytes);

/// A message as the handler had it. A body that was left out is `Body::Stored`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "json::MessageJson", from = "json::MessageJson")]
pub struct RecordedMessage(pub Arc<Delivered>);

/// A clock that a guest can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuestClock {
    Wall,
    Monotonic,
    /// Counts down to the deadline.
    TimeLeft,
}

/// What each clock showed each time that it was read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Readings {
    /// Nanoseconds since the Unix epoch.
    pub wall: Vec<u64>,
    /// Nanoseconds.
    pub monotonic: Vec<u64>,
    /// Milliseconds.
    pub time_left: Vec<u64>,
}

impl Readings {
    pub(crate) fn of(&mut self, clock: GuestClock) -> &mut Vec<u64> {
        match clock {
            GuestClock::Wall => &mut self.wall,
            GuestClock::Monotonic => &mut self.monotonic,
            GuestClock::TimeLeft => &mut self.time_left,
        }
    }
}

/// A call to the host, and what came of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    #[serde(flatten)]
    pub call: Call,
    pub answer: Answer,
}

/// As much of a call as tells it from others. What a handler sends is not part of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "kebab-case")]
pub enum Call {
    /// `select` is the id or correlation id that was asked for.
    Get {
        queue: QueueName,
        select: Option<String>,
    },
    Browse {
        queue: QueueName,
    },
    Depth {
        queue: QueueName,
    },
    Put {
        queue: QueueName,
    },
    Request {
        queue: QueueName,
    },
    State {
        key: String,
    },
    StateKeys {
        after: Option<String>,
    },
    Http {
        method: String,
        url: String,
    },
    Commit,
    Backout,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get {
                queue,
                select: None,
            } => write!(f, "get from \"{queue}\""),
            Self::Get {
                queue,
                select: Some(id),
            } => write!(f, "get of \"{id}\" from \"{queue}\""),
            Self::Browse { queue } => write!(f, "browse of \"{queue}\""),
            Self::Depth { queue } => write!(f, "depth of \"{queue}\""),
            Self::Put { queue } => write!(f, "put to \"{queue}\""),
            Self::Request { queue } => write!(f, "request to \"{queue}\""),
            Self::State { key } => write!(f, "read of state \"{key}\""),
            Self::StateKeys { .. } => f.write_str("list of state keys"),
            Self::Http { method, url } => write!(f, "{method} {url}"),
            Self::Commit => f.write_str("commit"),
            Self::Backout => f.write_str("backout"),
        }
    }
}

/// What the host answered.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// Nothing had come when the handler ended or stopped waiting.
    Pending,
    /// It did not fit into the recording.
    LeftOut,
    Refused(PortError),
    Done,
    Empty,
    Stop,
    Id(MessageId),
    Depth(u64),
    Message(RecordedMessage),
    Page {
        messages: Vec<RecordedMessage>,
        next: Option<String>,
    },
    Value(Option<Blob>),
    Keys(Vec<String>),
    Response(Box<HttpResponse>),
    /// An HTTP request failed after so many milliseconds.
    NoResponse {
        after: Millis,
        error: String,
    },
}

/// An HTTP response, as far as it had come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HttpResponse {
    /// Milliseconds from the request to its headers.
    pub after: Millis,
    pub status: u16,
    pub headers: Vec<(String, Blob)>,
    /// The pieces of the body, each with the milliseconds since the request.
    pub body: Vec<(Millis, Blob)>,
    pub end: BodyEnd,
}

/// What followed the recorded pieces of a body.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BodyEnd {
    /// The handler read no further, or the rest did not fit.
    Unknown,
    /// The handler waited for more.
    Pending,
    Complete,
    Trailers(Vec<(String, Blob)>),
    Error(String),
}
