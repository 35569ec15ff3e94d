//! Starts a schedule's run manually, and tracks whether the message of its latest run is still on
//! the queue.
//!
//! The message's id is committed with the put in a separate row, so that a manual run never changes
//! the schedule's stored progress. The row is omitted for a schedule whose progress was restored.

use oncue_core::alarm::Alarm;
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::schedule::DueTime;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Unit;

use super::Schedules;
use super::message::scheduled_put;
use super::puts::is_manifest_pending;
use super::stored::last_run_row;
use crate::contract::error::ApiError;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::staged::Staged;

/// Puts the message of a queue's cron schedule immediately, without changing the next scheduled
/// time.
///
/// The schedule's `overlap` setting is ignored, so the message is put even if the previous one is
/// still unprocessed.
pub(crate) fn run_schedule(
    catalog: &Catalog,
    schedules: &Schedules,
    queue: QueueName,
    now: Timestamp,
) -> Result<Staged<MessageId>, ApiError> {
    let entry = catalog.queue(&queue)?;
    let attributes = &entry.attributes;
    let schedule = attributes.schedule.as_deref().ok_or_else(|| {
        let text = format!("queue \"{queue}\" has no schedule; see \"oncue schedule list\"");
        ApiError::new(Code::NotFound, text)
    })?;
    if is_manifest_pending(catalog, entry) {
        let text = format!(
            "the schedule of queue \"{queue}\" is from a manifest that the host has not read yet; \
             run \"oncue plugin wait\" and try again"
        );
        return Err(ApiError::new(Code::PluginLoading, text));
    }
    catalog.shared.check_no_move(&queue)?;
    catalog.shared.check_home(&queue, attributes)?;
    if !attributes.put {
        let text = format!("queue \"{queue}\": put is disabled; set put=enabled first");
        return Err(ApiError::new(Code::PutDisabled, text));
    }
    let wall = catalog.shared.to_wall(now);
    let due = DueTime {
        at: Timestamp(wall.0 - wall.0 % 1_000),
        missed: 0,
    };
    let timetable = schedule.timetable();
    let mut put = scheduled_put(&catalog.shared, entry, schedule, &timetable, due)?;
    // The key would make this a repeat of a scheduled run in the same second.
    put.key = None;
    let id = put.header.id;
    let work = Unit {
        puts: vec![put],
        ..Unit::default()
    };
    // At the next start, this row would show that a restored schedule's progress is up to date.
    let last_run = (!schedules.restored.contains(&queue)).then(|| last_run_row(&queue, Some(id)));
    let staged = Staged::write(Vec::from_iter(last_run));
    let staged = staged.with(work).freezing(&queue);
    Ok(staged.then(move |manager, now| {
        // If a scheduled put is still being retried, its next refusal raises the alarm again.
        let cx = &mut manager.cx;
        cx.set_queue_alarm(&queue, Alarm::ScheduleRefused, None, now);
        manager.schedules.last_runs.insert(queue, id);
        Ok(id)
    }))
}
