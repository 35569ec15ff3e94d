//! Confirms a successful replay by repeating it with other random seeds.
//!
//! A generator inside the handler, such as Python's `random` or Go's `math/rand`, takes only its
//! seed from the host. A version that draws one extra number therefore gets other numbers without
//! the host noticing, and may succeed by luck. Such a version fails as often as the failed version
//! does, and the repeated replays detect that.
//!
//! The ids that puts return are varied too. Puts to one queue are matched by position, so a version
//! that adds, drops or swaps a put gets another id, and may also succeed by luck.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use oncue_manager::contract::recording::{Answer, Blob, Recording};
use oncue_manager::contract::replay::IdShift;

/// The maximum number of random seeds with which a failure is replayed to confirm a fix.
const MAX_SEEDS: u32 = 1_000;

/// The number of replays that confirm a fix when the failure happens every time. In each replay,
/// the old plugin version must fail and the new one must succeed with the same random seed. The
/// chance of a false confirmation is at most 4⁻⁵.
const CONSECUTIVE_FAILURES: u32 = 5;

/// The number of reproduced failures that confirm a fix when the failure is intermittent. The old
/// plugin version must fail with this many random seeds, while the new version never fails. The
/// chance of a false confirmation is at most 2⁻¹².
const SCATTERED_FAILURES: u32 = 12;

/// The number of replays that check whether a success depends on an id that the replay invented.
const INVENTED_ID_SEEDS: u32 = 12;

/// The minimum number of random bytes supplied to a replay with a new seed.
///
/// The recording may contain too few. A reused WebAssembly instance seeds its generator before
/// recording starts, whereas the replay's fresh instance must do so again.
const MIN_RANDOM_BYTES: usize = 4 << 10;

/// The maximum offset added to recorded readings of the monotonic clock, in nanoseconds. The offset
/// varies the seeds that handlers derive from the time.
const MAX_MONOTONIC_SHIFT: u64 = 1_000_000;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The name of the runtime module that componentize-py adds to every component that it builds.
const PYTHON_MARKER: &[u8] = b"componentize_py_runtime";

/// The result of replaying a recorded failure with the new plugin version and one random seed.
pub(super) enum Attempt {
    Succeeded,
    /// The replay failed or diverged, for the given reason.
    Failed(String),
}

/// The reason why a successful replay could not be confirmed as a fix.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// The new version fails when it is replayed with other random numbers and clock readings.
    FailsWithOtherSeed(String),
    /// The old plugin version fails so rarely that the new version's successes could be luck.
    RareFailure { seeds: u32, failures: u32 },
    /// The time limit ended the replays before the old plugin version had failed often enough.
    OutOfTime { seeds: u32, failures: u32 },
    /// The old plugin version is not available, so its failure may be rarer than any number of
    /// successes can rule out.
    NoComparison { seeds: u32 },
}

impl fmt::Display for Doubt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailsWithOtherSeed(reason) => write!(
                formatter,
                "with other random numbers, clock readings and message ids, this version does not \
                 succeed ({reason})"
            ),
            Self::RareFailure { seeds, failures } => write!(
                formatter,
                "the failure is too rare to confirm a fix: the original version failed in only \
                 {failures} of {seeds} replays with other random numbers and clock readings"
            ),
            Self::OutOfTime { seeds, failures } => write!(
                formatter,
                "the time limit ended the search before a fix was confirmed: the original version \
                 failed in {failures} of {seeds} replays with other random numbers and clock \
                 readings, and {SCATTERED_FAILURES} failures are needed; this version succeeded \
                 in all of those replays"
            ),
            Self::NoComparison { seeds } => write!(
                formatter,
                "this version succeeds with {seeds} other random seeds and clock offsets, but a \
                 rare failure could still be missed; to compare the two versions, copy the plugin \
                 version that failed into this folder as failed.wasm"
            ),
        }
    }
}

/// Returns whether the recorded handler may have seeded a random number generator, which is the
/// case if it read random bytes or a clock. A recording that carries notes may be incomplete, so
/// it also returns true.
pub(super) fn may_be_seeded(recording: &Recording) -> bool {
    !(recording.random.0.is_empty()
        && recording.clocks.wall.is_empty()
        && recording.clocks.monotonic.is_empty()
        && recording.notes.is_empty())
}

