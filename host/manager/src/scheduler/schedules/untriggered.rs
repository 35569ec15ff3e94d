//! Detects definitions in which a queue's scheduled messages can never fire its trigger.
//!
//! Causes that have another alarm are left out: a trigger that is off, disabled gets or puts, and a
//! skipped run that waits for `trigger-depth` without expiring.

use std::sync::OnceLock;

use oncue_core::definition::{QueueAttributes, TriggerType, Usage};
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::{Overlap, Schedule};
use oncue_core::time::{Millis, Timestamp};

use super::Schedules;
use crate::scheduler::catalog::Catalog;

const WEEK: Millis = 7 * 86_400_000;

/// The start of every sample, 2024-01-01. It is fixed, so that a restart cannot change the result.
const SAMPLE_START: Timestamp = Timestamp(1_704_067_200_000);

/// The longest time that a sample covers. The calendar repeats after 28 years.
const SAMPLE_SPAN: Millis = 28 * 53 * WEEK;

/// The maximum number of runs in a sample.
const SAMPLE_RUNS: usize = 1024;

/// Returns a warning, with its fix, if the queue's scheduled messages never start its handler.
pub(in crate::scheduler) fn untriggered_warning(
    catalog: &Catalog,
    schedules: &Schedules,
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
    } else if expires_below_depth(schedules, entry, schedule) {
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
fn expires_below_depth(schedules: &Schedules, entry: &QueueEntry, schedule: &Schedule) -> bool {
    let attributes: &QueueAttributes = &entry.attributes;
    let Some(expiry) = attributes.default_expiry else {
        return false;
    };
    let further_runs = attributes.trigger_depth.saturating_sub(1);
    let max_wait = attributes.trigger_max_wait;
    attributes.trigger == TriggerType::Depth
        && further_runs > 0
        && max_wait.is_none_or(|wait| wait >= expiry)
        && (schedule.overlap == Overlap::Skip
            || schedules
                .entries
                .get(&entry.name)
                .is_some_and(|it| it.sample.is_too_sparse(schedule, further_runs, expiry)))
}

/// Consecutive run times of one schedule. They are computed once, when they are first needed.
#[derive(Debug, Default)]
pub(super) struct RunSample(OnceLock<Vec<Timestamp>>);

impl RunSample {
    /// Returns whether no run is followed by `further_runs` more runs within `expiry`.
    ///
    /// Returns false if the sample does not cover `expiry` plus a week. Unless the expiry is very
    /// long, such a schedule runs so often that its expiring messages raise `no-progress`.
    fn is_too_sparse(&self, schedule: &Schedule, further_runs: u64, expiry: Millis) -> bool {
        let runs = self.0.get_or_init(|| sample_runs(schedule));
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
            return false;
        };
        let further_runs = usize::try_from(further_runs).unwrap_or(usize::MAX);
        let mut batches = runs.iter().zip(runs.iter().skip(further_runs));
        last.since(*first) >= expiry.saturating_add(WEEK)
            && batches.all(|(oldest, newest)| newest.since(*oldest) >= expiry)
    }
}

/// Returns the first runs of the schedule after [`SAMPLE_START`].
fn sample_runs(schedule: &Schedule) -> Vec<Timestamp> {
    // The expression alone means UTC. One short day in a year must not hide a loss on all others.
    let Ok(in_utc) = Schedule::parse(&schedule.cron) else {
        return Vec::new();
    };
    let timetable = in_utc.timetable();
    std::iter::successors(timetable.next(SAMPLE_START), |run| timetable.next(*run))
        .take_while(|run| run.since(SAMPLE_START) <= SAMPLE_SPAN)
        .take(SAMPLE_RUNS)
        .collect()
}
