//! The frames that a worker and the host exchange. No type here implements `Debug`, so that message
//! bodies cannot reach a log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use oncue_core::definition::{ProcessAttributes, QueueAttributes};
use oncue_core::message::{Attempts, DeadLetter, Header, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::rollout::Side;
use oncue_core::sql::{SqlRequest, SqlResult};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trigger::message::TriggerMessage;
use serde::{Deserialize, Serialize};

use crate::contract::port::{GetOptions, MAX_WAIT, PortError, PutOptions, PutRequest};
use crate::contract::put::property_bytes;
use crate::contract::recording::{Entry, Readings, TriggerJson};
use crate::contract::routing::Publish;
use crate::contract::task::{CallReport, ComponentVersion, TaskCost, TaskId};
use crate::contract::worker::{Offer, Orders};

/// The bytes that each frame is assumed to use in addition to its content.
pub(crate) const FRAME_OVERHEAD: u64 = 512;

/// The maximum number of message bytes that the host sends to a worker in advance. It also limits
/// the total size of the operations that a worker may send without waiting for the host's replies.
pub(crate) const WINDOW_BYTES: u64 = 4 << 20;

/// A frame from the host to a worker.
#[derive(Serialize, Deserialize)]
pub enum Down {
    Orders(Orders),
    Start(TaskId, Box<Start>),
    Task(TaskId, Order),
}

/// The definitions and inputs that a worker needs to start a task.
#[derive(Serialize, Deserialize)]
pub struct Start {
    pub queue: QueueAttributes,
    #[serde(serialize_with = "portable")]
    pub process: ProcessAttributes,
    pub component: ComponentVersion,
    /// The new component version, if a rollout is in progress.
    pub next: Option<ComponentVersion>,
    #[serde(with = "TriggerJson")]
    pub trigger: TriggerMessage,
    /// The task's secrets, as pairs of name and value.
    pub secrets: Vec<(String, String)>,
}

/// Serializes a process definition so that an older worker can read it.
fn portable<S: serde::Serializer>(
    process: &ProcessAttributes,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    process.to_portable_raw().serialize(serializer)
}

/// An instruction from the host to a task that is running on a worker.
#[derive(Serialize, Deserialize)]
pub enum Order {
    /// A chunk of a large message body. The chunks belong to the next message that is sent without
    /// a body.
    Piece {
        offset: u64,
        bytes: Bytes,
    },
    Window(Window),
    Answer(Answer),
    /// Ends the task. The result of any handler call that is still running is discarded.
    End,
}

/// A batch of messages that the host sends to a worker, which calls the handler for each message in
/// order. A new batch cancels all handler calls of earlier batches, including a running call.
#[derive(Default, Serialize, Deserialize)]
pub struct Window {
    /// The sequence number of the handler call for the first message. The calls for the following
    /// messages are numbered consecutively.
    pub first: u64,
    pub messages: VecDeque<Parcel>,
    /// Which version of the component to call, old or new, while a new version is being rolled out
    /// gradually.
    pub side: Option<Side>,
    /// Whether the worker must create a fresh WebAssembly instance. This is needed after the host
    /// has discarded a handler call, which may have changed the old instance's memory.
    pub needs_new_instance: bool,
    /// Message ids that the host has reserved, so that the worker can complete a handler's put
    /// without waiting for the host. If this is `None`, the worker waits for the reply to every
    /// operation.
    pub ids: Option<Ids>,
}

/// Message ids that the host has reserved for a worker's next puts, in the order of use.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Ids {
    pub origin: u32,
    pub sequences: VecDeque<Sequence>,
}

impl Ids {
    /// Removes and returns the next reserved id.
    pub fn pop(&mut self) -> Option<MessageId> {
        Some(MessageId {
            origin: self.origin,
            sequence: self.sequences.pop_front()?,
        })
    }
}

/// A message as it is sent to a worker.
#[derive(Clone, Serialize, Deserialize)]
pub struct Parcel {
    pub queue: QueueName,
    pub header: Header,
    pub attempts: Attempts,
    pub dead_letter: Option<Box<DeadLetter>>,
    /// The body, or `None` if the body was sent earlier in chunks.
    pub body: Option<Bytes>,
    pub attempts_left: u32,
    pub fresh: bool,
    /// The maximum size of the handler's output that the output queue accepts, in bytes.
    pub max_output: Option<u64>,
    /// The host's time when it sent the message, used to compute the remaining time to live.
    pub sent: Timestamp,
    /// The worker's time when the message arrived.
    #[serde(skip)]
    pub arrived: Timestamp,
}

/// The host's reply to an operation that a handler requested.
#[derive(Serialize, Deserialize)]
pub struct Answer {
    pub question: u64,
    pub result: Result<Value, PortError>,
    /// Newly reserved message ids, which replace the earlier reservation.
    pub ids: Option<Ids>,
}

