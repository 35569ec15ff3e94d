//! Recovers a store at startup: replays the log, refuses or accepts any losses, and claims the log
//! for writing. Nothing is written until the losses are known.

use std::io;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::{copies, load};
use crate::embedded::batch::Progress;
use crate::embedded::directory::archive::Harm;
use crate::embedded::directory::witness::Witness;
use crate::embedded::directory::{DataDir, FORMAT, Marker};
use crate::embedded::engine::{Change, Engine, WriteFault};
use crate::embedded::format::codec::{FlushRow, FormatRow, Record, encode};
use crate::embedded::format::layout::{
    self, FLUSH_KEY, FORMAT_KEY, OPENING_KEY, PAST_ALL_KEYS, SEQUENCE_BITS, Space,
};
use crate::embedded::index::Index;
use crate::embedded::options::{EmbeddedOptions, OpenError};
use crate::embedded::repair::losses::{self, SuspectKeyspaces};
use crate::embedded::repair::rebuild;
use crate::log::{Anchor, FileLog, Findings, is_segment};
use crate::tables::Tables;
use crate::{Recovered, fail_point};

/// The amount by which the store's startup count is raised after data loss.
///
/// Message ids contain the startup count, and the record of recent startups may have been lost too.
/// Skipping ahead avoids reusing their message ids.
pub(crate) const LOST_OPENINGS_MAX: u32 = 256;

/// The minimum number of write-ahead log files per `layer_bytes` of data, which caps the size of
/// each file.
///
/// Log space is freed only by deleting whole files. The cap ensures that every memtable flush frees
/// at least one.
const FILES_PER_LAYER: u64 = 2;

/// The size at which the log starts a new file, in bytes. It is small because deleting a file
/// stalls syncs, by about a millisecond per MiB on a disk that discards freed blocks.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// A recovered store whose threads have not been started yet.
pub(crate) struct Opened {
    pub(crate) engine: Engine,
    pub(crate) index: Index,
    pub(crate) progress: Progress,
    pub(crate) recovered: Recovered,
    pub(crate) first_fresh: u64,
}

pub(crate) fn open(
    dir: &DataDir,
    tables: Arc<dyn Tables>,
    options: &EmbeddedOptions,
) -> Result<Opened, OpenError> {
    let disk = |error| dir.disk_error(error);
    let damaged = |error| dir.store_error(error);
    let (engine, findings, suspects) = replay(dir, tables, options)?;
    let rebuilds = options.accept_loss || dir.has(Marker::Rebuilding).map_err(disk)?;
    dir.refuse_losses(&findings.losses, rebuilds)?;
    for remark in &findings.remarks {
        tracing::warn!("{remark}");
    }
    let seen: u32 = engine.meta(OPENING_KEY).map_err(damaged)?;
    let mut opening = match rebuilds {
        true => {
            let indexes = &suspects.outdated_indexes;
            dir.archive
                .report_as(Harm::IndexOnly, indexes)
                .map_err(disk)?;
            dir.archive.report(&findings.losses).map_err(disk)?;
            accept_loss(dir, &engine, seen, &suspects, random_u32(options))?
        }
        false => claim(dir, &engine, seen)?,
    };
    if options.is_put_back {
        opening = copies::mark_restored(dir, &engine, opening, random_u32(options))?;
    }
    let origin = match stored(dir, engine.tables.as_ref(), FORMAT_KEY)? {
        Some(FormatRow { origin, .. }) => origin,
        // The origin was lost with a damaged table. Any value that no other store uses will do.
        None => random_u32(options),
    };
    let unclean = dir.has(Marker::Running).map_err(disk)?;
    let mut recovered = Recovered {
        origin,
        unclean,
        ..Recovered::default()
    };
    let (index, progress) =
        load::load(&engine, options.window_rows, &mut recovered).map_err(damaged)?;
    dir.set(Marker::Running).map_err(disk)?;
    Ok(Opened {
        engine,
        index,
        progress,
        recovered,
        first_fresh: u64::from(opening) << SEQUENCE_BITS,
    })
}

