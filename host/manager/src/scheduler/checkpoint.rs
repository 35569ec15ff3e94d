//! What the loop notes now and then for its next start, beside definitions.
//!
//! Written at the start, at a step of the clock, at the end, and once a minute: by so much at most
//! a wait is longer after a power cut and a boot without a clock.

use std::path::Path;
use std::time::UNIX_EPOCH;

use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{OwnerId, RecordChange, RecordKind, Unit};
use oncue_store::Recovered;
use serde::{Deserialize, Serialize};

use super::alarms::RaisedTimes;
use super::main_loop::Manager;
use super::recovery;
use super::rows::row;
use crate::contract::error::ApiError;
use crate::contract::time::TimeNote;

/// Name of its row.
pub(super) const ROW: &str = "checkpoint";

/// Time between two, milliseconds.
const PERIOD: Millis = 60_000;

/// The durable form.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkpoint {
    pub(crate) time: TimeNote,
    pub(crate) alarms: RaisedTimes,
}

impl Checkpoint {
    /// The last run's. Where that left none, the in-flight file, not yet opened, says how late it
    /// was at least: a start without a clock must not leave stored dues decades ahead for good.
    pub(crate) fn of(recovered: &Recovered, in_flight: Option<&Path>) -> Result<Self, ApiError> {
        match recovery::find(recovered, RecordKind::Host, ROW) {
            Some(bytes) => recovery::read(RecordKind::Host, ROW, bytes),
            None => Ok(Self {
                time: TimeNote::not_before(in_flight.and_then(modified).unwrap_or_default()),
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

impl Manager {
    /// The row as of now, which the caller commits.
    pub(crate) fn checkpoint_row(&mut self, now: Timestamp) -> RecordChange {
        self.next_checkpoint = now.after(PERIOD);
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

    /// Submits one when the period is over, and lets the store forget expired idempotency keys.
    pub(crate) fn checkpoint_if_due(&mut self, now: Timestamp) {
        if now >= self.next_checkpoint {
            // The store learns the time only from claims, and no message may ever come due.
            if let Err(error) = self.shared.store.claim_due(OwnerId(0), now, 0) {
                tracing::debug!(%error, "expired idempotency keys are not forgotten yet");
            }
            self.checkpoint_with(Vec::new(), now);
        }
    }
}
