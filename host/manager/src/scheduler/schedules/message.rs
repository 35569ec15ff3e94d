//! Builds the message that one run of a schedule puts.

use bytes::Bytes;
use oncue_core::definition::Fault;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::{DueTime, Schedule, Timetable};
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{IdempotencyKey, Put};

use crate::contract::error::ApiError;
use crate::contract::port::{PutOptions, PutRequest};
use crate::contract::put::SCHEDULE_KEY_PREFIX;
use crate::queues::ManagerState;

/// The producer name in the `put-by` header of messages that a schedule puts.
pub const PUT_BY: &str = "oncue.schedule";

/// The message property that holds the scheduled time, in the schedule's time zone.
pub const TIME_PROPERTY: &str = "oncue-schedule-time";

/// The message property that holds the number of missed runs before this run. It is absent if no
/// run was missed.
pub const MISSED_PROPERTY: &str = "oncue-schedule-missed";

/// The minimum lifetime of a scheduled message's idempotency key, in milliseconds. The key prevents
/// a duplicate if the put is retried after a commit with an unknown result.
const KEY_WINDOW: Millis = 86_400_000;

/// Returns the options of a run's put, including the properties that the scheduler adds.
fn put_options(schedule: &Schedule, time: String, missed: Option<String>) -> PutOptions {
    // Earlier releases accepted these names in a schedule, so they are dropped, not refused.
    let reserved = [TIME_PROPERTY, MISSED_PROPERTY];
    let is_reserved = |name: &str| reserved.iter().any(|it| it.eq_ignore_ascii_case(name));
    let own = schedule.properties.iter();
    let own = own.filter(|(name, _)| !is_reserved(name));
    let mut properties: Vec<_> = own.map(|(n, v)| (n.clone(), v.clone())).collect();
    properties.push((TIME_PROPERTY.to_owned(), time));
    properties.extend(missed.map(|count| (MISSED_PROPERTY.to_owned(), count)));
    PutOptions {
        content_type: schedule.content_type.clone(),
        properties,
        ..PutOptions::default()
    }
}

/// Returns the validation errors that a put of the schedule's message would get. The properties
/// that the scheduler adds are counted at their largest size.
pub(crate) fn message_faults(schedule: &Schedule) -> Vec<Fault> {
    let time = "2000-01-01T00:00:00.000+00:00".to_owned();
    let options = put_options(schedule, time, Some(u64::MAX.to_string()));
    let mut faults = crate::contract::put::faults(&options);
    for fault in &mut faults {
        fault.path.insert(0, "schedule".to_owned());
    }
    faults
}

pub(super) fn scheduled_put(
    shared: &ManagerState,
    entry: &QueueEntry,
    schedule: &Schedule,
    timetable: &Timetable,
    due: DueTime,
) -> Result<Put, ApiError> {
    let (queue, attributes, now) = (&entry.name, &entry.attributes, shared.now());
    let missed = (due.missed > 0).then(|| due.missed.to_string());
    let request = PutRequest {
        queue: queue.clone(),
        body: Bytes::from(schedule.body.clone()),
        options: put_options(schedule, timetable.written(due.at), missed),
    };
    let id = shared.store.next_id();
    let mut put =
        crate::contract::put::build(request, attributes, now, id, Some(PUT_BY.to_owned()))?;
    put.max_depth = Some(attributes.max_depth);
    if let Some(state) = shared.queue_state(queue) {
        shared.admit_unreserved(&state, now, &mut put, &[])?;
    }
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
