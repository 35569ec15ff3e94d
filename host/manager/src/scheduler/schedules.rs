//! Puts a message on a queue at each time of the queue's schedule. [`oncue_core::schedule`]
//! computes the times.
//!
//! The put and the schedule's position (the last completed time) are committed together, so a crash
//! can neither duplicate nor lose a put. After a restart, the position shows which times were
//! missed. A rejected put is retried until the next scheduled time replaces it.
//!
//! Unlike the rest of the scheduler, all timestamps in [`Schedules`] are wall-clock times.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::alarm::Alarm;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::{Position, Schedule, Timetable};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::{Commit, Recovered};

pub(super) use self::puts::is_run;
use self::restored::{RestoredSchedules, delete_origin_row};
use self::stored::{RUN_ROW_PREFIX, last_run_row, read_rows, row_name};
use super::catalog::Catalog;
use super::context::Context;
use super::rows::{delete_row, row};
use super::unserved::{may_pass, unserved_warning};
use crate::queues::ManagerState;

mod message;
mod moved;
mod puts;
mod restored;
pub(super) mod runs;
mod stopped;
mod stored;
mod untriggered;

pub(crate) use self::message::message_faults;
pub use self::message::{MISSED_PROPERTY, PUT_BY, TIME_PROPERTY};
pub(crate) use self::stored::positions;
pub(super) use self::untriggered::untriggered_warning;

/// How late a run must be before it is shown as overdue, in milliseconds.
const OVERDUE_AFTER: Millis = 5_000;

/// One queue's schedule.
#[derive(Debug)]
struct ScheduleEntry {
    cron: String,
    timetable: Timetable,
    sample: untriggered::RunSample,
    position: Position,
    /// The next time to check whether a scheduled message is due, or `None` while one is being
    /// committed.
    look: Option<Timestamp>,
    /// The time of the first run in the current series of skipped runs, or `None` if the latest run
    /// was not skipped.
    skipped_since: Option<Timestamp>,
    /// The unprocessed message that caused the schedule to skip its latest run, if any.
    skipped_for: Option<MessageId>,
    /// How long the due run has waited for its plugin's manifest. That wait does not make it late.
    manifest_wait: Millis,
}

/// Every schedule, ordered by when it must be checked next.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    entries: BTreeMap<QueueName, ScheduleEntry>,
    looks: BTreeSet<(Timestamp, QueueName)>,
    under_way: Vec<(QueueName, Timestamp, Commit)>,
    /// The message of each schedule's latest run.
    last_runs: BTreeMap<QueueName, MessageId>,
    /// The overlap checks in progress, by queue. If a schedule forbids overlapping runs, each run
    /// first scans the queue for messages left from earlier runs.
    searches: BTreeMap<QueueName, puts::Search>,
    restored: RestoredSchedules,
    pub(super) stopped: stopped::StoppedSchedules,
}

impl Schedules {
    /// Returns the earliest time at which any schedule must be checked.
    pub(crate) fn next_look(&self) -> Option<Timestamp> {
        self.looks.first().map(|(look, _)| *look)
    }

    /// Returns the time of the queue's next scheduled put.
    pub(crate) fn next(&self, queue: &QueueName, now: Timestamp) -> Option<Timestamp> {
        let entry = self.entries.get(queue)?;
        entry.timetable.next(entry.position.last.max(now))
    }

    /// Returns the time of the queue's first run that is due and has not been put.
    pub(crate) fn overdue(&self, queue: &QueueName, now: Timestamp) -> Option<Timestamp> {
        let entry = self.entries.get(queue)?;
        let first = entry.position.first_run(&entry.timetable);
        first.filter(|first| *first <= now)
    }

    /// Returns a sentence that names the queue's first overdue run, which the time of its next run
    /// does not show.
    pub(super) fn overdue_note(
        &self,
        shared: &ManagerState,
        entry: &QueueEntry,
        now: Timestamp,
    ) -> Option<String> {
        let schedule = entry.attributes.schedule.as_ref()?;
        let limit = Timestamp(shared.to_wall(now).0.saturating_sub(OVERDUE_AFTER));
        let first = self.overdue(&entry.name, limit);
        let first = first.filter(|_| entry.attributes.home_elsewhere(&shared.name).is_none())?;
        let time = oncue_core::schedule::on_clocks_of(schedule.zone, first)?;
        Some(format!("the scheduled run of {time} is overdue"))
    }

