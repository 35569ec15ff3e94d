//! Computes the run times of a parsed schedule.

use chrono::{DateTime, TimeZone};
use croner::Cron;

use super::MAX_MISSED;
use super::zone_rules::ZoneRules;
use crate::time::Timestamp;

/// A scheduled run that is due, with the number of earlier runs that were missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DueTime {
    /// The latest scheduled time that has passed.
    pub at: Timestamp,
    /// The number of scheduled runs before `at` that were missed, capped at [`MAX_MISSED`].
    pub missed: u64,
}

/// A compiled schedule that computes run times.
#[derive(Clone, Debug)]
pub struct Timetable {
    pub(super) cron: Cron,
    pub(super) zone: ZoneRules,
    /// A second timetable that supplies the runs on the last day of the month.
    ///
    /// It is set only to work around the `croner` crate, which ignores `L` (last day) in an
    /// expression that also lists `LW` (last weekday).
    pub(super) last_day: Option<Box<Timetable>>,
    /// Whether the schedule names fixed times of day, meaning that no time field begins with `*`.
    pub(super) has_fixed_times: bool,
    /// Whether every scheduled time falls in the gap that is skipped when daylight saving time
    /// begins. This flag avoids a very long search for a run that never comes.
    pub(super) is_always_skipped: bool,
}

impl Timetable {
    /// Returns the first scheduled time that is later than `after`, or `None` if there is none.
    #[must_use]
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let last_day = self.last_day.as_ref().and_then(|it| it.next(after));
        self.next_match(after).into_iter().chain(last_day).min()
    }

    fn next_match(&self, after: Timestamp) -> Option<Timestamp> {
        let after = self.local(after).filter(|_| !self.is_always_skipped)?;
        let is_hourly = (0..24).all(|hour| matches!(self.cron.pattern.hour_match(hour), Ok(true)));
        let next = if self.has_fixed_times && !is_hourly {
            self.next_fixed_time(after)?
        } else {
            self.cron.find_next_occurrence(&after, false).ok()?
        };
        u64::try_from(next.timestamp_millis()).ok().map(Timestamp)
    }

    /// Returns the first run after `after`, for a schedule with fixed times of day such as 02:30
    /// and 14:30.
    fn next_fixed_time(&self, after: DateTime<ZoneRules>) -> Option<DateTime<ZoneRules>> {
        // `croner` handles daylight saving changes only if a schedule has a single time of day. So
        // search in naive local time, and apply the time zone to each result here.
        let mut candidate = after.naive_local().and_utc();
        loop {
            candidate = self.cron.find_next_occurrence(&candidate, false).ok()?;
            let at = self.zone.first_reached(&candidate.naive_utc())?;
            if at > after {
                return Some(at);
            }
        }
    }

    /// Returns the run that is due at `now`, given that the previous run was at `last`. It takes
    /// bounded time however long ago that was.
    #[must_use]
    pub fn due(&self, last: Timestamp, now: Timestamp) -> Option<DueTime> {
        let first = self.next(last).filter(|first| *first <= now)?;
        Some(self.count(first, now).unwrap_or_else(|| DueTime {
            at: self.latest(first, now),
            missed: MAX_MISSED,
        }))
    }

    /// Finds the latest scheduled time up to `now` by binary search. `first` is a scheduled time
    /// that has passed.
    pub(super) fn latest(&self, first: Timestamp, now: Timestamp) -> Timestamp {
        let (mut latest, mut end) = (first, now);
        while latest < end {
            let middle = Timestamp(latest.0 + (end.0 - latest.0) / 2);
            match self.next(middle).filter(|next| *next <= now) {
                // `max` guarantees progress, whatever the search returns.
                Some(next) => latest = next.max(Timestamp(middle.0 + 1)),
                None => end = middle,
            }
        }
        latest
    }

    /// Returns the last scheduled time from `first` to `now`, and the number of earlier times since
    /// `first` that were missed.
    ///
    /// Returns `None` if [`MAX_MISSED`] or more were missed.
    fn count(&self, first: Timestamp, now: Timestamp) -> Option<DueTime> {
        let mut due = DueTime {
            at: first,
            missed: 0,
        };
        while due.missed < MAX_MISSED {
            match self.next(due.at).filter(|next| *next <= now) {
                Some(next) => due.at = next,
                None => return Some(due),
            }
            due.missed += 1;
        }
        None
    }

    /// Formats a time as RFC 3339 in the schedule's time zone.
    #[must_use]
    pub fn written(&self, at: Timestamp) -> String {
        self.local(at).map(|at| at.to_rfc3339()).unwrap_or_default()
    }

    fn local(&self, at: Timestamp) -> Option<DateTime<ZoneRules>> {
        let millis = i64::try_from(at.0).ok()?;
        self.zone.timestamp_millis_opt(millis).single()
    }
}
