//! The alarm `schedule-stopped`. A stopped schedule leaves no overdue message, so no other alarm
//! would report it.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::alarm::{Alarm, Change};
use oncue_core::definition::TriggerType;
use oncue_core::message::MessageId;
use oncue_core::names::{PluginName, QueueName};
use oncue_core::schedule::Overlap;
use oncue_core::time::Timestamp;
use oncue_store::MessageState;

use super::ScheduleEntry;
use crate::contract::plugin::PluginDefinitions;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;

/// The state of the alarm `schedule-stopped`.
#[derive(Debug, Default)]
pub(crate) struct StoppedSchedules {
    /// The queues whose `schedule-stopped` alarm is raised, which may include deleted queues.
    raised: BTreeSet<QueueName>,
    /// An index of the schedules defined in plugin manifests, as `(plugin, queue)`. It saves the
    /// alarm check from reading every manifest.
    in_manifests: BTreeSet<(PluginName, QueueName)>,
}

impl StoppedSchedules {
    /// Records which queues have a schedule in the plugin's manifest, so that the
    /// `schedule-stopped` alarm can cover them. `new` is `None` if the plugin has no manifest.
    pub(crate) fn set_manifest(&mut self, plugin: &PluginName, new: Option<&PluginDefinitions>) {
        self.in_manifests.retain(|(owner, _)| owner != plugin);
        for (queue, patch) in new.into_iter().flat_map(|manifest| &manifest.queues) {
            if patch.schedule.is_some() {
                self.in_manifests.insert((plugin.clone(), queue.clone()));
            }
        }
    }

    /// Raises or clears `schedule-stopped` for every queue.
    pub(super) fn check(
        &mut self,
        cx: &mut Context,
        schedules: &BTreeMap<QueueName, ScheduleEntry>,
        last_runs: &BTreeMap<QueueName, MessageId>,
        now: Timestamp,
    ) {
        let wall = cx.shared.to_wall(now);
        let mut stopped = BTreeMap::new();
        for (_, queue) in &self.in_manifests {
            if let Some(detail) = deleted(&cx.catalog, queue) {
                stopped.insert(queue.clone(), detail);
            }
        }
        for (queue, schedule) in schedules {
            let detail = paused(&cx.catalog, queue, schedule, wall)
                .or_else(|| below_trigger_depth(&cx.catalog, queue, schedule, wall))
                .or_else(|| stuck_run(&cx.catalog, queue, schedule, last_runs, wall));
            if let Some(detail) = detail {
                stopped.insert(queue.clone(), detail);
            }
        }
        let mut before = std::mem::take(&mut self.raised);
        for (queue, detail) in stopped {
            let was = before.remove(&queue);
            let change = Change::between(Alarm::ScheduleStopped, was, Some(detail));
            cx.report_alarms(&queue, change, now);
            self.raised.insert(queue);
        }
        for queue in before {
            let change = Change::between(Alarm::ScheduleStopped, true, None);
            cx.report_alarms(&queue, change, now);
        }
    }
}

/// Returns the text of the `schedule-stopped` alarm if pausing the queue or the host has delayed a
/// scheduled run for too long. The limit is the queue's `alarm-oldest` attribute.
fn paused(
    catalog: &Catalog,
    queue: &QueueName,
    schedule: &ScheduleEntry,
    wall: Timestamp,
) -> Option<String> {
    let entry = catalog.queues.get(queue)?;
    let home = entry.attributes.home_elsewhere(&catalog.shared.name);
    if !(entry.paused || catalog.host.paused) || home.is_some() {
        return None;
    }
    let limit = entry.attributes.alarm_oldest?;
    let first = schedule.position.first_run(&schedule.timetable)?;
    (first < wall && wall.since(first) > limit).then(|| {
        format!(
            "queue \"{queue}\": every scheduled run since {time} was missed, and the {what} is \
             paused; resume the {what} so that scheduled messages are handled",
            time = schedule.timetable.written(first),
            what = if entry.paused { "queue" } else { "host" }
        )
    })
}

/// Returns the text of the `schedule-stopped` alarm if a plugin's manifest sets a schedule for the
/// queue, but the queue has been deleted.
fn deleted(catalog: &Catalog, queue: &QueueName) -> Option<String> {
    if catalog.queues.get(queue).is_some() {
        return None;
    }
    catalog.queue_of_manifest(queue).resolve().schedule?;
    Some(format!(
        "queue \"{queue}\" was deleted, so the schedule in its plugin's manifest does not run"
    ))
}

/// Returns an alarm text if a queue's schedule and handler have been waiting for each other for too
/// long.
///
/// The handler waits for the queue to reach `trigger-depth` messages, while the schedule waits for
/// its previous message to be handled. The queue's `alarm-oldest` attribute sets the time limit.
fn below_trigger_depth(
    catalog: &Catalog,
    queue: &QueueName,
    schedule: &ScheduleEntry,
    wall: Timestamp,
) -> Option<String> {
    let since = schedule.skipped_since?;
    let entry = catalog.queues.get(queue)?;
    let attributes = &entry.attributes;
    let is_stuck = attributes.schedule.as_ref()?.overlap == Overlap::Skip
        && attributes.trigger == TriggerType::Depth
        && attributes.trigger_max_wait.is_none()
        && entry.gate.running() == 0
        && (1..attributes.trigger_depth).contains(&entry.counted());
    (is_stuck && wall.since(since) > attributes.alarm_oldest?).then(|| {
        format!(
            "queue \"{queue}\": scheduled runs are skipped. The previous run's message is not \
             handled until the queue reaches its trigger-depth of {depth} messages. Set the \
             queue's trigger-max-wait attribute, or set schedule.overlap=allow to let runs \
             accumulate",
            depth = attributes.trigger_depth
        )
    })
}

/// Returns the text of the `schedule-stopped` alarm if an unprocessed scheduled message has blocked
/// the schedule's later runs for too long. The limit is the queue's `alarm-oldest` attribute.
fn stuck_run(
    catalog: &Catalog,
    queue: &QueueName,
    schedule: &ScheduleEntry,
    last_runs: &BTreeMap<QueueName, MessageId>,
    wall: Timestamp,
) -> Option<String> {
    let entry = catalog.queues.get(queue).filter(|it| !it.is_idle())?;
    let limit = entry.attributes.alarm_oldest?;
    if entry.attributes.schedule.as_ref()?.overlap != Overlap::Skip
        || entry.watch.has(Alarm::ScheduleUnserved)
    {
        return None;
    }
    let id = schedule.skipped_for.or(last_runs.get(queue).copied())?;
    let run = catalog.shared.store.find(queue, id).ok()??;
    // A restart forgets the skipped runs, but the schedule's position still shows them.
    let put = catalog.shared.to_wall(run.message.header.put_time);
    let next = schedule.timetable.next(put);
    let is_latest = last_runs.get(queue) == Some(&id);
    let first = next.filter(|it| is_latest && *it <= schedule.position.last);
    let since = first.into_iter().chain(schedule.skipped_since).min()?;
    // Skipping is meant for a handler that takes long, and the task's deadline limits that time.
    let is_running = run.state == MessageState::InUnit
        && entry.gate.running() > 0
        && run.message.attempts.backout_count == 0;
    (!is_running && wall.since(since) > limit).then(|| {
        format!(
            "queue \"{queue}\": every scheduled run since {time} was skipped, because message {id} \
             of an earlier run is still on the queue",
            time = schedule.timetable.written(since)
        )
    })
}
