//! The last failed units of work: their messages, the state they read, the answers they got and
//! what they had put, so that an author can run a failure again.
//!
//! In memory only, bounded by bytes, count and `task-records-age`. The oldest go first. A restart
//! loses them, and they cost neither a write nor a byte on disk.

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

/// Bytes of all kept units together.
pub const MAX_BYTES: usize = 16 << 20;

/// Kept units.
pub const MAX_UNITS: usize = 256;

/// A body or a value, as much of it as was kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptBody {
    /// Its beginning.
    pub bytes: Bytes,
    /// Its whole length.
    pub size: u64,
}

impl KeptBody {
    /// True when nothing of it is missing.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.bytes.len() as u64 == self.size
    }
}

/// A message that the failed unit held.
#[derive(Clone, Debug)]
pub struct KeptMessage {
    /// Where it was got; for an answer, the queue that was asked.
    pub queue: QueueName,
    /// What was said of it.
    pub header: Header,
    /// What had happened to it before.
    pub attempts: Attempts,
    pub body: KeptBody,
}

/// A put that was undone.
#[derive(Clone, Debug)]
pub struct KeptPut {
    pub queue: QueueName,
    /// What was said of it.
    pub header: Header,
    pub body: KeptBody,
}

/// A state key as the failed unit read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptState {
    pub bucket: String,
    pub key: String,
    /// What was there; `None` when nothing was.
    pub value: Option<KeptBody>,
}

/// A unit of work that failed by its guest's fault.
#[derive(Clone, Debug)]
pub struct FailedUnit {
    /// In which task.
    pub task: TaskId,
    /// The triggered queue.
    pub queue: QueueName,
    /// The process definition.
    pub process: ProcessName,
    /// What ran.
    pub component: ComponentVersion,
    /// The definition at the start, the configuration among it.
    pub attributes: Arc<ProcessAttributes>,
    /// The trigger message.
    pub trigger: TriggerMessage,
    /// How it ended.
    pub outcome: Outcome,
    /// Why, in a sentence.
    pub detail: String,
    pub time: Timestamp,
    /// Messages in flight, in the order in which they were got. In message style the first is the
    /// one that the handler was called for.
    pub messages: Vec<KeptMessage>,
    /// The state it read.
    pub state: Vec<KeptState>,
    /// Answers to its requests.
    pub replies: Vec<KeptMessage>,
    /// What it had put.
    pub puts: Vec<KeptPut>,
    /// It listed the keys of its state.
    pub listed_keys: bool,
    /// It browsed a queue or asked for a depth.
    pub browsed: bool,
    /// Parts past the bound of a unit that were not kept at all.
    pub not_kept: usize,
    /// A secret stood somewhere in it, and its name stands there in its place.
    pub masked: bool,
    /// What the task was granted, to be masked when the unit is handed out.
    pub(crate) secrets: Secrets,
    /// Its recording as JSON, masked; `None` when the process keeps none.
    pub(crate) recording: Option<Bytes>,
    /// Bytes that count for the bound.
    pub(crate) bytes: usize,
}

impl FailedUnit {
    /// True when that message was in flight.
    #[must_use]
    pub fn had(&self, message: MessageId) -> bool {
        self.messages.iter().any(|kept| kept.header.id == message)
    }

    /// The message that it failed on, as far as it had one.
    #[must_use]
    pub fn message(&self) -> Option<MessageId> {
        self.messages.first().map(|kept| kept.header.id)
    }
}

/// The last failed units, in memory.
#[derive(Debug, Default)]
pub struct Failures {
    kept: Mutex<(VecDeque<Arc<FailedUnit>>, usize)>,
}

impl Failures {
    /// Adds a unit. One that the same task had on the same message before is replaced; the oldest
    /// go when there are too many.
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

    /// All that are kept of a task, the oldest first.
    #[must_use]
    pub fn of(&self, task: TaskId) -> Vec<Arc<FailedUnit>> {
        let kept = self.kept.lock();
        let units = kept.0.iter().filter(|unit| unit.task == task);
        units.cloned().collect()
    }
}
