//! The host's *steady time*, by which every length of time goes.
//!
//! It begins as the wall clock at a data directory's first start and then runs by the monotonic
//! clock. Every moment in the store and on the loop is a steady time, so setting the wall clock
//! changes one number, the [`Skew`], however many messages wait. The skew is added to each moment
//! that leaves the manager (`wall`). Only schedules go by the wall clock.
//!
//! A note in the store carries steady time over a restart. Within one boot the machine's uptime
//! says how long the host was down. After a boot only the wall clock can; it is believed unless it
//! is behind the note, or may have been corrected after a step back.

mod database;
mod wall;

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use oncue_core::canary::canary;
use oncue_core::time::{Millis, Skew, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::clock::{Clock, Uptime};

pub(crate) use database::DatabaseClock;
pub(crate) use wall::ToWall;

/// The clocks may be so far apart before the skew follows, milliseconds.
const TOLERANCE: Millis = 100;

/// The least step that people are told of, milliseconds: more than a leap second.
const MIN_REPORTED_STEP: Millis = 1_500;

/// Readings of the clocks count as simultaneous within so many milliseconds.
const SIMULTANEOUS: Millis = 2;

/// How often the clocks are read at most, until the thread was not interrupted in between.
const READ_ATTEMPTS: usize = 8;

/// The least step back whose correction is looked for after a boot, milliseconds.
const MIN_BACKWARD_STEP: i64 = 60_000;

/// Steps back that are remembered; the first ones, since they reach furthest.
const MAX_SETBACKS: usize = 16;

/// The wall clock was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStep {
    /// Milliseconds ahead; back when negative.
    pub by: i64,
    /// When it was noticed.
    pub at: Timestamp,
}

/// How the clocks stood to each other at one moment. Durable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct TimeNote {
    steady: Timestamp,
    skew: Skew,
    uptime: Option<Uptime>,
    last_step: Option<ClockStep>,
    /// The skew before each step back that no step ahead has made good, the greatest first.
    earlier_skews: Vec<Skew>,
}

impl TimeNote {
    /// The note of a host of which only this is known.
    pub(crate) fn not_before(steady: Timestamp) -> Self {
        Self {
            steady,
            ..Self::default()
        }
    }

    /// Returns the steady time at which the note was taken.
    pub(crate) fn taken_at(&self) -> Timestamp {
        self.steady
    }

    /// The later of two notes.
    pub(crate) fn or_later(self, other: Self) -> Self {
        if other.steady > self.steady {
            other
        } else {
            self
        }
    }

    /// Steady time at a later reading, if that is of the same boot.
    fn steady_by_uptime(&self, reading: &Reading) -> Option<Timestamp> {
        let passed = reading.uptime.as_ref()?.since(self.uptime.as_ref()?)?;
        Some(self.steady.after(passed))
    }

    /// Steady time after a boot. A correction of the clock looks like downtime, so the shortest
    /// downtime is taken that any known skew gives: at worst messages live longer, once.
    fn steady_by_wall(&self, wall: Timestamp) -> Timestamp {
        let is_restored = |earlier: &&Skew| {
            // A clock that is set by hand, or has drifted, may fall short by a tenth of the step.
            let slack = earlier.0.abs_diff(self.skew.0) / 10;
            earlier.to_wall(self.steady).since(wall) <= slack
        };
        let skew = self.earlier_skews.iter().find(is_restored);
        let steady = skew.unwrap_or(&self.skew).to_steady(wall).max(self.steady);
        if self.uptime.is_some() {
            let seconds = steady.since(self.steady) / 1_000;
            tracing::info!(
                seconds,
                "the time since the last run is taken from the clock"
            );
        }
        steady
    }

    fn set_skew(&mut self, skew: Skew) {
        self.earlier_skews.push(self.skew);
        self.earlier_skews
            .retain(|earlier| earlier.0.saturating_sub(skew.0) >= MIN_BACKWARD_STEP);
        self.earlier_skews.truncate(MAX_SETBACKS);
        self.skew = skew;
    }
}

/// All clocks at one moment.
struct Reading {
    ran: Millis,
    wall: Timestamp,
    uptime: Option<Uptime>,
}

