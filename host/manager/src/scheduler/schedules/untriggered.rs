//! Detects definitions in which a queue's scheduled messages can never fire its trigger.
//!
//! Causes that have another alarm are left out: a trigger that is off, disabled gets or puts, and a
//! skipped run that waits for `trigger-depth` without expiring.

use oncue_core::definition::{QueueAttributes, TriggerType, Usage};
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::{Overlap, Schedule};
use oncue_core::time::Millis;

use crate::scheduler::catalog::Catalog;

const HOUR: Millis = 3_600_000;
const DAY: Millis = 24 * HOUR;

/// Returns a warning, with its fix, if the queue's scheduled messages never start its handler.
pub(in crate::scheduler) fn untriggered_warning(
    catalog: &Catalog,
    entry: &QueueEntry,
) -> Option<String> {
    let attributes: &QueueAttributes = &entry.attributes;
    let schedule = attributes.schedule.as_deref()?;
    if attributes.trigger == TriggerType::None
        || attributes.usage == Usage::Transmission
        || attributes.home_elsewhere(&catalog.shared.name).is_some()
    {
        return None;
    }
    let cause = if attributes.default_priority < attributes.trigger_priority {
        format!(
            "they have default-priority {priority}, which is below trigger-priority {needed}; set \
             default-priority={needed}, or lower trigger-priority",
            priority = attributes.default_priority,
            needed = attributes.trigger_priority
        )
    } else if expires_below_depth(attributes, schedule) {
        format!(
            "they expire before the queue reaches trigger-depth {depth}; set trigger-max-wait to \
             less than default-expiry, or set trigger-depth=1",
            depth = attributes.trigger_depth
        )
    } else {
        return None;
    };
    Some(format!(
        "the scheduled messages of queue \"{queue}\" never start its handler, because {cause}",
        queue = entry.name
    ))
}

/// Returns whether each scheduled message expires before a depth trigger can fire for it.
fn expires_below_depth(attributes: &QueueAttributes, schedule: &Schedule) -> bool {
    let Some(expiry) = attributes.default_expiry else {
        return false;
    };
    let further_runs = attributes.trigger_depth.saturating_sub(1);
    let max_wait = attributes.trigger_max_wait;
    attributes.trigger == TriggerType::Depth
        && further_runs > 0
        && max_wait.is_none_or(|wait| wait >= expiry)
        && (schedule.overlap == Overlap::Skip
            || min_interval(&schedule.cron).saturating_mul(further_runs) >= expiry)
}

/// Returns a lower bound for the time between two runs, ignoring daylight saving time.
///
/// The bound is zero if there can be several runs in an hour. Messages that expire so often raise
/// `no-progress`.
fn min_interval(cron: &str) -> Millis {
    let is_single = |field: &str| field.bytes().all(|byte| byte.is_ascii_digit());
    let fields = Vec::from_iter(cron.split_whitespace());
    let (second, minute, hour) = match *fields.as_slice() {
        ["@hourly"] => return HOUR,
        ["@daily" | "@weekly" | "@monthly" | "@yearly" | "@annually"] => return DAY,
        [minute, hour, _, _, _] => ("0", minute, hour),
        [second, minute, hour, _, _, _] => (second, minute, hour),
        _ => return 0,
    };
    match (is_single(second) && is_single(minute), is_single(hour)) {
        (true, true) => DAY,
        (true, false) => HOUR,
        (false, _) => 0,
    }
}
