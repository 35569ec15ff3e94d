//! How far a schedule has come, and where it goes on when the wall clock is set.

use serde::{Deserialize, Serialize};

use super::Timetable;
use crate::time::Timestamp;

/// Times that a step ahead of up to so many milliseconds jumps over count as missed. A longer step
/// means a wrong date before or after it, and nothing is made up for.
const MAX_MADE_UP: i64 = 86_400_000;

/// How far a schedule has come, by the wall clock. This is the durable form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The last time that was done, or when the schedule began.
    pub last: Timestamp,
    /// How far it had come before the clock was set back: should that turn out to be the mistake,
    /// it goes on from there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reached: Option<Timestamp>,
}

impl Position {
    /// A schedule that begins at `now`.
    #[must_use]
    pub const fn at(now: Timestamp) -> Self {
        Self {
            last: now,
            reached: None,
        }
    }

    /// The position once the time `at` is done.
    #[must_use]
    pub fn done(self, at: Timestamp) -> Self {
        let last = self.last.max(at);
        Self {
            last,
            reached: self.reached.filter(|reached| *reached > last),
        }
    }

    /// The position once the clock shows `now`, after a step of `by` milliseconds; zero where no
    /// step is known.
    #[must_use]
    pub fn resumed(self, timetable: &Timetable, now: Timestamp, by: i64) -> Self {
        let holds = |last| holds(timetable, last, now);
        if let Some(reached) = self.reached.filter(|reached| *reached <= now) {
            Self::at(reached)
        } else if !holds(self.last) {
            Self {
                last: now,
                reached: self.reached.max(Some(self.last)),
            }
        } else if by > MAX_MADE_UP {
            self.done(now)
        } else {
            self
        }
    }
}

/// Whether a schedule can go on from `last`. A put that lies ahead is not made twice, provided
/// that this silences the schedule for no longer than its own pause after that put.
fn holds(timetable: &Timetable, last: Timestamp, now: Timestamp) -> bool {
    if last <= now {
        return true;
    }
    let was_put = timetable.next(Timestamp(last.0.saturating_sub(1_000))) == Some(last);
    was_put
        && timetable
            .next(last)
            .is_some_and(|next| last.since(now) <= next.since(last))
}
