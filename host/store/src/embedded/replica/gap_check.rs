//! Looks for rows that are missing from a shared store's database.
//!
//! The owner reads only its local copy, so it would not notice that the database lacks a log entry
//! or a part of the base snapshot. The check counts rows and compares the snapshot's position with
//! the log. It does not verify the batches.

use std::io;
use std::ops::Range;

use crate::cluster::{Connection, State};

/// The maximum number of log entries that one query counts, so that a long log causes no timeout.
const ENTRIES_PER_STEP: u64 = 4096;

/// The number of steps between two passes over the log. A step runs about once a second.
const STEPS_BETWEEN_PASSES: u32 = 60;

#[derive(Default)]
pub(super) struct GapCheck {
    /// The log positions that the current pass has yet to cover. It is empty between passes.
    remaining: Range<u64>,
    steps_to_skip: u32,
}

impl GapCheck {
    /// Checks the next range of rows, if a check is due. Returns `true` if a row is missing.
    ///
    /// A gap or an error ends the pass, so neither is reported at every step.
    pub(super) fn step(
        &mut self,
        connection: &mut dyn Connection,
        state: &State,
    ) -> io::Result<bool> {
        if self.remaining.is_empty() {
            self.steps_to_skip = self.steps_to_skip.saturating_sub(1);
            if self.steps_to_skip > 0 {
                return Ok(false);
            }
            self.steps_to_skip = STEPS_BETWEEN_PASSES;
            self.remaining = 0..state.end.number;
        }
        let Range { start, end } = std::mem::take(&mut self.remaining);
        let after = start.max(state.base.unwrap_or_default().position.number);
        let last = end.min(after + ENTRIES_PER_STEP);
        let has_gap = connection.has_gap(after, last)?;
        if !has_gap {
            self.remaining = last..end;
        }
        Ok(has_gap)
    }
}