    /// Returns the store changes that reset or delete a schedule's saved progress when the queue's
    /// schedule changes to `schedule`. Commit them together with the queue's new definition.
    pub(crate) fn change(
        &self,
        queue: &QueueName,
        schedule: Option<&Schedule>,
        now: Timestamp,
    ) -> Vec<RecordChange> {
        match (schedule, self.entries.get(queue)) {
            (Some(schedule), known) if known.is_none_or(|known| !known.is_of(schedule)) => {
                let position = known.map_or(Position::at(now), |known| known.replaced(now));
                let mut rows = vec![row(RecordKind::Host, &row_name(queue), &position)];
                // After a restore, an overdue run stays in doubt.
                if position.carried().is_none() {
                    rows.push(self.restored.origin_row(queue));
                }
                rows
            }
            (None, Some(_)) => {
                let position = delete_row(RecordKind::Host, row_name(queue));
                vec![
                    position,
                    last_run_row(queue, None),
                    delete_origin_row(queue),
                ]
            }
            _ => Vec::new(),
        }
    }

    /// Sets a queue's schedule, or removes it if `schedule` is `None`.
    ///
    /// If the cron expression or the time zone changes, the new times start now, and an overdue run
    /// is kept. Returns whether a run of the existing schedule can still be due.
    pub(crate) fn define(
        &mut self,
        queue: &QueueName,
        schedule: Option<&Schedule>,
        now: Timestamp,
    ) -> bool {
        let known = self.entries.get(queue);
        let Some(schedule) = schedule else {
            known.inspect(|known| known.warn_of_removal(queue, now));
            self.forget(queue);
            self.last_runs.remove(queue);
            return false;
        };
        if known.is_some_and(|known| known.is_of(schedule)) {
            return true;
        }
        let position = known.map_or(Position::at(now), |known| known.replaced(now));
        if let Some(known) = known.filter(|it| it.look.is_some() && position.carried().is_none()) {
            known.warn_of_passed_time(queue, &schedule.timetable(), now);
        }
        self.restore(queue, schedule, position, now);
        position.carried().is_some()
    }

    /// Registers a schedule that continues after the last run recorded in `position`.
    pub(crate) fn restore(
        &mut self,
        queue: &QueueName,
        schedule: &Schedule,
        position: Position,
        now: Timestamp,
    ) {
        self.forget(queue);
        if let Some(warning) = schedule.warning() {
            tracing::warn!(%queue, "{warning}");
        }
        let timetable = schedule.timetable();
        let position = position.resumed(&timetable, now, 0);
        let first = position.first_run(&timetable);
        let entry = ScheduleEntry {
            cron: format!("{} {}", schedule.cron, schedule.zone),
            timetable,
            sample: untriggered::RunSample::default(),
            position,
            look: None,
            skipped_since: None,
            skipped_for: None,
            manifest_wait: 0,
        };
        self.entries.insert(queue.clone(), entry);
        self.look_at(queue, first);
    }

    /// Adjusts the schedules after a jump of the wall clock. `by` is the size of the jump in
    /// milliseconds, and `now` is the new time.
    ///
    /// Returns the store changes that save the schedules' adjusted progress.
    pub(crate) fn clock_stepped(&mut self, by: i64, now: Timestamp) -> Vec<RecordChange> {
        self.searches.clear();
        self.restored.clock_stepped(by, now);
        let mut rows = Vec::new();
        // A schedule with a put in progress is not listed here, and is adjusted when the put
        // completes.
        for (_, queue) in std::mem::take(&mut self.looks) {
            let Some(entry) = self.entries.get_mut(&queue) else {
                continue;
            };
            if let Some(first) = entry.position.dropped(&entry.timetable, now, by) {
                let first = entry.timetable.written(first);
                tracing::warn!(
                    %queue,
                    "the clock jumped far ahead. The puts scheduled since {first} are skipped. If \
                     you need a skipped run, put a message manually"
                );
            }
            let position = entry.position.resumed(&entry.timetable, now, by);
            if std::mem::replace(&mut entry.position, position) != position {
                rows.push(row(RecordKind::Host, &row_name(&queue), &position));
            }
            self.look_at(&queue, Some(now));
        }
        rows
    }

    fn forget(&mut self, queue: &QueueName) {
        self.look_at(queue, None);
        self.entries.remove(queue);
        self.searches.remove(queue);
        self.under_way.retain(|(name, _, _)| name != queue);
    }

