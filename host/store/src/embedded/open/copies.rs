//! Protects a store that has gone back in time, such as an older copy of its directory.

use super::recovery::Opened;
use crate::embedded::options::EmbeddedOptions;

/// The maximum number of commit numbers that a start skips. Revisions stay exact as JSON numbers
/// (below 2^53) for ten million starts.
const COMMIT_SKIP_MAX: u64 = 1 << 30;

/// The maximum number of sequence numbers that a start skips, which is an eighth of its range.
const SEQUENCE_SKIP_MAX: u64 = 1 << 37;

/// Advances the counters of a store by random amounts, if the options ask for it.
///
/// A store cannot always tell that it has lost its newest commits, and never knows which numbers
/// they used. Stored revisions and ids are not changed, so they stay valid across a restart.
pub(crate) fn randomize_counters(opened: &mut Opened, options: &EmbeddedOptions) {
    if options.randomizes_counters {
        let mut random = options.random.fork();
        opened.progress.commit += random.u64(..COMMIT_SKIP_MAX);
        opened.first_fresh += random.u64(..SEQUENCE_SKIP_MAX);
    }
}