/// Recovers the store's state by opening `tables` and replaying the write-ahead log into the
/// memtable.
///
/// Returns the storage engine with all readable data, the problems found, and the keyspaces that
/// may be inconsistent.
pub(crate) fn replay(
    dir: &DataDir,
    tables: Arc<dyn Tables>,
    options: &EmbeddedOptions,
) -> Result<(Engine, Findings, SuspectKeyspaces), OpenError> {
    let disk = |error| dir.disk_error(error);
    if let Some(path) = &options.witness {
        Witness::check_owner(path).map_err(|error| OpenError::Witness {
            path: path.clone(),
            error,
        })?;
    }
    let mut losses = Vec::new();
    let flushed = match stored(dir, tables.as_ref(), FLUSH_KEY)? {
        Some(flushed) => flushed,
        None if FileLog::is_unused(dir.disk.as_ref()).map_err(disk)? => {
            begin_log(dir, tables.as_ref(), options)?
        }
        None => {
            losses.push(
                "the write-ahead log's checkpoint is missing from the directory \"tables/meta\""
                    .to_owned(),
            );
            let Anchor { salt, start } = Anchor::recover(dir.disk.as_ref()).map_err(disk)?;
            FlushRow {
                salt: salt.unwrap_or_else(|| random_u32(options)),
                position: start,
                ..FlushRow::default()
            }
        }
    };
    let log = Arc::new(file_log(dir, flushed.salt, options));
    let engine = Engine::new(log, tables, &flushed, options.layer_bytes);
    let mut findings = engine.replay().map_err(|error| dir.read_error(error))?;
    let (end, newest) = (findings.end.number, flushed.newest);
    if findings.losses.is_empty() && end < newest {
        losses.push(format!(
            "the log's newest batches are missing. The log ends with batch {end}, but should reach \
             batch {newest}"
        ));
    }
    let mut suspects = compare_tables(dir, &engine, &flushed, &mut losses).map_err(disk)?;
    let superseded = find_superseded(dir, &engine, options);
    suspects.lacks_commits = !findings.losses.is_empty() || end < newest || superseded.is_some();
    findings.losses.extend(losses);
    findings.losses.extend(superseded);
    if let Some(path) = options
        .witness
        .as_ref()
        .filter(|_| findings.losses.is_empty())
    {
        let loss = Witness::find_loss(path, &engine, &mut findings.remarks);
        let loss = loss.map_err(|error| OpenError::Witness {
            path: path.clone(),
            error,
        });
        findings.losses.extend(loss?);
        suspects.lacks_commits = !findings.losses.is_empty();
    }
    // Added last, so that an outdated index does not suppress the check for lost commits.
    findings
        .losses
        .extend_from_slice(&suspects.outdated_indexes);
    Ok((engine, findings, suspects))
}

/// Returns an error message if this store is outdated because a newer store has replaced it, for
/// example in a restore. A store is outdated if its id is listed in `options.superseded`.
fn find_superseded(dir: &DataDir, engine: &Engine, options: &EmbeddedOptions) -> Option<String> {
    if options.superseded.is_empty() {
        return None;
    }
    // A repair must be able to replace an unreadable row. Other callers fail when they read it.
    let format: FormatRow = stored(dir, engine.tables.as_ref(), FORMAT_KEY).ok()??;
    options.superseded.contains(&format.origin).then(|| {
        "this store is outdated, because it was replaced by a restore or a repair, or was given up \
         with --accept-loss in favour of a newer store. It lacks later puts, and can deliver \
         handled messages again. The best fix is to put the newer store back"
            .to_owned()
    })
}

