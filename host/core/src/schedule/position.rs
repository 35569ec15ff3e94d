//! Tracks a schedule's progress, and decides where it resumes after the wall clock is changed.

use serde::{Deserialize, Serialize};

use super::{DueTime, MAX_MISSED, Timetable};
use crate::time::{Millis, Timestamp};

/// The largest forward clock jump after which a schedule still applies its missed-run policy, in
/// milliseconds.
///
/// A smaller jump may be real downtime, as when a machine without a real-time clock boots. A larger
/// jump suggests that the old date was wrong, so the runs in between are skipped.
const MAX_MADE_UP: i64 = 180 * 86_400_000;

/// If the clock is set back by at most this many milliseconds, a schedule with fixed times of day
/// does not repeat any runs. Vixie cron behaves the same way.
const MAX_NOT_REPEATED: Millis = 3 * 3_600_000;

/// The maximum number of backward clock jumps that a schedule remembers in order to avoid repeating
/// runs.
const MAX_SETBACKS: usize = 4;

/// A schedule's persistent progress: the wall-clock time up to which its runs are complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The time of the last completed run, or the time when the schedule was created.
    pub last: Timestamp,
    /// The schedule's last run times from just before the clock was set back, in ascending order.
    ///
    /// They keep the schedule from repeating those runs if the clock is later set forward again.
    #[serde(default)]
    setbacks: [Option<Timestamp>; MAX_SETBACKS],
    /// The run that was overdue when the schedule's times were changed. It is still to be put,
    /// although it precedes `last`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    carried: Option<DueTime>,
}

impl Position {
    /// Creates the progress record of a schedule that starts at `now`.
    #[must_use]
    pub const fn at(now: Timestamp) -> Self {
        Self {
            last: now,
            setbacks: [None; MAX_SETBACKS],
            carried: None,
        }
    }

    /// Returns the progress record of a schedule that replaces the times `old` at `now`. It keeps
    /// an overdue run, so that a pause does not change which periods get a run.
    #[must_use]
    pub fn replaced(self, old: &Timetable, now: Timestamp) -> Self {
        Self {
            carried: self.due(old, now),
            ..Self::at(now)
        }
    }

    /// Returns the time of the run that was kept when the schedule's times were changed.
    #[must_use]
    pub fn carried(self) -> Option<Timestamp> {
        self.carried.map(|run| run.at)
    }

    /// Returns the time of the first run that is not complete, even if that time has passed.
    #[must_use]
    pub fn first_run(self, timetable: &Timetable) -> Option<Timestamp> {
        self.carried().or_else(|| timetable.next(self.last))
    }

    /// Returns the run that is due at `now`, if any.
    #[must_use]
    pub fn due(self, timetable: &Timetable, now: Timestamp) -> Option<DueTime> {
        let Some(due) = timetable.due(self.last, now) else {
            return self.carried;
        };
        let earlier = self.carried.map_or(0, |run| run.missed + 1);
        let missed = (due.missed + earlier).min(MAX_MISSED);
        Some(DueTime { missed, ..due })
    }

    /// Returns the schedule's progress record, updated for a completed run at time `at`.
    #[must_use]
    pub fn done(self, at: Timestamp) -> Self {
        let last = self.last.max(at);
        let setbacks = self.setbacks.map(|from| from.filter(|from| *from > last));
        Self {
            last,
            setbacks,
            carried: None,
        }
    }

    /// Adjusts this record of the schedule's last run for any change of the system clock, and
    /// returns the result.
    ///
    /// `by` is the size of the clock jump in milliseconds: negative for a backward jump, and zero
    /// if no jump is known. `now` is the time after the jump.
    #[must_use]
    pub fn resumed(self, timetable: &Timetable, now: Timestamp, by: i64) -> Self {
        if let Some(reached) = self.regained(timetable, now, by) {
            // The carried run is not among the runs that were put before the clock was set back.
            Self {
                carried: self.carried,
                ..self.done(reached)
            }
        } else if !holds(timetable, self.last, now) {
            let mut setbacks = self.setbacks;
            setbacks[0] = Some(self.last);
            setbacks.sort_unstable();
            Self {
                last: now,
                setbacks,
                ..self
            }
        } else if by > MAX_MADE_UP {
            self.done(now)
        } else {
            self
        }
    }

    /// Returns the first run that is skipped because the clock jumped implausibly far forward, if
    /// any.
    ///
    /// `by` is the size of the jump in milliseconds, and `now` is the time after it.
    #[must_use]
    pub fn dropped(self, timetable: &Timetable, now: Timestamp, by: i64) -> Option<Timestamp> {
        let begins_anew = by > MAX_MADE_UP && self.regained(timetable, now, by).is_none();
        self.first_run(timetable)
            .filter(|first| begins_anew && *first <= now)
    }

    /// Returns the latest run time that was saved when the clock was set back, if the clock has now
    /// reached that time again. Resuming from there avoids repeating runs.
    ///
    /// `by` is how far the clock has just jumped, in milliseconds.
    fn regained(self, timetable: &Timetable, now: Timestamp, by: i64) -> Option<Timestamp> {
        // Each backward jump saved the schedule's position in `setbacks`. Use the latest saved
        // position that the clock has reached.
        // A saved position may be the schedule's creation time instead of a run. A creation time
        // counts only if the clock has just jumped over it, because otherwise the runs before it
        // are still due.
        let before = Timestamp(now.0.saturating_add_signed(by.saturating_neg()));
        let places = self.setbacks.into_iter().flatten();
        places
            .filter(|at| *at <= now && (before < *at || was_put(timetable, *at)))
            .max()
    }
}

/// Returns whether `timetable` has a run at exactly `at`.
fn was_put(timetable: &Timetable, at: Timestamp) -> bool {
    // A saved position need not be a run time, because a new schedule starts with its creation
    // time.
    timetable.next(Timestamp(at.0.saturating_sub(1_000))) == Some(at)
}

/// Returns whether `last` is a plausible time for the schedule's last run. If not, the schedule
/// should restart from `now`.
fn holds(timetable: &Timetable, last: Timestamp, now: Timestamp) -> bool {
    // `last` is in the future if the clock was set back. Keeping it avoids repeating a run, but
    // stalls the schedule until the clock catches up. It is therefore kept only if it is a real run
    // time and the stall is short: one interval between runs, or up to `MAX_NOT_REPEATED` for a
    // schedule with fixed times of day.
    if last <= now {
        return true;
    }
    let ahead = last.since(now);
    let pause = timetable.next(last).map_or(0, |next| next.since(last));
    was_put(timetable, last)
        && (ahead <= pause || (timetable.has_fixed_times && ahead <= MAX_NOT_REPEATED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::Schedule;

    #[test]
    fn a_carried_run_survives_a_clock_that_is_set_back_and_corrected() {
        const HOUR: u64 = 3_600_000;
        let hourly = Schedule::parse("0 * * * *").expect("valid").timetable();
        let changed = Timestamp(101 * HOUR + 1);
        let position = Position::at(Timestamp(100 * HOUR)).replaced(&hourly, changed);
        let step = 50 * HOUR as i64;
        let position = position.resumed(&hourly, Timestamp(51 * HOUR + 1), -step);
        let position = position.resumed(&hourly, changed, step);
        assert_eq!(position.last, changed);
        assert_eq!(position.carried(), Some(Timestamp(101 * HOUR)));
    }
}
