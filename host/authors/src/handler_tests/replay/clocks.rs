//! Checks that a success does not come from shifted clock readings.
//!
//! A replay supplies the recorded clock readings in order. A version that reads the clock once
//! more, for example for a log line, therefore measures its intervals between other readings. An
//! interval that caused the failure can then shrink to nothing, although the bug is still there.
//!
//! Counting the readings would not detect every shift. A version that adds one reading may also
//! skip one that only the failing path makes, so every changed version is checked.

use std::time::{Duration, Instant};

use oncue_manager::contract::recording::{Readings, Recording};
use oncue_manager::contract::replay::ReplayEnd;

use super::seeds::Attempt;
use super::{attempt, replay};
use crate::handler_tests::bench::Bench;

/// The number of times that a stopped clock returns its reading. The clock then runs again, so
/// that a handler that waits for it can finish.
const STOPPED_READINGS: usize = 16;

/// The duration of a replay from which the handler's own running time is added to the clocks. The
/// replays with other seeds already cover smaller offsets.
const NOTABLE_DURATION: Duration = Duration::from_secs(1);

/// Checks that the failure does not depend on clock readings that the new version may have
/// received at other points. `failed` is the version that failed, if it is available.
///
/// # Errors
/// Returns a note for the report.
pub(super) fn check(
    bench: &Bench,
    tried: &Recording,
    failed: Option<&Bench>,
    recorded: &Recording,
) -> Result<(), String> {
    let with_clocks = |recording: &Recording, clocks: Readings| Recording {
        clocks,
        ..recording.clone()
    };
    let clocks = &recorded.clocks;
    for (kind, readings) in [("stopped", stopped(clocks)), ("running", running(clocks))] {
        if let Some(readings) = readings
            && let Attempt::Failed(reason) = attempt(bench, with_clocks(tried, readings))
        {
            return Err(format!(
                "this version succeeds with the recorded clock readings, but fails with a {kind} \
                 clock ({reason})"
            ));
        }
    }
    check_duration(bench, tried)?;
    let Some(readings) = running(clocks) else {
        return Ok(());
    };
    let failed = failed.ok_or(
        "the failure may depend on the time between two clock readings; to check that, copy the \
         plugin version that failed into this folder as failed.wasm",
    )?;
    match replay(failed, with_clocks(recorded, readings)).map(|replayed| replayed.end) {
        Ok(ReplayEnd::Ended {
            outcome, detail, ..
        }) if outcome == recorded.outcome && is_same_but_for_numbers(&detail, &recorded.detail) => {
            Ok(())
        }
        _ => Err(
            "the failure depends on the recorded timing, because the original version does not \
             fail in the same way with a running clock; a change that only moves a clock reading \
             could also succeed, so the replay cannot confirm a fix"
                .to_owned(),
        ),
    }
}

/// Checks that a slow version also succeeds at the time when it ends. The recorded readings omit
/// any time that it spends before a reading, such as a new sleep.
fn check_duration(bench: &Bench, tried: &Recording) -> Result<(), String> {
    let started = Instant::now();
    attempt(bench, tried.clone());
    let took = started.elapsed();
    if took < NOTABLE_DURATION {
        return Ok(());
    }
    let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
    let late = Recording {
        clocks: delayed(&tried.clocks, millis),
        time: tried.time.after(millis),
        ..tried.clone()
    };
    match attempt(bench, late) {
        Attempt::Succeeded => Ok(()),
        Attempt::Failed(reason) => Err(format!(
            "this version runs for {millis} ms, and fails if its clock readings are that much \
             later ({reason})"
        )),
    }
}

/// Returns the readings of a handler that makes each of them `millis` milliseconds later.
fn delayed(clocks: &Readings, millis: u64) -> Readings {
    let mut copy = clocks.clone();
    for reading in copy.wall.iter_mut().chain(&mut copy.monotonic) {
        *reading = reading.saturating_add(millis.saturating_mul(1_000_000));
    }
    for left in &mut copy.time_left {
        *left = left.saturating_sub(millis);
    }
    copy
}

/// Returns readings after which the clocks run freely. Returns `None` if the recording has no
/// interval that an extra reading could hide.
fn running(clocks: &Readings) -> Option<Readings> {
    let mut copy = clocks.clone();
    copy.wall.truncate(1);
    copy.monotonic.truncate(1);
    // The time left does not continue from its last reading, so none of its readings is kept.
    if copy.time_left.len() > 1 {
        copy.time_left.clear();
    }
    let all = [&clocks.wall, &clocks.monotonic, &clocks.time_left];
    all.iter().any(|it| it.len() > 1).then_some(copy)
}

/// Returns readings in which each clock that was read only once repeats that reading, so that an
/// extra reading cannot use it up. Returns `None` if there is no such clock.
fn stopped(clocks: &Readings) -> Option<Readings> {
    let mut copy = clocks.clone();
    let mut is_changed = false;
    for readings in [&mut copy.wall, &mut copy.monotonic, &mut copy.time_left] {
        if readings.len() == 1 {
            *readings = readings.repeat(STOPPED_READINGS);
            is_changed = true;
        }
    }
    is_changed.then_some(copy)
}

/// Compares two error messages without their digits, because a message may quote a time.
fn is_same_but_for_numbers(left: &str, right: &str) -> bool {
    let is_text = |character: &char| !character.is_ascii_digit();
    let left = left.chars().filter(is_text);
    left.eq(right.chars().filter(is_text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_each_clock(readings: &[u64]) -> [Readings; 3] {
        let mut each: [Readings; 3] = Default::default();
        each[0].wall = readings.to_vec();
        each[1].monotonic = readings.to_vec();
        each[2].time_left = readings.to_vec();
        each
    }

    fn count(clocks: &Readings) -> usize {
        clocks.wall.len() + clocks.monotonic.len() + clocks.time_left.len()
    }

    #[test]
    fn an_interval_on_any_clock_is_replaced_by_a_running_clock() {
        let kept = of_each_clock(&[1, 9]).map(|it| running(&it).as_ref().map(count));
        assert_eq!(kept, [Some(1), Some(1), Some(0)]);
    }

    #[test]
    fn a_single_reading_of_any_clock_is_repeated() {
        for clocks in of_each_clock(&[7]) {
            assert_eq!(stopped(&clocks).as_ref().map(count), Some(STOPPED_READINGS));
            assert!(running(&clocks).is_none());
        }
        assert!(stopped(&Readings::default()).is_none());
    }

    #[test]
    fn a_delay_advances_the_clocks_and_uses_up_the_time_left() {
        let [wall, monotonic, left] = of_each_clock(&[1, 9]).map(|it| delayed(&it, 2));
        assert_eq!(wall.wall, [2_000_001, 2_000_009]);
        assert_eq!(monotonic.monotonic, [2_000_001, 2_000_009]);
        assert_eq!(left.time_left, [0, 7]);
    }

    #[test]
    fn a_quoted_time_does_not_make_a_failure_different() {
        assert!(is_same_but_for_numbers("took 998 ms", "took 1003 ms"));
        assert!(!is_same_but_for_numbers("took 998 ms", "no such order"));
    }
}
