//! Keeps a scheduled run from reaching a database a second time after a restore or a repair.
//!
//! A restored schedule sees the times since the backup as missed, although the original store may
//! have run them. The repeated run has a new message id, so no inbox would recognise it.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Put, RecordChange, RecordKind};
use oncue_store::Recovered;

use super::stored::read_rows;
use crate::queues::databases::advice::PUT_LOST_OUTPUT;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::rows::{delete_row, row};

/// The name prefix of the rows that are used to detect schedules restored from a backup.
///
/// Each row holds the store's id from when the schedule was defined. A restore or repair changes
/// that id.
const ROW_PREFIX: &str = "schedule-origin/";

/// The value of a schedule's row from a restore, a repair or an accepted loss until its next run.
/// No store has this id.
const UNKNOWN_ORIGIN: u32 = 0;

/// The schedules whose saved progress may be outdated, because the store was restored or repaired.
/// Runs that appear to be missed may in fact have happened.
#[derive(Debug, Default)]
pub(super) struct RestoredSchedules {
    /// The id of this store, which changes in a restore or a repair.
    origin: u32,
    queues: BTreeSet<QueueName>,
    /// The wall-clock time at which the schedules were loaded.
    pub(super) loaded: Timestamp,
}

impl RestoredSchedules {
    /// Finds the schedules whose last run time may be out of date because the store was restored or
    /// repaired. Called at startup.
    pub(super) fn recover(
        &mut self,
        recovered: &Recovered,
        last_runs: &BTreeMap<QueueName, MessageId>,
    ) {
        // A schedule is up to date again once it has run or been redefined.
        let own = recovered.origin;
        let mut origins: BTreeMap<QueueName, u32> = read_rows(recovered, ROW_PREFIX);
        for (queue, id) in last_runs {
            if !origins
                .get(queue)
                .is_some_and(|it| [own, UNKNOWN_ORIGIN].contains(it))
            {
                origins.insert(queue.clone(), id.origin);
            }
        }
        origins.retain(|_, origin| *origin != own);
        self.origin = own;
        self.queues = origins.into_keys().collect();
    }

    /// Puts the progress of the schedule of `queue` in doubt, and returns the store change that
    /// keeps it in doubt across restarts.
    pub(super) fn distrust(&mut self, queue: &QueueName) -> RecordChange {
        self.queues.insert(queue.clone());
        let name = format!("{ROW_PREFIX}{queue}");
        row(RecordKind::Host, &name, &UNKNOWN_ORIGIN)
    }

    /// Adjusts the startup time after the wall clock jumped by `by` milliseconds to `now`. The
    /// times that a forward jump passes over may have been run by the original store.
    pub(super) fn clock_stepped(&mut self, by: i64, now: Timestamp) {
        let corrected = Timestamp(self.loaded.0.saturating_add_signed(by));
        self.loaded = self.loaded.max(corrected.min(now));
    }

    /// Returns whether the progress of the schedule of `queue` was in doubt at startup.
    pub(super) fn contains(&self, queue: &QueueName) -> bool {
        self.queues.contains(queue)
    }

    /// Returns a store change that saves the store's current id for the schedule of `queue`. A
    /// restore or repair changes the id, so the saved id lets the host detect either one later.
    pub(super) fn origin_row(&self, queue: &QueueName) -> RecordChange {
        let name = format!("{ROW_PREFIX}{queue}");
        row(RecordKind::Host, &name, &self.origin)
    }

    /// Redirects a scheduled message to the dead-letter queue if its run may already have happened
    /// before a store restore or repair. Otherwise returns `put` unchanged.
    ///
    /// `due` is the run's scheduled time.
    pub(super) fn divert(&self, catalog: &Catalog, due: Timestamp, mut put: Put) -> Put {
        // Repeating a run could repeat a handler's database changes. The check therefore applies
        // only if a database is or was configured, but it then covers every queue.
        if due > self.loaded
            || !self.queues.contains(&put.queue)
            || !catalog.shared.guards_restores()
        {
            return put;
        }
        let detail = format!(
            "this scheduled run may be a duplicate, so its message was dead-lettered. The run may \
             already have been handled before a restore or a repair. If the handler's database has \
             the run's changes, discard this message and {PUT_LOST_OUTPUT}. Otherwise, redrive it \
             by its id"
        );
        let queue = std::mem::replace(&mut put.queue, QueueName::dead_letter());
        tracing::warn!(%queue, message_id = %put.header.id, "{detail}");
        put.dead_letter = Some(catalog.shared.restored_record(queue, detail));
        (put.key, put.due, put.max_depth) = (None, None, None);
        put
    }
}

/// Returns a store change that deletes a schedule's restore-detection row (see
/// [`RestoredSchedules::origin_row`]). Used when the schedule of `queue` is removed.
pub(super) fn delete_origin_row(queue: &QueueName) -> RecordChange {
    delete_row(RecordKind::Host, format!("{ROW_PREFIX}{queue}"))
}
