//! The checkpoint, which stores the time, the raised alarms and recent losses for the next start.
//!
//! It is written at startup, after a jump of the wall clock, at shutdown and once a minute. If the
//! machine loses power and boots with its clock unset, a message's delay is therefore extended by
//! at most a minute. A periodic check also writes it early after an alarm was sent to a queue,
//! after a new loss, or after a queue gained its first consumer.

use std::path::Path;
use std::time::UNIX_EPOCH;

use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{OwnerId, RecordChange, RecordKind};
use oncue_store::{Recovered, StopReason};
use serde::{Deserialize, Serialize};

use super::alarms::RaisedTimes;
use super::context::Context;
use super::progress_alarms::Stalls;
use super::recent_losses::{self, SavedLosses};
use super::restarts::{Restarts, ShortRuns};
use super::rows::{find, read, row};
use crate::contract::error::ApiError;
use crate::contract::time::TimeNote;

/// The name of the checkpoint's row in the store.
pub(super) const ROW: &str = "checkpoint";

/// The interval between periodic checkpoints, in milliseconds.
const PERIOD: Millis = 60_000;

/// The state that is saved periodically so that it survives a restart: the clock state, the start
/// time of each alarm, and the records of recently lost messages and database commits.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Checkpoint {
    pub(crate) time: TimeNote,
    pub(crate) alarms: RaisedTimes,
    #[serde(deserialize_with = "SavedLosses::or_none")]
    pub(crate) losses: SavedLosses,
    /// The recent restarts. Absent once the host has run for long enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) short_runs: Option<ShortRuns>,
    /// The queues with a dead-letter exchange whose consumers are expected to return.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) served: Vec<QueueName>,
}

impl Checkpoint {
    /// Reads the last checkpoint from the store at startup. If there is none, returns an empty
    /// checkpoint whose time is the modification time of the file `in_flight`.
    pub(crate) fn of(recovered: &Recovered, in_flight: Option<&Path>) -> Result<Self, ApiError> {
        // The file's time is a lower bound for the current time. Without it, a host that boots with
        // its clock unset would see stored deadlines as decades away.
        match find(recovered, RecordKind::Host, ROW) {
            Some(bytes) => read(RecordKind::Host, ROW, bytes),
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

/// The timer for periodically writing a [`Checkpoint`] to the store.
pub(crate) struct Checkpoints {
    next: Timestamp,
    pub(crate) restarts: Restarts,
}

impl Checkpoints {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            next: now,
            restarts: Restarts::default(),
        }
    }

    /// Raises or clears `restart-loop`, and makes a checkpoint due if the alarm has changed.
    pub(super) fn check_restarts(&mut self, cx: &mut Context, stalls: &Stalls, now: Timestamp) {
        if self.restarts.check(cx, stalls, now) {
            self.next = now;
        }
    }

    /// Takes a checkpoint and schedules the next one. Returns the store write that saves the
    /// checkpoint, which the caller must commit.
    pub(super) fn row(&mut self, cx: &mut Context, now: Timestamp) -> RecordChange {
        self.next = now.after(PERIOD);
        cx.alarms.receivers.last_sent = None;
        let checkpoint = Checkpoint {
            time: cx.shared.time.note(cx.shared.clock.as_ref()),
            alarms: cx.alarms.raised_times(),
            losses: recent_losses::save(cx, now),
            short_runs: self.restarts.save(now),
            served: cx.consumed.served_queues(&cx.catalog, now),
        };
        row(RecordKind::Host, ROW, &checkpoint)
    }

    /// Submits one commit with the store changes in `records` and a checkpoint. The checkpoint
    /// saves the current time, the raised alarms and recent data losses for the next start.
    pub(crate) fn write(
        &mut self,
        cx: &mut Context,
        mut records: Vec<RecordChange>,
        now: Timestamp,
    ) {
        // A full store still has room for a loss, whose alarm must survive the restart that
        // enlarges the disk.
        let is_full =
            || (cx.shared.store.status().stopped).is_some_and(StopReason::blocks_only_puts);
        let can_write =
            !cx.catalog.host.store_stopped || (is_full() && recent_losses::has_unsaved(cx));
        records.push(self.row(cx, now));
        if can_write {
            records.extend(cx.consumed.take_rows(&cx.catalog.frozen));
            cx.commits.write(records);
        }
    }

    /// Checks for a restart loop, and then writes a checkpoint if one is due.
    ///
    /// Also passes the time to the store, which needs it to delete expired idempotency keys.
    pub(super) fn sweep(&mut self, cx: &mut Context, stalls: &Stalls, now: Timestamp) {
        self.check_restarts(cx, stalls, now);
        // After a crash, the next run has to know which sent alarms are still to be cleared.
        let is_due = now >= cx.alarms.receivers.last_sent.unwrap_or(self.next);
        if cx.consumed.take_new_consumer() || is_due || recent_losses::has_unsaved(cx) {
            // The store learns the time only from `claim_due`, which is not otherwise called if no
            // message is due.
            if let Err(error) = cx.shared.store.claim_due(OwnerId(0), now, 0) {
                tracing::debug!(%error, "could not delete expired idempotency keys from the store; \
                     the next checkpoint tries again");
            }
            self.write(cx, Vec::new(), now);
        }
    }
}
