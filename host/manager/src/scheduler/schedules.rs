//! Puts a message on a queue at each time of the queue's schedule. [`oncue_core::schedule`]
//! computes the times.
//!
//! The put and the schedule's position (the last completed time) are committed together, so a crash
//! can neither duplicate nor lose a put. After a restart, the position shows which times were
//! missed. A rejected put is retried until the next scheduled time replaces it.
//!
//! Unlike the rest of the scheduler, all timestamps in [`Schedules`] are wall-clock times.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use bytes::Bytes;
use oncue_core::alarm::Alarm;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::{DueTime, IN_TIME, Missed, Overlap, Position, Schedule, Timetable};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{IdempotencyKey, Put, RecordChange, RecordKind, Unit};
use oncue_store::{Commit, Recovered};
use serde::de::DeserializeOwned;

use self::restored::{RestoredSchedules, delete_origin_row};
use super::catalog::Catalog;
use super::context::Context;
use super::rows::{delete_row, host_rows, row};
use super::unserved::{may_pass, unserved_warning};
use crate::contract::error::ApiError;
use crate::contract::port::{PutOptions, PutRequest};
use crate::contract::put::SCHEDULE_KEY_PREFIX;
use crate::queues::ManagerState;

mod restored;
pub(super) mod runs;
mod stopped;

const RUN_ROW_PREFIX: &str = "schedule-run/";

/// The producer name in the `put-by` header of messages that a schedule puts.
pub const PUT_BY: &str = "oncue.schedule";

/// The message property that holds the scheduled time, in the schedule's time zone.
pub const TIME_PROPERTY: &str = "oncue-schedule-time";

/// The message property that holds the number of missed runs before this run. It is absent if no
/// run was missed.
pub const MISSED_PROPERTY: &str = "oncue-schedule-missed";

/// The prefix of the store rows that hold each schedule's last completed time.
const ROW_PREFIX: &str = "schedule/";

/// The delay before a rejected or blocked scheduled put is retried, in milliseconds.
const AGAIN: Millis = 1_000;

/// The maximum number of scheduled puts per scheduler iteration. The rest wait for the next
/// iteration.
const MAX_PUTS: usize = 100;

/// The minimum lifetime of a scheduled put's idempotency key, in milliseconds.
const KEY_WINDOW: Millis = 86_400_000;

/// One queue's schedule.
#[derive(Debug)]
struct ScheduleEntry {
    cron: String,
    timetable: Timetable,
    position: Position,
    /// The time of the next check, or `None` while a put is being committed.
    look: Option<Timestamp>,
}