/// Finds the keyspaces whose files are older or newer than the rest of the store.
///
/// If a mismatch may have lost data, this adds a description to `losses`. Outdated indexes can be
/// rebuilt, so they are described only in the result.
fn compare_tables(
    dir: &DataDir,
    engine: &Engine,
    flushed: &FlushRow,
    losses: &mut Vec<String>,
) -> io::Result<SuspectKeyspaces> {
    // A keyspace is stale if its files predate the last recorded flush. It is ahead if it contains
    // writes that are newer than both the log and the last flush.
    let mut suspects = SuspectKeyspaces::default();
    let known = engine.end().number.max(flushed.newest);
    for space in Space::ALL {
        let name = space.name();
        let expected = flushed.versions.get(space as usize).copied().unwrap_or(0);
        if dir.archive.has(name) {
            // A salvaged tree restarts its version numbers, and its loss has already been reported.
            suspects.stale.insert(space);
        } else if engine.tables.version(space) < expected {
            suspects.stale.insert(space);
            let line = format!("\"tables/{name}\" is older than the other tables");
            match super::trees::risk(space) {
                Some(_) => losses.push(line),
                None => suspects.outdated_indexes.push(line),
            }
        }
        let batch = engine.tables.newest_batch(space)?;
        if batch > known {
            suspects.ahead.insert(space);
            losses.push(format!(
                "some commits are incomplete. The table \"tables/{name}\" is newer than the log \
                 (it contains batch {batch}, which the log lacks), perhaps because the store was \
                 copied while the host was running"
            ));
        }
    }
    Ok(suspects)
}

fn file_log(dir: &DataDir, salt: u32, options: &EmbeddedOptions) -> FileLog {
    FileLog::new(
        dir.disk.clone(),
        salt,
        options
            .layer_bytes
            .div_ceil(FILES_PER_LAYER)
            .clamp(1, FILE_BYTES_MAX),
    )
}

/// Creates an empty write-ahead log for the LSM trees in `tables`. Returns the initial flush
/// record, which is also saved there.
///
/// That record holds a random salt for the log's checksums. The log and the tables can therefore
/// only be opened together.
fn begin_log(
    dir: &DataDir,
    tables: &dyn Tables,
    options: &EmbeddedOptions,
) -> Result<FlushRow, OpenError> {
    let disk = |error| dir.disk_error(error);
    let format: Option<FormatRow> = stored(dir, tables, FORMAT_KEY)?;
    let origin = format.map_or_else(|| random_u32(options), |format| format.origin);
    let flushed = FlushRow {
        salt: random_u32(options),
        versions: Space::ALL.map(|space| tables.version(space)).to_vec(),
        ..FlushRow::default()
    };
    file_log(dir, flushed.salt, options)
        .create()
        .map_err(disk)?;
    fail_point::abort_at(fail_point::UPGRADE_ABORT);
    let format = FormatRow {
        version: FORMAT,
        origin,
    };
    let rows = [
        (
            FORMAT_KEY.into(),
            Some(encode(Space::Meta, FORMAT_KEY, &format)),
        ),
        (
            FLUSH_KEY.into(),
            Some(encode(Space::Meta, FLUSH_KEY, &flushed)),
        ),
    ];
    tables.ingest(Space::Meta, &rows).map_err(disk)?;
    fail_point::abort_at(fail_point::UPGRADE_ABORT);
    Ok(flushed)
}

/// Reads a metadata row directly from the on-disk tables, bypassing the memtable. Use this only for
/// rows that are never written through the write-ahead log.
pub(crate) fn stored<T: DeserializeOwned>(
    dir: &DataDir,
    tables: &dyn Tables,
    key: &[u8],
) -> Result<Option<T>, OpenError> {
    let row = tables.get(Space::Meta, key).map_err(|error| {
        let what = format!("\"tables/meta\" is unreadable ({error})");
        dir.read_error(io::Error::new(error.kind(), what))
    })?;
    row.map(|row| Record::open(Space::Meta, key, row)?.decode(Space::Meta, key))
        .transpose()
        .map_err(|error| dir.store_error(error))
}

/// Makes this process the log's only writer, and durably increments the store's count of startups.
/// Returns the new count, from which message ids are derived.
///
/// The result is higher than `seen`, which must be the highest count that the caller has found in
/// the store.
fn claim(dir: &DataDir, engine: &Engine, seen: u32) -> Result<u32, OpenError> {
    let opening = engine
        .log
        .claim(seen)
        .map_err(|error| dir.disk_error(error))?;
    let row = [opening_row(opening)];
    let written = match engine.write_unflushed(row.clone()) {
        Err(WriteFault::Write(_)) => {
            dir.drop_ballast();
            engine.write_unflushed(row)
        }
        written => written,
    };
    written.map_err(|fault| dir.store_error(fault.into()))?;
    Ok(opening)
}

