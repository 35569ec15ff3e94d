//! What the loop notes now and then for its next start, beside definitions.
//!
//! Written at the start, at a step of the clock, at the end, and once a minute while something
//! happens. An idle host writes none.

use std::path::Path;
use std::time::UNIX_EPOCH;

use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Recovered;
use serde::{Deserialize, Serialize};

use crate::alarms::RaisedTimes;
use crate::error::ApiError;
use crate::main_loop::Manager;
use crate::recovery;
use crate::rows::row;
use crate::time::TimeNote;

/// Name of its row.
const ROW: &str = "checkpoint";

/// Time between two of a busy host, milliseconds.
const PERIOD: Millis = 60_000;

/// How often an idle host looks whether it still is, milliseconds.
const IDLE_LOOK: Millis = 5_000;

/// The durable form.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkpoint {
    pub(crate) time: TimeNote,
    pub(crate) alarms: RaisedTimes,
}

impl Checkpoint {
    /// The last run's. Where that left none, the in-hand file, not yet opened, says how late it
    /// was at least: a start without a clock must not leave stored dues decades ahead for good.
    pub(crate) fn of(recovered: &Recovered, in_hand: Option<&Path>) -> Result<Self, ApiError> {
        match recovery::find(recovered, RecordKind::Host, ROW) {
            Some(bytes) => recovery::read(RecordKind::Host, ROW, bytes),
            None => Ok(Self {
                time: TimeNote::not_before(in_hand.and_then(modified).unwrap_or_default()),
                ..Self::default()
            }),
        }
    }
}

fn modified(file: &Path) -> Option<Timestamp> {
    let time = file.metadata().ok()?.modified().ok()?;
    let millis = time.duration_since(UNIX_EPOCH).ok()?.as_millis();
    u64::try_from(millis).ok().map(Timestamp)
}

/// When the next one is written.
#[derive(Debug, Default)]
pub(crate) struct CheckpointDue {
    not_before: Timestamp,
    /// The store's commits with the last one; more mean that something has happened since.
    commits: u64,
    /// It has news, whatever the store did.
    pub(crate) is_stale: bool,
}

impl Manager {
    /// The row as of now, which the caller commits.
    pub(crate) fn checkpoint_row(&mut self, now: Timestamp) -> RecordChange {
        self.checkpoint = CheckpointDue {
            not_before: now.after(PERIOD),
            commits: self.shared.store.status().commits + 1,
            is_stale: self.host.store_stopped,
        };
        let checkpoint = Checkpoint {
            time: self.shared.time.note(self.shared.clock.as_ref()),
            alarms: self.alarms.raised_times(),
        };
        row(RecordKind::Host, ROW, &checkpoint)
    }

    /// Submits one, in a unit with `records`.
    pub(crate) fn checkpoint_with(&mut self, mut records: Vec<RecordChange>, now: Timestamp) {
        records.push(self.checkpoint_row(now));
        if !self.host.store_stopped {
            self.submit(
                Unit {
                    records,
                    ..Unit::default()
                },
                None,
            );
        }
    }

    /// Submits one when the period is over and something has happened in it.
    pub(crate) fn checkpoint_if_due(&mut self, now: Timestamp) {
        if now < self.checkpoint.not_before {
            return;
        }
        if self.checkpoint.is_stale || self.shared.store.status().commits != self.checkpoint.commits
        {
            self.checkpoint_with(Vec::new(), now);
        } else {
            self.checkpoint.not_before = now.after(IDLE_LOOK);
        }
    }
}