/// The result of an [`Operation`].
#[derive(Clone, Serialize, Deserialize)]
pub enum Value {
    Done,
    Empty,
    Stop,
    Id(MessageId),
    Depth(u64),
    Message(Box<Parcel>),
    Page(Vec<(Header, Attempts)>, Option<String>),
    State(Option<Bytes>),
    Keys(Vec<String>, Option<String>),
    Sql(Box<SqlResult>),
    /// The number of queues that a publish reached.
    Queues(u32),
}

/// A frame from a worker to the host.
#[derive(Serialize, Deserialize)]
pub enum Up {
    Offer(Offer),
    /// The tasks that are currently waiting and use no CPU.
    Waiting(BTreeSet<TaskId>),
    Step {
        task: TaskId,
        call: u64,
        step: Step,
    },
}

/// An event during a handler call on a worker.
#[derive(Serialize, Deserialize)]
pub enum Step {
    /// The handler requested an operation and is waiting for the host's reply.
    Ask {
        question: u64,
        operation: Box<Operation>,
        /// The number of outgoing HTTP requests that the handler made before this operation. It
        /// lets the host keep the calls in a recording in order.
        requests: usize,
    },
    /// The worker predicted this result for the operation, and the handler continued without
    /// waiting.
    Guess(Box<Operation>, Value),
    Observed(Box<Observed>),
    /// The handler call has ended. The number is its duration in microseconds.
    Report(CallReport, u64),
    /// The task has ended. The string is the error if the worker could not run the task.
    Finished(Box<TaskCost>, Option<String>),
}

/// The bucket and key of an entry in a handler's key-value state.
pub type StateKey = (String, String);

/// A queue, state or database operation that a handler on a worker requests from the host.
#[derive(Serialize, Deserialize)]
pub enum Operation {
    /// Tells the host that the worker is about to call the handler. It is sent for a message that
    /// is suspected of having caused a crash.
    Begin,
    Get(GetOptions),
    Browse(QueueName, Option<String>, u32),
    Depth(QueueName),
    Put(PutRequest),
    Request(PutRequest, Millis),
    Read(StateKey),
    /// Writes a state key, or deletes the key if the value is `None`.
    Write(StateKey, Option<Bytes>),
    /// Lists the keys of a bucket, starting at an optional cursor.
    Keys(String, Option<String>),
    Commit,
    Backout,
    Sql(SqlRequest),
    Publish(Publish),
}

impl Operation {
    /// Returns whether this operation cancels the current batch of prefetched messages. The host
    /// then releases the messages that it sent to the worker in advance, and both sides discard the
    /// batch's unprocessed messages.
    pub(crate) fn ends_window(&self) -> bool {
        matches!(self, Self::Get(_) | Self::Browse(..) | Self::Depth(_)) || self.is_final()
    }

    /// Returns whether the operation has an effect that remains even if the handler call is
    /// discarded.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::Request(..) | Self::Commit | Self::Backout)
    }

    /// Returns how long the handler asked to wait, in milliseconds.
    pub(crate) fn wait(&self) -> Millis {
        match self {
            Self::Get(GetOptions {
                wait: Some(wait), ..
            })
            | Self::Request(_, wait) => MAX_WAIT.min(*wait),
            _ => 0,
        }
    }

    /// Returns the total size in bytes of the fields whose length the handler controls.
    pub(crate) fn bytes(&self) -> u64 {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let of_options = |options: &PutOptions| {
            property_bytes(&options.properties) as usize
                + options.properties.len() * size_of::<(String, String)>()
                + options.amqp.as_ref().map_or(0, |it| it.as_stored().len())
                + length(&options.correlation_id)
                + length(&options.group)
                + length(&options.content_type)
                + length(&options.idempotency_key)
        };
        let bytes = match self {
            Self::Put(put) | Self::Request(put, _) => put.body.len() + of_options(&put.options),
            Self::Publish(it) => it.key.len() + it.body.len() + of_options(&it.options),
            Self::Get(options) => length(&options.correlation_id),
            Self::Browse(_, cursor, _) | Self::Keys(_, cursor) => length(cursor),
            Self::Read((_, key)) => key.len(),
            Self::Write((_, key), value) => key.len() + value.as_ref().map_or(0, Bytes::len),
            Self::Sql(request) => request.bytes(),
            Self::Begin | Self::Depth(_) | Self::Commit | Self::Backout => 0,
        };
        bytes as u64
    }
}

/// What a worker's sandbox observed about a task, such as denied operations and the exit status.
/// The host uses it for the task record and for the recording of a failure.
#[derive(Serialize, Deserialize)]
pub struct Observed {
    pub refusals: BTreeMap<String, u64>,
    /// The names of configuration values that the handler read but that are not set.
    pub unset: BTreeSet<String>,
    pub exit_status: Option<i32>,
    pub inputs: Option<Inputs>,
}

/// The handler inputs that the sandbox captured for a recording.
#[derive(Serialize, Deserialize)]
pub struct Inputs {
    pub requests: Vec<Entry>,
    pub clocks: Readings,
    pub random: Bytes,
    pub is_cut: bool,
    pub is_reused: bool,
}
