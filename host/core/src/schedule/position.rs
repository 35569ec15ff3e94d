//! How far a schedule has come, and where it goes on when the wall clock is set.

use serde::{Deserialize, Serialize};

use super::Timetable;
use crate::time::{Millis, Timestamp};

/// Times that a step ahead of up to so many milliseconds jumps over count as missed: a machine that
/// boots with the time of its shutdown is corrected by all of its downtime. A longer step means a
/// wrong date before or after it, and nothing is made up for.
const MAX_MADE_UP: i64 = 180 * 86_400_000;

/// A step back of up to so many milliseconds repeats no fixed time of day, as in Vixie cron.
const MAX_NOT_REPEATED: Millis = 3 * 3_600_000;

/// Steps back that are remembered.
const MAX_SETBACKS: usize = 4;

/// How far a schedule has come, by the wall clock. This is the durable form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The last time that was done, or when the schedule began.
    pub last: Timestamp,
    /// How far it had come before each step back, in ascending order: should a step turn out to be
    /// the mistake, it goes on from there.
    #[serde(default)]
    setbacks: [Option<Timestamp>; MAX_SETBACKS],
}

impl Position {
    /// A schedule that begins at `now`.
    #[must_use]
    pub const fn at(now: Timestamp) -> Self {
        Self {
            last: now,
            setbacks: [None; MAX_SETBACKS],
        }
    }

    /// The position once the time `at` is done.
    #[must_use]
    pub fn done(self, at: Timestamp) -> Self {
        let last = self.last.max(at);
        let setbacks = self.setbacks.map(|from| from.filter(|from| *from > last));
        Self { last, setbacks }
    }

    /// The position once the clock shows `now`, after a step of `by` milliseconds; zero where no
    /// step is known.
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

    /// The first of the times that [`Self::resumed`] gives up because the step is too long.
    #[must_use]
    pub fn dropped(self, timetable: &Timetable, now: Timestamp, by: i64) -> Option<Timestamp> {
        let begins_anew = by > MAX_MADE_UP && self.regained(timetable, now, by).is_none();
        timetable
            .next(self.last)
            .filter(|first| begins_anew && *first <= now)
    }

    /// The latest place before a step back that the clock has passed again. One at which nothing
    /// was put counts only if a step passed it: the times before it are owed otherwise.
    fn regained(self, timetable: &Timetable, now: Timestamp, by: i64) -> Option<Timestamp> {
        let before = Timestamp(now.0.saturating_add_signed(by.saturating_neg()));
        let places = self.setbacks.into_iter().flatten();
        places
            .filter(|at| *at <= now && (before < *at || was_put(timetable, *at)))
            .max()
    }
}

/// Whether a position is one of the schedule's times, rather than the moment at which it began.
fn was_put(timetable: &Timetable, at: Timestamp) -> bool {
    timetable.next(Timestamp(at.0.saturating_sub(1_000))) == Some(at)
}

/// Whether a schedule can go on from `last`. A put that lies ahead is not made twice, provided
/// that this silences the schedule for no longer than its own pause after that put, or that it is a
/// fixed time of day and near.
fn holds(timetable: &Timetable, last: Timestamp, now: Timestamp) -> bool {
    if last <= now {
        return true;
    }
    let ahead = last.since(now);
    let pause = timetable.next(last).map_or(0, |next| next.since(last));
    was_put(timetable, last)
        && (ahead <= pause || (timetable.has_fixed_times && ahead <= MAX_NOT_REPEATED))
}
