//! What the two streams carry. Nothing here is `Debug`, so that no body reaches a log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use oncue_core::definition::{ProcessAttributes, QueueAttributes};
use oncue_core::message::{Attempts, DeadLetter, Header, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::rollout::Side;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trigger::message::TriggerMessage;
use serde::{Deserialize, Serialize};

use crate::contract::port::{GetOptions, MAX_WAIT, PortError, PutRequest};
use crate::contract::put::property_bytes;
use crate::contract::recording::{Entry, Readings, TriggerJson};
use crate::contract::task::{CallReport, ComponentVersion, TaskCost, TaskId};
use crate::contract::worker::{Offer, Orders};

/// What a frame counts beside its content, in bytes.
pub(crate) const FRAME_OVERHEAD: u64 = 512;

/// Bytes of messages that are sent ahead, and of guesses between two answers.
pub(crate) const WINDOW_BYTES: u64 = 4 << 20;

/// From the owner.
#[derive(Serialize, Deserialize)]
pub enum Down {
    Orders(Orders),
    Start(TaskId, Box<Start>),
    Task(TaskId, Order),
}

/// What to run.
#[derive(Serialize, Deserialize)]
pub struct Start {
    pub queue: QueueAttributes,
    pub process: ProcessAttributes,
    pub component: ComponentVersion,
    /// The next version of a rollout.
    pub next: Option<ComponentVersion>,
    #[serde(with = "TriggerJson")]
    pub trigger: TriggerMessage,
    /// Names and values.
    pub secrets: Vec<(String, String)>,
}

/// For a task that runs.
#[derive(Serialize, Deserialize)]
pub enum Order {
    /// More of the body of the next message that comes without one.
    Piece {
        offset: u64,
        bytes: Bytes,
    },
    Window(Window),
    Answer(Answer),
    /// A call that still runs is void.
    End,
}

/// Calls to make, in order. They replace all earlier ones, a running one too.
#[derive(Default, Serialize, Deserialize)]
pub struct Window {
    /// The number of the first; the others follow it.
    pub first: u64,
    pub messages: VecDeque<Parcel>,
    /// The version to call, during a rollout.
    pub side: Option<Side>,
    /// The instance may have seen a call that is void.
    pub needs_new_instance: bool,
    /// Without them the worker guesses nothing.
    pub ids: Option<Ids>,
}

/// The ids that the next puts will have, in order.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Ids {
    pub origin: u32,
    pub sequences: VecDeque<Sequence>,
}

impl Ids {
    /// Uses one up.
    pub fn pop(&mut self) -> Option<MessageId> {
        Some(MessageId {
            origin: self.origin,
            sequence: self.sequences.pop_front()?,
        })
    }
}

/// A delivered message on its way.
#[derive(Clone, Serialize, Deserialize)]
pub struct Parcel {
    pub queue: QueueName,
    pub header: Header,
    pub attempts: Attempts,
    pub dead_letter: Option<Box<DeadLetter>>,
    /// `None` if it went before, in pieces.
    pub body: Option<Bytes>,
    pub attempts_left: u32,
    pub fresh: bool,
    /// The longest output that its queue takes, in bytes.
    pub max_output: Option<u64>,
    /// The owner's time, from which the life that it has left follows.
    pub sent: Timestamp,
    /// The worker's time when it came.
    #[serde(skip)]
    pub arrived: Timestamp,
}

/// What the session answered.
#[derive(Serialize, Deserialize)]
pub struct Answer {
    pub question: u64,
    pub result: Result<Value, PortError>,
    /// They replace the earlier ones.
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
}

/// From the worker.
#[derive(Serialize, Deserialize)]
pub enum Up {
    Offer(Offer),
    /// The tasks that need no processor.
    Waiting(BTreeSet<TaskId>),
    Step {
        task: TaskId,
        call: u64,
        step: Step,
    },
}

/// What happened in a call.
#[derive(Serialize, Deserialize)]
pub enum Step {
    /// The guest waits for the answer.
    Ask {
        question: u64,
        operation: Box<Operation>,
        /// HTTP requests that were recorded before it.
        requests: usize,
    },
    /// The guest was told this, and went on.
    Guess(Box<Operation>, Value),
    Observed(Box<Observed>),
    /// The call has ended, after so many microseconds.
    Report(CallReport, u64),
    /// The task has ended; with the reason, if the worker could not run it.
    Finished(Box<TaskCost>, Option<String>),
}

/// A bucket and a key.
pub type StateKey = (String, String);

/// A call to the session.
#[derive(Serialize, Deserialize)]
pub enum Operation {
    /// The handler is about to be called for a suspect.
    Begin,
    Get(GetOptions),
    Browse(QueueName, Option<String>, u32),
    Depth(QueueName),
    Put(PutRequest),
    Request(PutRequest, Millis),
    Read(StateKey),
    /// `None` deletes.
    Write(StateKey, Option<Bytes>),
    /// A bucket and a cursor.
    Keys(String, Option<String>),
    Commit,
    Backout,
}

impl Operation {
    /// The session gives back what it fetched ahead, so both ends drop the rest of the window.
    pub(crate) fn ends_window(&self) -> bool {
        matches!(self, Self::Get(_) | Self::Browse(..) | Self::Depth(_)) || self.is_final()
    }

    /// It has an effect that outlasts a void call.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::Request(..) | Self::Commit | Self::Backout)
    }

    /// How long the guest chose to wait.
    pub(crate) fn wait(&self) -> Millis {
        match self {
            Self::Get(GetOptions {
                wait: Some(wait), ..
            })
            | Self::Request(_, wait) => MAX_WAIT.min(*wait),
            _ => 0,
        }
    }

    /// Bytes of all that the guest chose the length of.
    pub(crate) fn bytes(&self) -> u64 {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let bytes = match self {
            Self::Put(put) | Self::Request(put, _) => {
                let options = &put.options;
                put.body.len()
                    + property_bytes(&options.properties) as usize
                    + options.properties.len() * size_of::<(String, String)>()
                    + length(&options.correlation_id)
                    + length(&options.group)
                    + length(&options.content_type)
                    + length(&options.idempotency_key)
            }
            Self::Get(options) => length(&options.correlation_id),
            Self::Browse(_, cursor, _) | Self::Keys(_, cursor) => length(cursor),
            Self::Read((_, key)) => key.len(),
            Self::Write((_, key), value) => key.len() + value.as_ref().map_or(0, Bytes::len),
            Self::Begin | Self::Depth(_) | Self::Commit | Self::Backout => 0,
        };
        bytes as u64
    }
}

/// What only the sandbox has seen, for the task's record and a recording.
#[derive(Serialize, Deserialize)]
pub struct Observed {
    pub refusals: BTreeMap<String, u64>,
    /// Names of configuration values.
    pub unset: BTreeSet<String>,
    pub exit_status: Option<i32>,
    pub inputs: Option<Inputs>,
}

/// The sandbox's part of a recording.
#[derive(Serialize, Deserialize)]
pub struct Inputs {
    pub requests: Vec<Entry>,
    pub clocks: Readings,
    pub random: Bytes,
    pub is_cut: bool,
    pub is_reused: bool,
}
