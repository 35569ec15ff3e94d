//! The queue of units of work that wait for the committer, and its limits.

use std::collections::VecDeque;

use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Unit;

use super::uncommitted::TrackedPut;
use crate::embedded::format::body_row::EncodedBody;
use crate::embedded::index::Index;
use crate::{Commit, CommitAnswer, CommitError};

/// The maximum number of units of work in one batch.
pub(crate) const BATCH_UNITS_MAX: usize = 4096;

/// The maximum length of the commit queue, in units of work. When the queue is full, puts from
/// clients are rejected.
///
/// Handler tasks are exempt. Each task has only a few commits pending, and rejecting those would
/// save no memory.
const INBOX_UNITS_MAX: usize = 64 * 1024;

/// The estimated memory overhead per item in the commit queue, in bytes. It is counted once for
/// each unit of work, and once more for each message that the unit puts or settles.
const UNIT_BYTES: u64 = 256;

/// The queue of units of work that wait for the committer.
#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) units: VecDeque<QueuedUnit>,
    pub(crate) bytes: u64,
    /// Whether the store is closing. No more units are accepted, and the committer exits after
    /// writing those that wait.
    pub(crate) closing: bool,
    /// Whether a test has paused commits. Units then accumulate until it resumes them or the store
    /// closes.
    pub(crate) paused: bool,
    /// Whether the commit thread is still processing units of work that it has taken from this
    /// queue.
    pub(crate) in_flight: bool,
    /// The time of the first put among the units that the commit thread has last taken.
    pub(crate) first_taken_put: Option<Timestamp>,
}

impl Inbox {
    /// Returns the time of the first put that is not committed yet.
    pub(crate) fn first_uncommitted_put(&self) -> Option<Timestamp> {
        let taken = self.first_taken_put.filter(|_| self.in_flight);
        taken.or_else(|| self.first_waiting_put())
    }

    pub(crate) fn first_waiting_put(&self) -> Option<Timestamp> {
        let first = self.units.iter().find_map(|it| it.unit.puts.first());
        first.map(|put| put.header.put_time)
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.units.is_empty() && (!self.paused || self.closing)
    }

    /// Queues a unit of work that the store itself created, and discards its result.
    ///
    /// The entries in `tracked` are removed from the list of uncommitted puts once the unit has
    /// committed or failed.
    pub(crate) fn push(&mut self, unit: Unit, tracked: Vec<TrackedPut>) {
        let (answer, _) = Commit::pending(&unit);
        let bytes = weight(&unit);
        self.bytes += bytes;
        self.units.push_back(QueuedUnit {
            unit,
            answer,
            bytes,
            tracked,
            encoded: Vec::new(),
            waited: false,
        });
    }

    /// Returns a busy error if the queue of pending commits has no room for a unit of work of size
    /// `bytes`. `bytes_max` limits the queue's total size, but an empty queue accepts a unit of any
    /// size.
    pub(crate) fn refuses(&self, bytes: u64, bytes_max: u64) -> Option<CommitError> {
        let full = self.units.len() >= INBOX_UNITS_MAX
            || (!self.units.is_empty() && self.bytes.saturating_add(bytes) > bytes_max);
        full.then_some(CommitError::Busy {
            units: self.units.len(),
            units_max: INBOX_UNITS_MAX,
            bytes: self.bytes,
            bytes_max,
        })
    }
}

/// A unit of work that waits for the committer.
pub(crate) struct QueuedUnit {
    pub(crate) unit: Unit,
    pub(crate) answer: CommitAnswer,
    pub(crate) bytes: u64,
    /// The puts in this unit of work to queues that can deliver messages before they are on disk.
    pub(crate) tracked: Vec<TrackedPut>,
    /// The pre-encoded message bodies, one entry per put. The list is empty if no body was encoded
    /// in advance.
    pub(crate) encoded: Vec<Option<EncodedBody>>,
    /// Whether this unit of work has already been postponed to a later batch. A unit is postponed
    /// at most once, in the hope of saving an fsync.
    pub(crate) waited: bool,
}

/// Returns the approximate memory use of a unit of work, in bytes.
pub(crate) fn weight(unit: &Unit) -> u64 {
    let puts = unit
        .puts
        .iter()
        .map(|put| put.body.len() as u64 + UNIT_BYTES)
        .sum::<u64>();
    let writes = unit.writes.iter().filter_map(|write| write.value.as_ref());
    let values = writes.chain(
        unit.records
            .iter()
            .filter_map(|change| change.value.as_ref()),
    );
    let values = values.map(|value| value.len() as u64).sum::<u64>();
    let settles = unit.settles.len() as u64;
    UNIT_BYTES + puts + values + settles.saturating_mul(UNIT_BYTES)
}

/// Returns the total body size of the non-persistent messages that `unit` converts to persistent
/// ones, in bytes.
///
/// `unit` does not contain these bodies, but committing it writes them to disk.
#[cold]
pub(crate) fn persisted_bytes(unit: &Unit, index: &Index) -> u64 {
    let (sequences, messages) = (unit.made_persistent.iter(), &index.non_persistent.messages);
    let persisted = sequences.filter_map(|sequence| messages.get(&sequence.0));
    persisted.map(|message| message.body.len() as u64).sum()
}
