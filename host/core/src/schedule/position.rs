//! Tracks a schedule's progress, and decides where it resumes after the wall clock is changed.

use serde::{Deserialize, Serialize};

use super::Timetable;
use crate::time::{Millis, Timestamp};

/// The longest forward clock step, in milliseconds, after which skipped runs count as missed.
///
/// A machine without a real-time clock boots with its shutdown time, and then steps forward by its
/// downtime. A step above this limit suggests that the date was wrong, so the skipped runs are
/// dropped.
const MAX_MADE_UP: i64 = 180 * 86_400_000;

/// After a backward clock step of up to this many milliseconds, fixed times of day do not run
/// again, as in Vixie cron.
const MAX_NOT_REPEATED: Millis = 3 * 3_600_000;

/// The number of backward clock steps that are remembered.
const MAX_SETBACKS: usize = 4;

/// A schedule's progress in wall-clock time, in the form in which it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The time of the last completed run, or the time when the schedule was created.
    pub last: Timestamp,
    /// The positions before recent backward clock steps, in ascending order. If a step is later
    /// undone, the schedule resumes from there.
    #[serde(default)]
    setbacks: [Option<Timestamp>; MAX_SETBACKS],
}

impl Position {
    /// Creates the position of a schedule that starts at `now`.
    #[must_use]
    pub const fn at(now: Timestamp) -> Self {
        Self {
            last: now,
            setbacks: [None; MAX_SETBACKS],
        }
    }

    /// Returns the position after the run at time `at` has completed.
    #[must_use]
    pub fn done(self, at: Timestamp) -> Self {
        let last = self.last.max(at);
        let setbacks = self.setbacks.map(|from| from.filter(|from| *from > last));
        Self { last, setbacks }
    }

    /// Returns the position from which to resume at `now`, after a clock step of `by` milliseconds.
    /// Pass zero if no step is known.
    #[must_use]
    pub fn resumed(self, timetable: &Timetable, now: Timestamp, by: i64) -> Self {
        if let Some(reached) = self.regained(timetable, now, by) {
            self.done(reached)
        } else if !holds(timetable, self.last, now) {
            let mut setbacks = self.setbacks;
            setbacks[0] = Some(self.last);
            setbacks.sort_unstable();
            Self {
                last: now,
                setbacks,
            }
        } else if by > MAX_MADE_UP {
            self.done(now)
        } else {
            self
        }
    }

    /// Returns the first run that [`Self::resumed`] skips because the clock step was too long.
    #[must_use]
    pub fn dropped(self, timetable: &Timetable, now: Timestamp, by: i64) -> Option<Timestamp> {
        let begins_anew = by > MAX_MADE_UP && self.regained(timetable, now, by).is_none();
        timetable
            .next(self.last)
            .filter(|first| begins_anew && *first <= now)
    }

    /// Returns the latest position saved before a backward clock step that the clock has now
    /// reached again.
    ///
    /// A saved position that is not a run time counts only if this clock step jumped over it.
    /// Otherwise the runs before it are still due.
    fn regained(self, timetable: &Timetable, now: Timestamp, by: i64) -> Option<Timestamp> {
        let before = Timestamp(now.0.saturating_add_signed(by.saturating_neg()));
        let places = self.setbacks.into_iter().flatten();
        places
            .filter(|at| *at <= now && (before < *at || was_put(timetable, *at)))
            .max()
    }
}

/// Returns whether `at` is a scheduled run time, as opposed to the time when the schedule was
/// created.
fn was_put(timetable: &Timetable, at: Timestamp) -> bool {
    timetable.next(Timestamp(at.0.saturating_sub(1_000))) == Some(at)
}

/// Returns whether the schedule can keep `last` as its position.
///
/// If `last` is a run in the future, keeping it prevents that run from repeating. It is kept if it
/// is at most one interval ahead, or if it is a fixed time of day at most a few hours ahead.
fn holds(timetable: &Timetable, last: Timestamp, now: Timestamp) -> bool {
    if last <= now {
        return true;
    }
    let ahead = last.since(now);
    let pause = timetable.next(last).map_or(0, |next| next.since(last));
    was_put(timetable, last)
        && (ahead <= pause || (timetable.has_fixed_times && ahead <= MAX_NOT_REPEATED))
}
