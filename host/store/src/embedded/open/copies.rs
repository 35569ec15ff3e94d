//! Protects a store that has gone back in time, such as an older copy of its directory.

use oncue_core::unit_of_work::RecordKind;

use super::recovery::{Opened, opening_row, renew_origin, stored};
use crate::backup::{LOSS_ACCEPTED_ROW, RESTORED_ROW, UNCHECKED_REPAIR_ROW};
use crate::embedded::directory::DataDir;
use crate::embedded::engine::{Change, Engine};
use crate::embedded::format::codec::{FormatRow, seal};
use crate::embedded::format::layout::{self, FORMAT_KEY, Space};
use crate::embedded::options::{EmbeddedOptions, OpenError};

/// The number of startups that a restored store skips, so that it does not reuse the original
/// store's sequence numbers. The startup count forms the high bits of every sequence number.
///
/// The original may have restarted and put more messages after the backup. Those messages can then
/// keep their ids if they are recovered later from a handler's database.
pub(crate) const LATER_OPENINGS_MAX: u32 = 1024;

/// The maximum random amount that is added to the commit number at each startup. The addition keeps
/// an older copy of the store from reusing commit numbers.
///
/// Commit numbers appear in JSON as revisions of plugin state, so they must stay below 2^53. This
/// limit allows about ten million startups.
const COMMIT_SKIP_MAX: u64 = 1 << 30;

/// The maximum random amount that is added to the message sequence number at each startup. The
/// addition keeps an older copy of the store from reusing message ids.
///
/// This is an eighth of the 2^40 sequence numbers that are available between two startups.
const SEQUENCE_SKIP_MAX: u64 = 1 << 37;

/// Advances the store's commit number and sequence number by random amounts, if the
/// `randomizes_counters` option is set.
///
/// If a store is silently replaced by an older copy, the copy would reissue message ids and plugin
/// state revisions that were already used. The random jump makes that unlikely. Existing ids and
/// revisions stay valid.
pub(crate) fn randomize_counters(opened: &mut Opened, options: &EmbeddedOptions) {
    if options.randomizes_counters {
        let mut random = options.random.fork();
        opened.progress.commit += random.u64(..COMMIT_SKIP_MAX);
        opened.first_fresh += random.u64(..SEQUENCE_SKIP_MAX);
    }
}

/// Marks the store as restored from a backup, and gives it the new id `origin`. Use this if its
/// directory was replaced by a file-level copy.
///
/// The log must already have been opened for writing with `claim`. `opening` is the startup count
/// that `claim` returned, and the result is the count to use instead.
pub(super) fn mark_restored(
    dir: &DataDir,
    engine: &Engine,
    opening: u32,
    origin: u32,
) -> Result<u32, OpenError> {
    // Sequence numbers are derived from the startup count. Raising it keeps new messages from
    // reusing the original store's numbers.
    let write = |row: Change| {
        let written = engine.write_unflushed([row]);
        written.map_err(|fault| dir.store_error(fault.into()))
    };
    let format: Option<FormatRow> = stored(dir, engine.tables.as_ref(), FORMAT_KEY)?;
    let original = format.map_or(0, |format| format.origin).to_string();
    write(host_record(RESTORED_ROW, original.as_bytes()))?;
    renew_origin(engine, origin).map_err(|error| dir.disk_error(error))?;
    // This comes last, so that starts which keep failing do not use up the count.
    let opening = opening.saturating_add(LATER_OPENINGS_MAX);
    write(opening_row(opening))?;
    Ok(opening)
}

/// Returns the write that marks the store as having been opened with `--accept-loss`. The mark
/// tells the queue manager at startup that commits may be missing.
pub(crate) fn loss_accepted_row() -> Change {
    host_record(LOSS_ACCEPTED_ROW, LOSS_ACCEPTED)
}

/// The value stored under [`LOSS_ACCEPTED_ROW`] when an operator has chosen to continue despite
/// possible data loss.
pub(crate) const LOSS_ACCEPTED: &[u8] = b"true";

/// Returns the write that tells the queue manager that definitions may be missing or outdated.
pub(crate) fn unchecked_repair_row() -> Change {
    host_record(UNCHECKED_REPAIR_ROW, b"true")
}

fn host_record(name: &str, value: &[u8]) -> Change {
    let key = layout::record(RecordKind::Host, name);
    let row = seal(Space::Meta, &key, &[value]);
    ((Space::Meta, key.as_slice().into()), Some(row))
}