/// Every schedule, ordered by when it must be checked next.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    entries: BTreeMap<QueueName, ScheduleEntry>,
    looks: BTreeSet<(Timestamp, QueueName)>,
    under_way: Vec<(QueueName, Timestamp, Commit)>,
    /// The message of each schedule's latest run.
    last_runs: BTreeMap<QueueName, MessageId>,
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

    /// Returns the changes to a schedule's rows that must be committed with the queue's new
    /// definition.
    pub(crate) fn change(
        &self,
        queue: &QueueName,
        schedule: Option<&Schedule>,
        now: Timestamp,
    ) -> Vec<RecordChange> {
        match (schedule, self.entries.get(queue)) {
            (Some(schedule), known) if known.is_none_or(|known| !known.is_of(schedule)) => {
                let position = row(RecordKind::Host, &row_name(queue), &Position::at(now));
                vec![position, self.restored.origin_row(queue)]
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

    /// Updates a queue's schedule after the queue was defined or deleted. Returns true if the cron
    /// expression and time zone are unchanged. The schedule then continues from its last run
    /// instead of starting afresh.
    pub(crate) fn define(
        &mut self,
        queue: &QueueName,
        schedule: Option<&Schedule>,
        now: Timestamp,
    ) -> bool {
        if let Some(known) = self.entries.get(queue) {
            known.warn_if_ended(queue, schedule, now);
        }
        let Some(schedule) = schedule else {
            self.forget(queue);
            self.last_runs.remove(queue);
            return false;
        };
        let known = self.entries.get(queue);
        let goes_on = known.is_some_and(|known| known.is_of(schedule));
        if !goes_on {
            self.restore(queue, schedule, Position::at(now), now);
        }
        goes_on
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
        let first = timetable.next(position.last);
        let entry = ScheduleEntry {
            cron: format!("{} {}", schedule.cron, schedule.zone),
            timetable,
            position,
            look: None,
        };
        self.entries.insert(queue.clone(), entry);
        self.look_at(queue, first);
    }

    /// Adjusts the schedules after the wall clock jumped by `by` milliseconds to `now`. Returns the
    /// rows that changed.
    pub(crate) fn clock_stepped(&mut self, by: i64, now: Timestamp) -> Vec<RecordChange> {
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
                    "the clock jumped so far ahead that the puts scheduled since {first} are \
                     skipped; put a message manually if one is needed"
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

    /// Marks the scheduled time `at` as completed and waits for the next time.
    fn done(&mut self, queue: &QueueName, at: Timestamp, now: Timestamp) {
        let Some(entry) = self.entries.get_mut(queue) else {
            return;
        };
        entry.position = entry.position.done(at).resumed(&entry.timetable, now, 0);
        let next = entry.timetable.next(entry.position.last);
        self.look_at(queue, next);
    }

    /// Schedules a retry after a scheduled put was rejected.
    fn refused(&mut self, queue: &QueueName, now: Timestamp) {
        if let Some(entry) = self.entries.get_mut(queue) {
            entry.position = entry.position.resumed(&entry.timetable, now, 0);
        }
        self.look_at(queue, Some(now.after(AGAIN)));
    }

    /// Submits the scheduled puts that are due.
    pub(super) fn put_due(&mut self, cx: &mut Context, now: Timestamp) {
        self.poll(cx, now);
        self.submit(cx, now);
        // Poll again to register the waker, so that completions wake the scheduler.
        self.poll(cx, now);
    }

    fn submit(&mut self, cx: &mut Context, now: Timestamp) {
        let wall = cx.shared.to_wall(now);
        for _ in 0..MAX_PUTS {
            let due = self.looks.first().filter(|(look, _)| *look <= wall);
            let Some((_, queue)) = due.cloned() else {
                return;
            };
            match self.next_action(&cx.catalog, &queue, wall) {
                ScheduleAction::Wait(look) => self.look_at(&queue, look),
                ScheduleAction::Skip(at) => {
                    tracing::info!(%queue, missed = at.0,
                        "skipped a scheduled put, because its scheduled time was missed and the \
                         schedule is set to skip missed puts");
                    self.done(&queue, at, wall);
                    if could_put(&cx.shared, &queue) {
                        // Otherwise the alarm would stay active until the next run, although the
                        // cause is gone.
                        cx.set_queue_alarm(&queue, Alarm::ScheduleRefused, None, now);
                    }
                }
                ScheduleAction::Refused(why) => {
                    self.refused(&queue, wall);
                    cx.set_queue_alarm(&queue, Alarm::ScheduleRefused, Some(why), now);
                }
                ScheduleAction::Put(put, position) => {
                    let mut records = vec![row(RecordKind::Host, &row_name(&queue), &position)];
                    if let Some(id) = put.as_ref().map(|put| put.header.id) {
                        records.push(last_run_row(&queue, Some(id)));
                        self.last_runs.insert(queue.clone(), id);
                    }
                    let commit = cx.shared.store.commit(Unit {
                        puts: Vec::from_iter(put.map(|put| *put)),
                        records,
                        ..Unit::default()
                    });
                    self.look_at(&queue, None);
                    self.under_way.push((queue, position.last, commit));
                }
            }
        }
    }

    fn next_action(&self, catalog: &Catalog, queue: &QueueName, now: Timestamp) -> ScheduleAction {
        let known = catalog.queues.get(queue).zip(self.entries.get(queue));
        let Some((entry, known)) = known else {
            return ScheduleAction::Wait(None);
        };
        let Some(schedule) = entry.attributes.schedule.as_deref() else {
            return ScheduleAction::Wait(None);
        };
        let host = &catalog.host;
        let is_frozen = catalog.frozen.contains(queue) || catalog.shared.homes.holds_puts(queue);
        if is_frozen || host.paused || entry.paused || host.draining || host.store_stopped {
            return ScheduleAction::Wait(Some(now.after(AGAIN)));
        }
        let Some(due) = known.timetable.due(known.position.last, now) else {
            return ScheduleAction::Wait(known.timetable.next(known.position.last.max(now)));
        };
        if entry.attributes.home_elsewhere(&host.manager).is_some() {
            return ScheduleAction::Put(None, known.position.done(due.at));
        }
        if catalog.shared.check_confirmed(queue).is_err() {
            // The queue may have moved after the backup, and its new home would make this run too.
            return ScheduleAction::Wait(Some(now.after(AGAIN)));
        }
        if schedule.missed == Missed::Skip && now.since(due.at) > IN_TIME {
            return ScheduleAction::Skip(due.at);
        }
        if schedule.overlap == Overlap::Skip && self.is_last_run_unfinished(&catalog.shared, queue)
        {
            tracing::info!(%queue,
                "a scheduled put was skipped, because the previous run has not finished");
            return ScheduleAction::Put(None, known.position.done(due.at));
        }
        if !entry.attributes.put {
            return ScheduleAction::Refused(format!(
                "queue \"{queue}\": put is disabled, so the put scheduled for {time} cannot be \
                 made",
                time = known.timetable.written(due.at)
            ));
        }
        match scheduled_put(&catalog.shared, entry, schedule, &known.timetable, due) {
            Ok(put) => {
                let put = self.restored.divert(catalog, due.at, put);
                ScheduleAction::Put(Some(Box::new(put)), known.position.done(due.at))
            }
            Err(error) => ScheduleAction::Refused(format!(
                "queue \"{queue}\": the scheduled put is not valid: {error}",
                error = error.message
            )),
        }
    }

    /// Handles the scheduled puts that have completed.
    fn poll(&mut self, cx: &mut Context, now: Timestamp) {
        if self.under_way.is_empty() {
            return;
        }
        let mut answered = Vec::new();
        self.under_way
            .retain_mut(|(queue, at, commit)| match cx.shared.inbox.poll(commit) {
                Poll::Pending => true,
                Poll::Ready(answer) => {
                    answered.push((queue.clone(), *at, answer));
                    false
                }
            });
        let wall = cx.shared.to_wall(now);
        for (queue, at, answer) in answered {
            match answer {
                Ok(_) => {
                    self.done(&queue, at, wall);
                    cx.set_queue_alarm(&queue, Alarm::ScheduleRefused, None, now);
                }
                Err(error) => {
                    self.refused(&queue, wall);
                    cx.shared.note_refusal(&error);
                    let why = format!("queue \"{queue}\": the scheduled put was refused: {error}");
                    cx.set_queue_alarm(&queue, Alarm::ScheduleRefused, Some(why), now);
                }
            }
        }
    }

    /// Raises or clears `schedule-stopped` and `schedule-unserved`. This is a separate check
    /// because the scheduler's periodic check skips empty queues.
    pub(super) fn check_alarms(&mut self, cx: &mut Context, now: Timestamp) {
        self.stopped.check(cx, &self.entries, now);
        let judged: Vec<_> = self
            .entries
            .keys()
            .filter_map(|queue| cx.catalog.queues.get(queue))
            .filter(|entry| match cx.catalog.unserved(entry) {
                Some(reason) => !may_pass(&cx.catalog, &reason),
                None => entry.watch.is_raised(),
            })
            .map(|entry| (entry.name.clone(), unserved_warning(&cx.catalog, entry)))
            .collect();
        for (queue, warning) in judged {
            cx.set_queue_alarm(&queue, Alarm::ScheduleUnserved, warning, now);
        }
    }

    /// Returns the time of the queue's next put in its schedule's zone.
    pub(super) fn next_local(
        &self,
        shared: &ManagerState,
        entry: &QueueEntry,
        now: Timestamp,
    ) -> Option<String> {
        let zone = entry.attributes.schedule.as_ref()?.zone;
        let next = self.next(&entry.name, shared.to_wall(now))?;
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

    pub(super) fn recover_last_runs(&mut self, recovered: &Recovered) {
        self.last_runs = read_rows(recovered, RUN_ROW_PREFIX);
        self.restored.recover(recovered, &self.last_runs);
    }

    /// Returns whether the message from the schedule's latest run is still on the queue, in any
    /// state.
    fn is_last_run_unfinished(&self, shared: &ManagerState, queue: &QueueName) -> bool {
        let last = self.last_runs.get(queue);
        last.is_some_and(|id| matches!(shared.store.find(queue, *id), Ok(Some(_))))
    }
}

impl ScheduleEntry {
    /// Returns whether `schedule` has the same cron expression and time zone as this entry.
    fn is_of(&self, schedule: &Schedule) -> bool {
        self.cron == format!("{} {}", schedule.cron, schedule.zone)
    }

    /// Logs a warning if changing to `new` removes this schedule or drops an overdue run. Neither
    /// raises an alarm, and a lost manifest removes a schedule without an operator's command.
    fn warn_if_ended(&self, queue: &QueueName, new: Option<&Schedule>, now: Timestamp) {
        if new.is_some_and(|new| self.is_of(new)) {
            return;
        }
        if new.is_none() {
            tracing::warn!(%queue, schedule = %self.cron,
                "the queue's schedule was removed; if that was not intended, set it again or \
                 restore the plugin's manifest");
        }
        // Without a next check, the due run is already being committed.
        let first = self.look.and(self.timetable.next(self.position.last));
        if let Some(first) = first.filter(|first| *first <= now) {
            let first = self.timetable.written(first);
            tracing::warn!(%queue,
                "the schedule was changed or removed, so the puts scheduled since {first} are \
                 skipped; put a message manually if one is needed");
        }
    }
}

fn row_name(queue: &QueueName) -> String {
    format!("{ROW_PREFIX}{queue}")
}

/// The action to take after checking a schedule.
enum ScheduleAction {
    /// Nothing is due. Check again at the given time, if any.
    Wait(Option<Timestamp>),
    /// Marks the scheduled time as completed without putting a message.
    Skip(Timestamp),
    /// The put is not possible now, for the given reason.
    Refused(String),
    /// Commits the scheduled put and records the run as done. There is no put if another manager
    /// stores the queue, or if the previous run's message is still unprocessed.
    Put(Option<Box<Put>>, Position),
}

fn could_put(shared: &ManagerState, queue: &QueueName) -> bool {
    let queue_state = shared.queue_state(queue);
    queue_state.is_some_and(|queue_state| {
        let attributes = queue_state.attributes.load();
        attributes.put && queue_state.depth() < attributes.max_depth
    })
}

fn scheduled_put(
    shared: &ManagerState,
    entry: &QueueEntry,
    schedule: &Schedule,
    timetable: &Timetable,
    due: DueTime,
) -> Result<Put, ApiError> {
    let (queue, attributes, now) = (&entry.name, &entry.attributes, shared.now());
    let own = schedule.properties.iter();
    let mut properties: Vec<_> = own.map(|(n, v)| (n.clone(), v.clone())).collect();
    properties.push((TIME_PROPERTY.to_owned(), timetable.written(due.at)));
    if due.missed > 0 {
        properties.push((MISSED_PROPERTY.to_owned(), due.missed.to_string()));
    }
    let request = PutRequest {
        queue: queue.clone(),
        body: Bytes::from(schedule.body.clone()),
        options: PutOptions {
            content_type: schedule.content_type.clone(),
            properties,
            ..PutOptions::default()
        },
    };
    let id = shared.store.next_id();
    let mut put =
        crate::contract::put::build(request, attributes, now, id, Some(PUT_BY.to_owned()))?;
    put.max_depth = Some(attributes.max_depth);
    // The key prevents a duplicate if the commit's result is lost. It includes the skew, because a
    // time that repeats after a clock change is a new run.
    let key = match shared.time.skew().0 {
        0 => format!("{SCHEDULE_KEY_PREFIX}{}", due.at.0),
        skew => format!("{SCHEDULE_KEY_PREFIX}{}{skew:+}", due.at.0),
    };
    put.key = Some(IdempotencyKey {
        key,
        body_digest: None,
        until: now.after(KEY_WINDOW.max(attributes.idempotency_window)),
    });
    Ok(put)
}

/// Returns the store row that holds the message id of a schedule's latest run. If `message` is
/// `None`, the row is deleted.
pub(super) fn last_run_row(queue: &QueueName, message: Option<MessageId>) -> RecordChange {
    RecordChange {
        kind: RecordKind::Host,
        name: format!("{RUN_ROW_PREFIX}{queue}"),
        value: message.map(|id| format!("\"{id}\"").into()),
    }
}

/// Returns the stored progress of each queue's schedule, which includes the time of its last run.
pub(crate) fn positions(recovered: &Recovered) -> BTreeMap<QueueName, Position> {
    read_rows(recovered, ROW_PREFIX)
}

/// Returns the values of the rows with this prefix by queue, skipping those that cannot be read.
fn read_rows<T: DeserializeOwned>(recovered: &Recovered, prefix: &str) -> BTreeMap<QueueName, T> {
    host_rows(recovered, prefix)
        .filter_map(|(queue, _, bytes)| Some((queue, serde_json::from_slice(bytes).ok()?)))
        .collect()
}