impl Reading {
    fn of(clock: &dyn Clock) -> Self {
        let read = || Self {
            ran: clock.ran(),
            wall: clock.now(),
            uptime: clock.uptime(),
        };
        std::iter::repeat_with(read)
            .take(READ_ATTEMPTS)
            .find(|reading| clock.ran().saturating_sub(reading.ran) <= SIMULTANEOUS)
            .unwrap_or_else(read)
    }
}

/// Steady time and the skew. Any thread reads them; only the loop changes them.
#[derive(Debug, Default)]
pub(crate) struct SteadyTime {
    /// Steady time less [`Clock::ran`], wrapping.
    offset: AtomicU64,
    skew: AtomicI64,
    /// As of the last comparison of the clocks.
    note: Mutex<TimeNote>,
}

impl SteadyTime {
    /// Steady time at a reading of [`Clock::ran`].
    pub(crate) fn at(&self, ran: Millis) -> Timestamp {
        Timestamp(self.offset.load(Ordering::Relaxed).wrapping_add(ran))
    }

    /// How far the wall clock is ahead of steady time.
    pub(crate) fn skew(&self) -> Skew {
        Skew(self.skew.load(Ordering::Relaxed))
    }

    /// The last time that the wall clock was set, over restarts too.
    pub(crate) fn last_step(&self) -> Option<ClockStep> {
        self.note.lock().last_step
    }

    /// Goes on from the note of the last run. A step meanwhile is found by the first comparison.
    pub(crate) fn resume(&self, note: TimeNote, clock: &dyn Clock) {
        let reading = Reading::of(clock);
        let by_wall = note.skew.to_steady(reading.wall);
        let steady = match note.steady_by_uptime(&reading) {
            _ if canary("restart-trusts-wall-clock") => by_wall,
            Some(steady) if steady.0.abs_diff(by_wall.0) > TOLERANCE => steady,
            // While the two agree the wall clock is taken, so that roundings do not add up.
            Some(_) => by_wall.max(note.steady),
            None => note.steady_by_wall(reading.wall),
        };
        self.offset
            .store(steady.0.wrapping_sub(reading.ran), Ordering::Relaxed);
        self.skew.store(note.skew.0, Ordering::Relaxed);
        *self.note.lock() = TimeNote {
            steady,
            uptime: reading.uptime,
            ..note
        };
    }

    /// What the next start goes on from.
    pub(crate) fn note(&self, clock: &dyn Clock) -> TimeNote {
        let reading = Reading::of(clock);
        TimeNote {
            steady: self.at(reading.ran),
            uptime: reading.uptime,
            ..self.note.lock().clone()
        }
    }

    /// Whether the wall clock shows what it should at a reading of [`Clock::ran`].
    pub(crate) fn agrees(&self, ran: Millis, wall: Timestamp) -> bool {
        self.skew().to_wall(self.at(ran)).0.abs_diff(wall.0) <= TOLERANCE
    }

    /// Compares the clocks with care and has the skew follow; answers a step worth telling.
    pub(crate) fn follow(&self, clock: &dyn Clock) -> Option<ClockStep> {
        let reading = Reading::of(clock);
        let mut note = self.note.lock();
        // The monotonic clock stands still while the machine is suspended, yet that time passed.
        let by_uptime = note.steady_by_uptime(&reading);
        let suspended = by_uptime.map_or(0, |steady| steady.since(self.at(reading.ran)));
        if suspended > TOLERANCE {
            self.offset.fetch_add(suspended, Ordering::Relaxed);
        }
        note.steady = self.at(reading.ran);
        note.uptime = reading.uptime;
        if self.agrees(reading.ran, reading.wall) {
            return None;
        }
        let skew = Skew::between(note.steady, reading.wall);
        note.set_skew(skew);
        let before = self.skew.swap(note.skew.0, Ordering::Relaxed);
        let by = note.skew.0.saturating_sub(before);
        let step = (by.unsigned_abs() >= MIN_REPORTED_STEP).then_some(ClockStep {
            by,
            at: note.steady,
        });
        note.last_step = step.or(note.last_step);
        step
    }
}
