//! Decides what to do at a scheduled time, submits the put and handles its result.

use std::task::Poll;

use oncue_core::alarm::Alarm;
use oncue_core::definition::{Change, Origin};
use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::{DueTime, IN_TIME, Missed, Overlap, Position, Schedule};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Put, RecordKind, Unit};
use oncue_store::Browse;

use super::message::{PUT_BY, scheduled_put};
use super::stored::{last_run_row, row_name};
use super::{ScheduleEntry, Schedules};
use crate::contract::plugin::PluginState;
use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;
use crate::scheduler::rows::row;

/// The delay before retrying when a schedule could not put its message, in milliseconds.
const AGAIN: Millis = 1_000;

/// How often a due run checks whether its plugin's manifest has been read, in milliseconds.
const MANIFEST_POLL: Millis = 100;

/// How long a due run waits for that manifest, in milliseconds. A plugin's file may never be
/// completed, and a schedule that puts nothing would raise no alarm.
const MANIFEST_TIMEOUT: Millis = 300_000;

/// The maximum number of scheduled puts per scheduler iteration. The rest wait for the next
/// iteration.
const MAX_PUTS: usize = 100;

/// The number of messages to read per page when scanning a queue for earlier scheduled messages.
const SEARCH_PAGE: usize = 16;

/// The maximum number of pages to read per scheduler iteration when checking whether an earlier
/// scheduled message is still on a queue. The limit is needed because reading blocks the
/// scheduler's thread.
const SEARCH_PAGES: usize = 16;

/// The timeout for scanning a queue for earlier scheduled messages, in milliseconds. The scan
/// prevents overlapping runs.
///
/// On timeout the next message is put anyway, because the scan of a growing queue might never
/// finish.
const SEARCH_TIMEOUT: Millis = 30_000;

/// The state of a scan that checks whether a queue still holds a message from its cron schedule. If
/// so, the next run is skipped, so that runs do not overlap.
#[derive(Debug)]
pub(super) struct Search {
    began: Timestamp,
    /// The cursor for the next page of the queue's messages, or `None` if the scan has not started
    /// or has finished.
    cursor: Option<String>,
}

/// The action to take after checking a schedule.
enum ScheduleAction {
    /// Nothing is due. Check again at the given time, if any.
    Wait(Option<Timestamp>),
    /// A run is due, but the manifest that may have changed the schedule has not been read yet.
    AwaitManifest,
    /// The queue is still being scanned for earlier scheduled messages, to avoid overlapping runs.
    /// The scan continues in the next scheduler iteration.
    Search(Search),
    /// Marks the scheduled time as completed without putting a message, and advances the schedule
    /// to the given `Position`.
    Skip(Timestamp, Position),
    /// The scheduled message cannot be put now, for the given reason.
    Refused(String),
    /// Puts the scheduled message and advances the schedule to the given `Position`.
    ///
    /// If another queue manager stores the queue, that manager puts the message. The message is
    /// then `None`, and the schedule only advances.
    Put(Option<Box<Put>>, Position),
    /// Skips this run, because a previous run's message is still unprocessed. The values are that
    /// message's id and the schedule's new progress.
    Overlap(MessageId, Position),
}

impl Schedules {
    /// Raises the `schedule-refused` alarms that were active before the host restarted. Call this
    /// before the first put, so that a successful put clears its alarm.
    pub(crate) fn resume_alarms(&self, cx: &mut Context) {
        // A refused run that was then skipped is not retried, so no refusal would raise the alarm.
        let now = cx.shared.now();
        for queue in Vec::from_iter(cx.alarms.previous_queues(Alarm::ScheduleRefused)) {
            if self.entries.contains_key(&queue) {
                let why = format!(
                    "queue \"{queue}\": a scheduled put was refused before the host restarted, \
                     and no later run is known to have succeeded"
                );
                cx.set_queue_alarm(&queue, Alarm::ScheduleRefused, Some(why), now);
            }
        }
    }

    /// Submits the scheduled puts that are due.
    pub(in crate::scheduler) fn put_due(&mut self, cx: &mut Context, now: Timestamp) {
        self.poll(cx, now);
        self.submit(cx, now);
        // Poll again to register the waker, so that completions wake the scheduler.
        self.poll(cx, now);
    }

    /// Calls [`Self::define`] after a queue's new definition has been committed.
    ///
    /// A put that was in progress when that commit began may have been refused since. Its run is
    /// then overdue, but the committed position lacks it, so this stores the position again.
    pub(in crate::scheduler) fn redefine(
        &mut self,
        cx: &mut Context,
        queue: &QueueName,
        schedule: Option<&Schedule>,
        now: Timestamp,
    ) -> bool {
        self.poll(cx, now);
        let goes_on = self.define(queue, schedule, cx.shared.to_wall(now));
        if let Some(entry) = self.entries.get(queue)
            && entry.look.is_some()
            && entry.position.carried().is_some()
        {
            drop(cx.shared.store.commit(Unit {
                records: vec![row(RecordKind::Host, &row_name(queue), &entry.position)],
                ..Unit::default()
            }));
        }
        goes_on
    }