pub(crate) fn opening_row(opening: u32) -> Change {
    let row = encode(Space::Meta, OPENING_KEY, &opening);
    ((Space::Meta, OPENING_KEY.into()), Some(row))
}

/// Repairs a store that has lost data, reports the losses, and opens the log for writing. The store
/// gets the new id `origin`.
///
/// Returns the store's new count of startups, from which message ids are derived.
fn accept_loss(
    dir: &DataDir,
    engine: &Engine,
    seen: u32,
    suspects: &SuspectKeyspaces,
    origin: u32,
) -> Result<u32, OpenError> {
    // The store cannot keep its old id, because it may have forgotten which messages it sent to or
    // received from other queue managers.
    let disk = |error| dir.disk_error(error);
    tracing::warn!("accepting data loss; rebuilding all indexes and counts");
    let damaged = |error| dir.store_error(error);
    let lost = losses::find_losses(engine, suspects, &dir.archive).map_err(damaged)?;
    for name in dir.disk.list().map_err(disk)? {
        if is_segment(&name) && !dir.archive.has(&name) {
            dir.archive
                .keep(&name, |to| std::fs::hard_link(dir.path().join(&name), to))
                .map_err(disk)?;
        }
    }
    dir.set(Marker::Rebuilding).map_err(disk)?;
    let lost_openings = if dir.archive.lines().is_empty() {
        0
    } else {
        LOST_OPENINGS_MAX
    };
    let seen = seen.max(last_opening_with_messages(engine));
    let opening = claim(dir, engine, seen.saturating_add(lost_openings))?;
    let may_be_outdated = suspects.has(Space::Meta) || suspects.has(Space::State);
    if may_be_outdated || suspects.lacks_commits || !suspects.ahead.is_empty() {
        // This precedes the rebuild, because a resumed repair may no longer see the damage.
        let marked = engine.write_unflushed([copies::unchecked_repair_row()]);
        marked.map_err(|fault| dir.store_error(fault.into()))?;
    }
    rebuild::rebuild(engine, &lost, suspects, &dir.archive).map_err(damaged)?;
    engine.forget_damage();
    for space in Space::ALL {
        let end = engine.end().number;
        engine.tables.set_newest_batch(space, end).map_err(disk)?;
    }
    if dir.archive.lines().is_empty() {
        tracing::warn!(
            "--accept-loss was given, but this store shows no sign of loss. The check cannot \
             detect messages that were only in another store, such as one that this store \
             replaced. Omit --accept-loss at the next start"
        );
    }
    let marked = engine.write_unflushed([copies::loss_accepted_row()]);
    marked.map_err(|fault| dir.store_error(fault.into()))?;
    renew_origin(engine, origin).map_err(disk)?;
    dir.clear_damage_mark();
    dir.clear(Marker::Rebuilding).map_err(disk)?;
    dir.archive.finish().map_err(disk)?;
    Ok(opening)
}

/// Replaces the id of the store.
pub(super) fn renew_origin(engine: &Engine, origin: u32) -> io::Result<()> {
    let format = FormatRow {
        version: FORMAT,
        origin,
    };
    let row = encode(Space::Meta, FORMAT_KEY, &format);
    let rows = [(FORMAT_KEY.into(), Some(row))];
    engine.tables.ingest(Space::Meta, &rows)
}

/// Returns how many times the store had been opened when its newest remaining message was put, or 0
/// if that is unknown.
///
/// A repair uses this as a lower bound, in case the stored count was lost.
fn last_opening_with_messages(engine: &Engine) -> u32 {
    // The count forms the high bits of every sequence number, so read it from the newest message.
    let mut bodies = engine.view().scan(Space::Body, &[], PAST_ALL_KEYS);
    let last = bodies.next_back().and_then(Result::ok);
    let sequence = last.and_then(|(key, _)| layout::first_number(&key));
    sequence.map_or(0, |sequence| (sequence >> SEQUENCE_BITS) as u32)
}

/// Returns a random non-zero number. Two stores get the same one with a probability of one in four
/// billion.
fn random_u32(options: &EmbeddedOptions) -> u32 {
    u32::try_from(options.random.secret() >> 96)
        .unwrap_or(1)
        .max(1)
}