/// Returns whether a put returned a message id to the recorded handler.
pub(super) fn received_ids(recording: &Recording) -> bool {
    (recording.calls.iter()).any(|entry| matches!(entry.answer, Answer::Id(_)))
}

/// Returns a warning for the success of `component`, a new build, if it is a Python component.
///
/// CPython picks its hash seed during the build, and componentize-py does not pass `PYTHONHASHSEED`
/// on. The seed is part of the snapshot, so a replay can neither restore nor vary it.
pub(super) fn hash_seed_note(component: &[u8]) -> Option<String> {
    let mut windows = component.windows(PYTHON_MARKER.len());
    windows.any(|bytes| bytes == PYTHON_MARKER).then(|| {
        "each Python build has its own hash seed, which a replay cannot vary; if the failure \
         depends on the order of a set or on hash(), this build may succeed by chance, even with \
         unchanged source; use sorted() wherever the order of a set matters"
            .to_owned()
    })
}

/// Returns a copy of the recording that gives the handler different random numbers. The random
/// bytes are replaced. The clock readings are shifted, in case the handler seeds its generator from
/// the time. The ids that puts return are shifted too.
pub(super) fn reseeded(recording: &Recording, seed: u32) -> Recording {
    let number = |index: usize| {
        let mut hasher = DefaultHasher::new();
        (recording.time.0, seed, index).hash(&mut hasher);
        hasher.finish()
    };
    let length = recording.random.0.len().max(MIN_RANDOM_BYTES);
    let bytes = (1..).flat_map(|index| number(index).to_le_bytes());
    let mut copy = recording.clone();
    copy.random = Blob(bytes.take(length).collect());
    for reading in &mut copy.clocks.wall {
        *reading = reading.saturating_add(wall_shift(seed, number(0)));
    }
    for reading in &mut copy.clocks.monotonic {
        *reading = reading.saturating_add(number(0) % MAX_MONOTONIC_SHIFT);
    }
    shift_ids(&mut copy);
    copy
}

/// Shifts the ids that puts returned, wherever they occur in the recorded calls. A later call may
/// contain such an id, for example as the correlation id of a get and of its reply.
fn shift_ids(recording: &mut Recording) {
    let shift = IdShift::of(recording);
    let ids: BTreeMap<String, String> = (recording.calls.iter())
        .filter_map(|entry| match entry.answer {
            Answer::Id(id) => Some((id.to_string(), shift.apply(id).to_string())),
            _ => None,
        })
        .collect();
    if ids.is_empty() {
        return;
    }
    let text = serde_json::to_string(&recording.calls).expect("calls can be written as JSON");
    let is_separator = |letter: char| !letter.is_ascii_hexdigit();
    let mut shifted = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_separator) {
        let digits = piece.trim_end_matches(is_separator);
        shifted.push_str(ids.get(digits).map_or(digits, String::as_str));
        shifted.push_str(&piece[digits.len()..]);
    }
    recording.calls = serde_json::from_str(&shifted).expect("only ids were replaced");
}

/// Checks that the new version also succeeds if its unrecorded puts return other ids.
pub(super) fn check_invented_ids(
    new_version: impl Fn(u32) -> Attempt,
    is_out_of_time: impl Fn() -> bool,
) -> Result<(), Doubt> {
    for seed in (1..=INVENTED_ID_SEEDS).take_while(|_| !is_out_of_time()) {
        if let Attempt::Failed(reason) = new_version(seed) {
            return Err(Doubt::FailsWithOtherSeed(reason));
        }
    }
    Ok(())
}

/// Returns the offset of the wall clock for `seed`, in nanoseconds. Each seed has a second of its
/// own, because `srand(time(NULL))` ignores anything smaller.
fn wall_shift(seed: u32, random: u64) -> u64 {
    u64::from(seed) * 2 * NANOS_PER_SECOND + random % NANOS_PER_SECOND
}

