//! Prepares a replay in which time passes at its real rate.
//!
//! A replay supplies the recorded clock readings in order. A version that reads the clock once
//! more, for example for a log line, therefore measures its intervals between other readings. An
//! interval that caused the failure can then shrink to nothing, although the bug is still there.

use oncue_manager::contract::recording::Recording;

/// Returns a copy of the recording whose clocks run freely after their first reading. Returns
/// `None` if the recording has no interval that an extra reading could hide.
pub(super) fn running(recording: &Recording) -> Option<Recording> {
    let clocks = &recording.clocks;
    (clocks.wall.len() > 1 || clocks.monotonic.len() > 1).then(|| {
        let mut copy = recording.clone();
        copy.clocks.wall.truncate(1);
        copy.clocks.monotonic.truncate(1);
        copy
    })
}
