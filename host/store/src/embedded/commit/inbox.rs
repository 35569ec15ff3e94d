//! The queue of units of work that wait for the committer, and its limits.

use std::collections::VecDeque;

use oncue_core::unit_of_work::Unit;

use super::uncommitted::TrackedPut;
use crate::embedded::format::body_row::EncodedBody;
use crate::{Commit, CommitAnswer, CommitError};

/// Units in one batch, at most.
pub(crate) const BATCH_UNITS_MAX: usize = 4096;

/// Units that wait for the next batches: past so many, or past
/// [`crate::embedded::EmbeddedOptions::waiting_bytes_max`], a unit that may be refused is. The others are
/// bounded by who brings them: a task has few units under way, and what they hold was in its memory
/// before.
const INBOX_UNITS_MAX: usize = 64 * 1024;

/// What a unit counts beside its bodies and values, in bytes.
const UNIT_BYTES: u64 = 256;

/// Units that wait for the committer.
#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) units: VecDeque<QueuedUnit>,
    pub(crate) bytes: u64,
    /// No unit comes any more; the committer ends when it has done what waits.
    pub(crate) closing: bool,
    /// Units only gather, until the store closes.
    pub(crate) paused: bool,
    /// Units were taken out of here whose fate nobody knows yet.
    pub(crate) in_flight: bool,
}

impl Inbox {
    pub(crate) fn has_work(&self) -> bool {
        !self.units.is_empty() && (!self.paused || self.closing)
    }

    /// A unit of the store's own, which nobody waits for.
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

    /// Whether a unit of so many bytes that may be refused has to be. A large one passes alone.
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

/// A unit that waits.
pub(crate) struct QueuedUnit {
    pub(crate) unit: Unit,
    pub(crate) answer: CommitAnswer,
    pub(crate) bytes: u64,
    /// Its puts that tasks may begin on, or that hold up such.
    pub(crate) tracked: Vec<TrackedPut>,
    /// Rows of its puts' bodies, if who submitted it has made them.
    pub(crate) encoded: Vec<Option<EncodedBody>>,
    /// A batch went before it, so that whoever holds its message can settle it in the next.
    pub(crate) waited: bool,
}

/// About how much memory a unit takes.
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