/// Replays the original and the new version with different seeds, until the new version's success
/// is unlikely to be chance. Returns the number of seeds with which the new version succeeded.
///
/// `old_version_fails` is `None` if the original version is not available.
pub(super) fn confirm(
    new_version: impl Fn(u32) -> Attempt,
    old_version_fails: Option<impl Fn(u32) -> bool>,
    is_out_of_time: impl Fn() -> bool,
) -> Result<u32, Doubt> {
    let (mut seeds, mut failures) = (0, 0);
    // A failure at the deadline is slow to repeat, so consecutive failures have no time limit.
    while seeds < MAX_SEEDS && (failures == seeds || !is_out_of_time()) {
        seeds += 1;
        if let Attempt::Failed(reason) = new_version(seeds) {
            return Err(Doubt::FailsWithOtherSeed(reason));
        }
        failures += u32::from(old_version_fails.as_ref().is_some_and(|fails| fails(seeds)));
        let needed = match failures == seeds {
            true => CONSECUTIVE_FAILURES,
            false => SCATTERED_FAILURES,
        };
        if failures >= needed {
            return Ok(seeds);
        }
    }
    match old_version_fails {
        Some(_) if seeds < MAX_SEEDS => Err(Doubt::OutOfTime { seeds, failures }),
        Some(_) => Err(Doubt::RareFailure { seeds, failures }),
        None => Err(Doubt::NoComparison { seeds }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABSENT: Option<fn(u32) -> bool> = None;

    fn fixed(_seed: u32) -> Attempt {
        Attempt::Succeeded
    }

    fn fails_every(period: u32) -> Option<impl Fn(u32) -> bool> {
        Some(move |seed: u32| seed.is_multiple_of(period))
    }

    #[test]
    fn only_a_python_build_gets_a_note_about_its_hash_seed() {
        let note = hash_seed_note(b"\0asm libcomponentize_py_runtime.so");
        assert!(note.is_some_and(|note| note.contains("hash seed")));
        assert_eq!(hash_seed_note(b"\0asm quickjs"), None);
    }

    #[test]
    fn no_two_seeds_read_the_same_second() {
        let second = |seed, random| (999_999_999 + wall_shift(seed, random)) / NANOS_PER_SECOND;
        assert!(second(1, 0) > 0);
        assert!((1..MAX_SEEDS).all(|seed| second(seed, 999_999_999) < second(seed + 1, 0)));
    }

    #[test]
    fn a_fix_is_confirmed_once_the_failed_version_has_failed_often_enough() {
        assert_eq!(confirm(fixed, fails_every(1), || true), Ok(5));
        assert_eq!(confirm(fixed, fails_every(64), || false), Ok(768));
    }

    #[test]
    fn a_version_that_only_draws_other_numbers_is_not_confirmed() {
        let shifted = |seed: u32| match seed % 64 {
            63 => Attempt::Failed("unlucky".to_owned()),
            _ => Attempt::Succeeded,
        };
        let doubt = Err(Doubt::FailsWithOtherSeed("unlucky".to_owned()));
        assert_eq!(confirm(shifted, fails_every(64), || false), doubt);
        assert_eq!(confirm(shifted, ABSENT, || false), doubt);
    }

    #[test]
    fn a_search_that_runs_out_of_time_does_not_call_the_failure_rare() {
        let (seeds, failures) = (3, 2);
        let doubt = Doubt::OutOfTime { seeds, failures };
        assert!(doubt.to_string().contains("time limit"));
        let fails_twice = Some(|seed: u32| seed <= 2);
        assert_eq!(confirm(fixed, fails_twice, || true), Err(doubt));
    }

    #[test]
    fn every_doubt_names_both_varied_inputs() {
        let (seeds, failures) = (15, 6);
        for doubt in [
            Doubt::FailsWithOtherSeed(String::new()),
            Doubt::RareFailure { seeds, failures },
            Doubt::OutOfTime { seeds, failures },
            Doubt::NoComparison { seeds },
        ] {
            let note = doubt.to_string();
            assert!(note.contains("random") && note.contains("clock"), "{note}");
        }
    }

    #[test]
    fn too_little_evidence_confirms_nothing() {
        let (seeds, failures) = (MAX_SEEDS, 2);
        assert_eq!(
            confirm(fixed, fails_every(500), || false),
            Err(Doubt::RareFailure { seeds, failures })
        );
        assert_eq!(
            confirm(fixed, ABSENT, || true),
            Err(Doubt::NoComparison { seeds: 1 })
        );
        assert_eq!(
            confirm(fixed, ABSENT, || false),
            Err(Doubt::NoComparison { seeds })
        );
    }
}
