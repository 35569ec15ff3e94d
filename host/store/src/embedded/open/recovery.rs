//! From tables and a log to an open store: the log is replayed, losses are refused or accepted, and
//! the log is claimed. Nothing is written before the losses are known.

use std::io;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::load;
use crate::embedded::batch::Progress;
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

/// Openings that are passed over after a loss, which may have taken the count of some with it.
pub(crate) const LOST_OPENINGS_MAX: u32 = 256;

/// Files of the log that make up a layer, at least. Only whole files are cut.
const FILES_PER_LAYER: u64 = 2;

/// No file of the log goes on past so many bytes. Syncs wait while one is deleted: on a disk that
/// is told of freed blocks, about a millisecond for each MiB.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// An open store, before its threads run.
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
    let opening = match rebuilds {
        true => {
            dir.archive.report(&findings.losses).map_err(disk)?;
            accept_loss(dir, &engine, seen, &suspects, random_u32(options))?
        }
        false => claim(dir, &engine, seen)?,
    };
    let origin = match stored(dir, engine.tables.as_ref(), FORMAT_KEY)? {
        Some(FormatRow { origin, .. }) => origin,
        // It went with a damaged table. Any origin will do that no other store has.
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

/// Returns an engine that shows all that can be read, and a description of what cannot.
pub(crate) fn replay(
    dir: &DataDir,
    tables: Arc<dyn Tables>,
    options: &EmbeddedOptions,
) -> Result<(Engine, Findings, SuspectKeyspaces), OpenError> {
    let disk = |error| dir.disk_error(error);
    let mut losses = Vec::new();
    let flushed = match stored(dir, tables.as_ref(), FLUSH_KEY)? {
        Some(flushed) => flushed,
        None if FileLog::is_unused(dir.disk.as_ref()).map_err(disk)? => {
            begin_log(dir, tables.as_ref(), options)?
        }
        None => {
            losses.push("\"tables/meta\" has lost its position in the log".to_owned());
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
            "the log ends with batch {end}, and the tables know of batch {newest}"
        ));
    }
    let suspects = compare_tables(dir, &engine, &flushed, &mut losses).map_err(disk)?;
    findings.losses.extend(losses);
    Ok((engine, findings, suspects))
}

/// Finds the keyspaces that are older than meta, or newer than both meta and the log.
fn compare_tables(
    dir: &DataDir,
    engine: &Engine,
    flushed: &FlushRow,
    losses: &mut Vec<String>,
) -> io::Result<SuspectKeyspaces> {
    let mut suspects = SuspectKeyspaces::default();
    let known = engine.end().number.max(flushed.newest);
    for space in Space::ALL {
        let name = space.name();
        let expected = flushed.versions.get(space as usize).copied().unwrap_or(0);
        if dir.archive.has(name) {
            // A salvaged tree counts its versions anew, and its loss is reported already.
            suspects.stale.insert(space);
        } else if engine.tables.version(space) < expected {
            suspects.stale.insert(space);
            losses.push(format!("\"tables/{name}\" is older than the other tables"));
        }
        let batch = engine.tables.newest_batch(space)?;
        if batch > known {
            suspects.ahead.insert(space);
            losses.push(format!(
                "\"tables/{name}\" is newer than the log (it was written at batch {batch}), as in \
                 a copy of a running host's files; its commits are incomplete"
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

/// Makes an empty log, then ties the tables to it. From then on neither opens without the other.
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

/// A row of meta that is never in the log.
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

/// Answers the number of this opening. It is durable before any of its sequences is given out.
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

/// Claims the log, makes the store agree with what is left, and says what that has cost. The
/// store gets a new origin: what it has sent to other managers or had from them is in doubt.
fn accept_loss(
    dir: &DataDir,
    engine: &Engine,
    seen: u32,
    suspects: &SuspectKeyspaces,
    origin: u32,
) -> Result<u32, OpenError> {
    let disk = |error| dir.disk_error(error);
    tracing::warn!("a loss is accepted; indexes and counts are made anew");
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
    rebuild::rebuild(engine, &lost, &dir.archive).map_err(damaged)?;
    engine.forget_damage();
    for space in Space::ALL {
        let end = engine.end().number;
        engine.tables.set_newest_batch(space, end).map_err(disk)?;
    }
    if dir.archive.lines().is_empty() {
        tracing::warn!("every message that was counted is there; leave --accept-loss out again");
    }
    let format = FormatRow {
        version: FORMAT,
        origin,
    };
    engine
        .tables
        .ingest(
            Space::Meta,
            &[(
                FORMAT_KEY.into(),
                Some(encode(Space::Meta, FORMAT_KEY, &format)),
            )],
        )
        .map_err(disk)?;
    dir.clear(Marker::Rebuilding).map_err(disk)?;
    dir.archive.finish().map_err(disk)?;
    Ok(opening)
}

/// Returns the opening in which the newest message was put. Meta may have lost the count.
fn last_opening_with_messages(engine: &Engine) -> u32 {
    let mut bodies = engine.view().scan(Space::Body, &[], PAST_ALL_KEYS);
    let last = bodies.next_back().and_then(Result::ok);
    let sequence = last.and_then(|(key, _)| layout::first_number(&key));
    sequence.map_or(0, |sequence| (sequence >> SEQUENCE_BITS) as u32)
}

/// A number that two stores share with a chance of one in four thousand million.
fn random_u32(options: &EmbeddedOptions) -> u32 {
    u32::try_from(options.random.secret() >> 96)
        .unwrap_or(1)
        .max(1)
}
