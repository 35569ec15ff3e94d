//! The alarm `schedule-stopped`. A stopped schedule leaves no waiting message, so no other alarm
//! would report it.

use std::collections::BTreeMap;

use oncue_core::alarm::{Alarm, Change};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

use super::{ScheduleEntry, Schedules};
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;

impl Schedules {
    /// Raises or clears `schedule-stopped` for every queue.
    pub(super) fn check_stopped(&mut self, cx: &mut Context, now: Timestamp) {
        let wall = cx.shared.to_wall(now);
        let mut stopped = deleted(&cx.catalog);
        for (queue, schedule) in &self.entries {
            if let Some(detail) = paused(&cx.catalog, queue, schedule, wall) {
                stopped.insert(queue.clone(), detail);
            }
        }
        let mut before = std::mem::take(&mut self.stopped);
        for (queue, detail) in stopped {
            let was = before.remove(&queue);
            let change = Change::between(Alarm::ScheduleStopped, was, Some(detail));
            cx.report_alarms(&queue, change, now);
            self.stopped.insert(queue);
        }
        for queue in before {
            let change = Change::between(Alarm::ScheduleStopped, true, None);
            cx.report_alarms(&queue, change, now);
        }
    }
}

/// Returns the alarm's description if a pause has delayed a run for longer than `alarm-oldest`.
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
    let first = schedule.timetable.next(schedule.position.last)?;
    (first < wall && wall.since(first) > limit).then(|| {
        format!(
            "queue \"{queue}\": every scheduled run since {time} was missed, and the {what} is \
             paused",
            time = schedule.timetable.written(first),
            what = if entry.paused { "queue" } else { "host" }
        )
    })
}

/// Returns the alarm's description for each deleted queue that a manifest gives a schedule.
fn deleted(catalog: &Catalog) -> BTreeMap<QueueName, String> {
    let manifests = catalog.plugins.values();
    let manifests = manifests.filter_map(|plugin| plugin.definitions.as_ref());
    let mut found = BTreeMap::new();
    for (queue, patch) in manifests.flat_map(|manifest| &manifest.queues) {
        if patch.schedule.is_some()
            && catalog.queues.get(queue).is_none()
            && catalog
                .queue_of_manifest(queue)
                .resolve()
                .schedule
                .is_some()
        {
            let detail = format!(
                "queue \"{queue}\" was deleted, so the schedule in its plugin's manifest does not \
                 run"
            );
            found.insert(queue.clone(), detail);
        }
    }
    found
}
