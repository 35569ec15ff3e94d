//! The most recent failed units of work, with their messages, state reads, replies and puts, so
//! that a handler's author can reproduce a failure.
//!
//! The units are kept in memory only, limited by size, count and `task-records-age`. The oldest are
//! evicted first, and a restart loses them all.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::definition::ProcessAttributes;
use oncue_core::message::{Attempts, Header, MessageId};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use oncue_core::trigger::message::TriggerMessage;
use parking_lot::Mutex;

use super::masking::Secrets;
use crate::contract::task::{ComponentVersion, TaskId};

/// The maximum total size of the retained failed units, in bytes.
pub const MAX_BYTES: usize = 16 << 20;

/// The maximum number of retained failed units.
pub const MAX_UNITS: usize = 256;

/// A message body or state value, possibly truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptBody {
    /// The retained prefix.
    pub bytes: Bytes,
    /// The original length, in bytes.
    pub size: u64,
}

impl KeptBody {
    /// Returns whether the value was retained without truncation.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.bytes.len() as u64 == self.size
    }
}

/// A message that a failed unit of work had received.
#[derive(Clone, Debug)]
pub struct KeptMessage {
    /// The queue that the message came from. For a reply, the queue to which the request was sent.
    pub queue: QueueName,
    pub header: Header,
    /// The message's earlier delivery attempts.
    pub attempts: Attempts,
    pub body: KeptBody,
}

/// A put that was rolled back.
#[derive(Clone, Debug)]
pub struct KeptPut {
    pub queue: QueueName,
    pub header: Header,
    pub body: KeptBody,
}

/// An entry of a handler's key-value state, with the value that a failed unit of work read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptState {
    pub bucket: String,
    pub key: String,
    /// The value that was read, or `None` if the key did not exist.
    pub value: Option<KeptBody>,
}

/// A unit of work that failed because of its handler.
#[derive(Clone, Debug)]
pub struct FailedUnit {
    /// The task that ran the unit of work.
    pub task: TaskId,
    /// The queue that triggered the task.
    pub queue: QueueName,
    /// The process definition.
    pub process: ProcessName,
    /// The component version that ran.
    pub component: ComponentVersion,
    /// The process attributes when the task started, including the handler's configuration.
    pub attributes: Arc<ProcessAttributes>,
    /// The trigger message.
    pub trigger: TriggerMessage,
    /// The kind of failure.
    pub outcome: Outcome,
    /// The error message.
    pub detail: String,
    pub time: Timestamp,
    /// The messages that the unit received, in order. For a message-style handler, the first is the
    /// message that the handler was called with.
    pub messages: Vec<KeptMessage>,
    /// The state entries that the handler read.
    pub state: Vec<KeptState>,
    /// The replies to the handler's requests.
    pub replies: Vec<KeptMessage>,
    /// The messages that the handler put before it failed.
    pub puts: Vec<KeptPut>,
    /// Whether the handler listed its state keys.
    pub listed_keys: bool,
    /// Whether the handler browsed a queue or read a queue's depth.
    pub browsed: bool,
    /// The number of messages, replies, puts and state entries that were left out of this copy
    /// because there were too many.
    pub not_kept: usize,
    /// Whether a secret was found in the unit and replaced by its name.
    pub masked: bool,
    /// The task's secrets, which are masked before the unit is returned to a caller.
    pub(crate) secrets: Secrets,
    /// The recording as JSON with secrets masked, or `None` if the process does not keep
    /// recordings.
    pub(crate) recording: Option<Bytes>,
    /// The size that counts towards [`MAX_BYTES`].
    pub(crate) bytes: usize,
}

impl FailedUnit {
    /// Returns whether this unit of work received the given message.
    #[must_use]
    pub fn had(&self, message: MessageId) -> bool {
        self.messages.iter().any(|kept| kept.header.id == message)
    }

    /// Returns the id of the unit's first message, if any.
    #[must_use]
    pub fn message(&self) -> Option<MessageId> {
        self.messages.first().map(|kept| kept.header.id)
    }
}

/// An in-memory buffer of the most recent failed units of work.
#[derive(Debug, Default)]
pub struct Failures {
    kept: Mutex<(VecDeque<Arc<FailedUnit>>, usize)>,
}

impl Failures {
    /// Adds a unit, replacing any earlier unit with the same task and message. Evicts the oldest
    /// units if a limit is exceeded.
    pub fn add(&self, unit: FailedUnit) {
        let mut kept = self.kept.lock();
        let (units, bytes) = &mut *kept;
        let same = |old: &Arc<FailedUnit>| old.task == unit.task && old.message() == unit.message();
        if let Some(old) = units
            .iter()
            .position(same)
            .and_then(|place| units.remove(place))
        {
            *bytes -= old.bytes;
        }
        *bytes += unit.bytes;
        units.push_back(Arc::new(unit));
        while units.len() > MAX_UNITS || (*bytes > MAX_BYTES && units.len() > 1) {
            if let Some(old) = units.pop_front() {
                *bytes -= old.bytes;
            }
        }
    }

    /// Drops the units that failed before `limit`, by the wall clock.
    pub fn drop_before(&self, limit: Timestamp) {
        let (units, bytes) = &mut *self.kept.lock();
        units.retain(|unit| unit.time >= limit);
        *bytes = units.iter().map(|unit| unit.bytes).sum();
    }

    /// Returns the retained units of a task, oldest first.
    #[must_use]
    pub fn of(&self, task: TaskId) -> Vec<Arc<FailedUnit>> {
        let kept = self.kept.lock();
        let units = kept.0.iter().filter(|unit| unit.task == task);
        units.cloned().collect()
    }
}