    fn submit(&mut self, cx: &mut Context, now: Timestamp) {
        let wall = cx.shared.to_wall(now);
        for _ in 0..MAX_PUTS {
            let due = self.looks.first().filter(|(look, _)| *look <= wall);
            let Some((_, queue)) = due.cloned() else {
                return;
            };
            let search = self.searches.remove(&queue).unwrap_or(Search {
                began: wall,
                cursor: None,
            });
            match self.next_action(&cx.catalog, &queue, search, wall) {
                ScheduleAction::Search(search) => {
                    self.look_at(&queue, Some(wall.after(1)));
                    self.searches.insert(queue, search);
                }
                ScheduleAction::Wait(look) => self.look_at(&queue, look),
                ScheduleAction::AwaitManifest => {
                    if let Some(entry) = self.entries.get_mut(&queue) {
                        entry.manifest_wait += MANIFEST_POLL;
                    }
                    self.look_at(&queue, Some(wall.after(MANIFEST_POLL)));
                }
                ScheduleAction::Skip(at, position) => {
                    tracing::info!(%queue, missed = at.0,
                        "skipped a scheduled put whose time was missed, as the schedule is \
                         configured to do (the field \"missed\" is that time, in Unix \
                         milliseconds)");
                    // Otherwise a restart would make the run due again. Nothing waits for the
                    // result, and the next run stores a later position.
                    drop(cx.shared.store.commit(Unit {
                        records: vec![row(RecordKind::Host, &row_name(&queue), &position)],
                        ..Unit::default()
                    }));
                    self.done(&queue, at, wall);
                }
                ScheduleAction::Refused(why) => {
                    self.refused(&queue, wall);
                    cx.set_queue_alarm(&queue, Alarm::ScheduleRefused, Some(why), now);
                }
                ScheduleAction::Put(put, position) => {
                    self.commit_run(cx, queue, put.map(|put| *put), None, position, wall);
                }
                ScheduleAction::Overlap(earlier, position) => {
                    self.commit_run(cx, queue, None, Some(earlier), position, wall);
                }
            }
        }
    }

    /// Commits one run of a queue's schedule. The commit writes `put`, if any, and advances the
    /// schedule to `position`.
    ///
    /// If the run was skipped to avoid an overlap, `skipped_for` is the earlier message that is
    /// still unprocessed.
    fn commit_run(
        &mut self,
        cx: &Context,
        queue: QueueName,
        put: Option<Put>,
        skipped_for: Option<MessageId>,
        position: Position,
        wall: Timestamp,
    ) {
        if let Some(entry) = self.entries.get_mut(&queue) {
            let since = entry.skipped_since.unwrap_or(wall);
            entry.skipped_since = skipped_for.map(|_| since);
            entry.skipped_for = skipped_for;
        }
        let mut records = vec![row(RecordKind::Host, &row_name(&queue), &position)];
        if let Some(id) = put.as_ref().map(|put| put.header.id) {
            records.push(last_run_row(&queue, Some(id)));
            self.last_runs.insert(queue.clone(), id);
            if self.restored.contains(&queue) {
                records.push(self.restored.origin_row(&queue));
            }
        }
        let commit = cx.shared.store.commit(Unit {
            puts: Vec::from_iter(put),
            records,
            ..Unit::default()
        });
        self.look_at(&queue, None);
        self.under_way.push((queue, position.last, commit));
    }

