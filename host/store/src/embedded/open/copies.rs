//! Protects a store that has gone back in time, such as an older copy of its directory.

use oncue_core::unit_of_work::RecordKind;

use super::recovery::{Opened, opening_row, renew_origin, stored};
use crate::backup::RESTORED_ROW;
use crate::embedded::directory::DataDir;
use crate::embedded::engine::{Change, Engine};
use crate::embedded::format::codec::{FormatRow, seal};
use crate::embedded::format::layout::{self, FORMAT_KEY, Space};
use crate::embedded::options::{EmbeddedOptions, OpenError};

/// The amount added to the store's startup count by a restore. The original store may have been
/// started again after the backup, and a handler's database can bring back the puts of those runs.
/// They can keep their ids only if the restored store never issues the same sequence numbers.
pub(crate) const LATER_OPENINGS_MAX: u32 = 1024;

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

/// Turns a copy that was put back into a restored store with the id `origin`, and returns its new
/// startup count. The log must have been claimed with the count `opening`.
pub(super) fn mark_restored(
    dir: &DataDir,
    engine: &Engine,
    opening: u32,
    origin: u32,
) -> Result<u32, OpenError> {
    let write = |row: Change| {
        let written = engine.write_unflushed([row]);
        written.map_err(|fault| dir.store_error(fault.into()))
    };
    let format: Option<FormatRow> = stored(dir, engine.tables.as_ref(), FORMAT_KEY)?;
    let original = format.map_or(0, |format| format.origin).to_string();
    let key = layout::record(RecordKind::Host, RESTORED_ROW);
    let row = seal(Space::Meta, &key, &[original.as_bytes()]);
    write(((Space::Meta, key.as_slice().into()), Some(row)))?;
    renew_origin(engine, origin).map_err(|error| dir.disk_error(error))?;
    // This comes last, so that starts which keep failing do not use up the count.
    let opening = opening.saturating_add(LATER_OPENINGS_MAX);
    write(opening_row(opening))?;
    Ok(opening)
}