    fn look_at(&mut self, queue: &QueueName, look: Option<Timestamp>) {
        let Some(entry) = self.entries.get_mut(queue) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut entry.look, look) {
            self.looks.remove(&(before, queue.clone()));
        }
        if let Some(look) = look {
            self.looks.insert((look, queue.clone()));
        }
    }

    /// Raises or clears the alarms for schedules that have stopped running (`schedule-stopped`), or
    /// whose messages nothing handles (`schedule-unserved`).
    pub(super) fn check_alarms(&mut self, cx: &mut Context, now: Timestamp) {
        // The scheduler's periodic sweep cannot do this, because it skips empty queues.
        self.stopped.check(cx, &self.entries, &self.last_runs, now);
        let judged: Vec<_> = self
            .entries
            .keys()
            .filter_map(|queue| cx.catalog.queues.get(queue))
            .filter(|entry| match cx.catalog.unserved(entry) {
                Some(reason) => !may_pass(&cx.catalog, &reason),
                None => {
                    entry.watch.is_raised()
                        || untriggered_warning(&cx.catalog, self, entry).is_some()
                }
            })
            .map(|entry| {
                (
                    entry.name.clone(),
                    unserved_warning(&cx.catalog, self, entry),
                )
            })
            .collect();
        for (queue, warning) in judged {
            cx.set_queue_alarm(&queue, Alarm::ScheduleUnserved, warning, now);
        }
    }

    /// Returns when the queue's schedule will next put a message. Returns `None` if no put is
    /// scheduled, or if another queue manager stores the queue.
    pub(super) fn next_here(
        &self,
        shared: &ManagerState,
        entry: &QueueEntry,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let next = self.next(&entry.name, shared.to_wall(now));
        next.filter(|_| entry.attributes.home_elsewhere(&shared.name).is_none())
    }

    /// Returns the time of the queue's next scheduled put, formatted in the schedule's time zone.
    pub(super) fn next_local(
        &self,
        shared: &ManagerState,
        entry: &QueueEntry,
        now: Timestamp,
    ) -> Option<String> {
        let zone = entry.attributes.schedule.as_ref()?.zone;
        let next = self.next_here(shared, entry, now)?;
        oncue_core::schedule::on_clocks_of(zone, next)
    }

    /// Resumes a queue's schedule after the last run recorded in `last`. If no run is recorded, the
    /// schedule starts at the current time.
    pub(super) fn recover(&mut self, catalog: &Catalog, queue: &QueueName, last: Option<Position>) {
        let entry = catalog.queues.get(queue);
        if let Some(schedule) = entry.and_then(|entry| entry.attributes.schedule.as_deref()) {
            let wall = catalog.shared.wall();
            let last = last.unwrap_or(Position::at(wall));
            self.restore(queue, schedule, last, wall);
            self.restored.loaded = wall;
        }
    }

    /// Puts every schedule's progress in doubt, because the store has gone back in time. Returns
    /// the store changes that save this.
    pub(super) fn distrust_all(&mut self) -> Vec<RecordChange> {
        let queues = self.entries.keys();
        queues.map(|queue| self.restored.distrust(queue)).collect()
    }

    pub(super) fn recover_last_runs(&mut self, recovered: &Recovered) {
        self.last_runs = read_rows(recovered, RUN_ROW_PREFIX);
        self.restored.recover(recovered, &self.last_runs);
    }
}

impl ScheduleEntry {
    /// Returns whether `schedule` has the same cron expression and time zone as this entry.
    fn is_of(&self, schedule: &Schedule) -> bool {
        self.cron == format!("{} {}", schedule.cron, schedule.zone)
    }

    /// Returns the position for a schedule with other times that replaces this one at `now`.
    fn replaced(&self, now: Timestamp) -> Position {
        match self.look {
            Some(_) => self.position.replaced(&self.timetable, now),
            // Without a next check, the due run is already being committed.
            None => Position::at(now),
        }
    }

    /// Logs a warning if the `new` times have a run since this schedule's last one, because that
    /// run is never put.
    fn warn_of_passed_time(&self, queue: &QueueName, new: &Timetable, now: Timestamp) {
        if let Some(due) = new.due(self.position.last, now) {
            let time = new.written(due.at);
            tracing::warn!(%queue,
                "the schedule's new times apply from now on, so no message is put for {time}. If \
                 you need that run, use \"oncue schedule run {queue}\"");
        }
    }

    /// Logs that this schedule is being removed, and names any overdue run.
    fn warn_of_removal(&self, queue: &QueueName, now: Timestamp) {
        // This raises no alarm. A removal may be unintended, for example if a plugin's manifest has
        // gone missing.
        tracing::warn!(%queue, schedule = %self.cron,
            "the queue's schedule was removed; if that was not intended, set it again or restore \
             the plugin's manifest");
        let first = self.look.and(self.position.first_run(&self.timetable));
        if let Some(first) = first.filter(|first| *first <= now) {
            let first = self.timetable.written(first);
            tracing::warn!(%queue,
                "the schedule was removed. The puts scheduled since {first} are skipped. If you \
                 need a skipped run, put a message manually");
        }
    }
}