    fn next_action(
        &self,
        catalog: &Catalog,
        queue: &QueueName,
        mut search: Search,
        now: Timestamp,
    ) -> ScheduleAction {
        let known = catalog.queues.get(queue).zip(self.entries.get(queue));
        let Some((entry, known)) = known else {
            return ScheduleAction::Wait(None);
        };
        let Some(schedule) = entry.attributes.schedule.as_deref() else {
            return ScheduleAction::Wait(None);
        };
        let host = &catalog.host;
        let is_frozen = catalog.frozen.contains(queue) || catalog.shared.homes.holds_puts(queue);
        // Away from the home, a pause must not keep runs, because a move would then make them.
        let is_away = entry.attributes.home_elsewhere(&host.manager).is_some();
        let is_paused = !is_away && (host.paused || entry.paused);
        if is_frozen || is_paused || host.draining || host.store_stopped {
            return ScheduleAction::Wait(Some(now.after(AGAIN)));
        }
        let Some(due) = known.position.due(&known.timetable, now) else {
            return ScheduleAction::Wait(known.timetable.next(known.position.last.max(now)));
        };
        if is_away {
            return ScheduleAction::Put(None, known.position.done(due.at));
        }
        if catalog.shared.check_confirmed(queue).is_err() {
            // The queue may have moved after the backup, and its new home would make this run too.
            return ScheduleAction::Wait(Some(now.after(AGAIN)));
        }
        if is_manifest_pending(catalog, entry) && known.manifest_wait < MANIFEST_TIMEOUT {
            return ScheduleAction::AwaitManifest;
        }
        let excused = known.manifest_wait + now.since(search.began).min(SEARCH_TIMEOUT);
        let is_late = now.since(due.at) > IN_TIME + excused;
        if schedule.missed == Missed::Skip && is_late {
            return ScheduleAction::Skip(due.at, known.position.done(due.at));
        }
        if schedule.overlap == Overlap::Skip {
            let latest = self.latest_run(&catalog.shared, queue);
            if let Some(run) = latest.or_else(|| find_run(&catalog.shared, queue, &mut search)) {
                tracing::info!(%queue,
                    "a scheduled put was skipped, because the previous run has not finished");
                return ScheduleAction::Overlap(run, known.position.done(due.at));
            }
            if search.cursor.is_some() {
                if now.since(search.began) < SEARCH_TIMEOUT {
                    return ScheduleAction::Search(search);
                }
                tracing::warn!(%queue,
                    "timed out while checking whether the schedule's previous run has finished; \
                     putting the scheduled message anyway");
            }
        }
        self.put_action(catalog, entry, schedule, known, due)
    }

    /// Builds the put for the run `due`, or explains why the queue refuses it.
    fn put_action(
        &self,
        catalog: &Catalog,
        entry: &QueueEntry,
        schedule: &Schedule,
        known: &ScheduleEntry,
        due: DueTime,
    ) -> ScheduleAction {
        let queue = &entry.name;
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
                "queue \"{queue}\": the scheduled put was refused: {error}",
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

    /// Records that the run scheduled for `at` is done, and sets the timer for the next run.
    fn done(&mut self, queue: &QueueName, at: Timestamp, now: Timestamp) {
        let Some(entry) = self.entries.get_mut(queue) else {
            return;
        };
        entry.manifest_wait = 0;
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

    /// Returns the id of the queue's most recent scheduled message, if that message is still on the
    /// queue in any state, or of one that has left in an unfinished move.
    fn latest_run(&self, shared: &ManagerState, queue: &QueueName) -> Option<MessageId> {
        let last = self.last_runs.get(queue).copied();
        last.filter(|id| matches!(shared.store.find(queue, *id), Ok(Some(_))))
            .or_else(|| shared.homes.moves.read().get(queue)?.sent_run)
    }
}

/// Returns whether `message` was put by the schedule of the queue that it is on.
pub(crate) fn is_run(message: &Message) -> bool {
    // A dead letter is a run of another queue's schedule.
    message.dead_letter.is_none() && message.header.put_by.as_deref() == Some(PUT_BY)
}

/// Scans `queue` for a scheduled message, and returns its id. The scan resumes at the cursor in
/// `search`.
fn find_run(shared: &ManagerState, queue: &QueueName, search: &mut Search) -> Option<MessageId> {
    // Looking up the latest scheduled message by id would not be enough. An older one may still be
    // running or may have been redriven, and ids change when a queue moves to another manager.
    let mut browse = Browse {
        queue: queue.clone(),
        cursor: search.cursor.take(),
        max: SEARCH_PAGE,
        now: shared.now(),
        ready_only: false,
    };
    for _ in 0..SEARCH_PAGES {
        let page = shared.store.browse(&browse).ok()?;
        let mut messages = page.messages.iter().map(|it| &it.message);
        if let Some(run) = messages.find(|it| is_run(it)) {
            return Some(run.header.id);
        }
        browse.cursor = page.next;
        if browse.cursor.is_none() {
            break;
        }
    }
    search.cursor = browse.cursor;
    None
}

/// Returns whether the queue's schedule is from a manifest that the host has not read since it
/// started. The manifest may have changed or removed the schedule while the host was down.
pub(super) fn is_manifest_pending(catalog: &Catalog, entry: &QueueEntry) -> bool {
    if entry.definition.origin("schedule") != Origin::Manifest {
        return false;
    }
    let plugin = match &entry.definition.base.process {
        Some(Change::Set(Some(process))) => catalog.plugin_of(process),
        _ => None,
    };
    plugin.map_or(catalog.plugins_awaited, |it| {
        it.state == PluginState::Compiling && it.definitions.is_none()
    })
}
