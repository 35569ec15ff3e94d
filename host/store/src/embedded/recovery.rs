//! From a directory to an open store: what is checked, what is read, what is made durable before
//! anything is served.
//!
//! Read are the queue rows, the definition rows and the marks: as many rows as there are queues and
//! definitions, never as many as there are messages. What of the journal is made durable anew, and
//! why, stands in `journal.rs`.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::{Bytes, BytesMut};
use fjall::Snapshot;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::RecordKind;

use super::codec::{Cursors, FormatRow, MarkRow, MetaMarkRow, QueueRow, corrupt, encode};
use super::engine::{Engine, WriteFault, io_error, is_damage};
use super::engine_files::{self, Flaw};
use super::guard::{Arrival, DataDir, FORMAT, HighWater};
use super::index::{Index, Lane, Queue};
use super::journal::JournalBackup;
use super::journal_check;
use super::layout::{self, QueueNo, Space};
use super::options::{EmbeddedOptions, OpenError};
use super::plan::Progress;
use super::rebuild;
use super::window::Window;
use crate::{Recovered, StoreError};

/// Each opening of the store has its own range of sequences, of two to the power of this.
const SEQUENCE_BITS: u32 = 40;

const NO_FORMAT_ROW: &str = "the engine has no format row: its first journal is missing";

/// An open store, before its threads run.
pub(super) struct Opened {
    pub(super) engine: Engine,
    pub(super) index: Index,
    pub(super) progress: Progress,
    pub(super) recovered: Recovered,
    pub(super) first_fresh: u64,
    pub(super) opening: u32,
    pub(super) rows_read: Arc<AtomicU64>,
}

/// Opens a directory. When it fails, the journals are put back as they were.
pub(super) fn open(path: &Path, options: &EmbeddedOptions) -> Result<(DataDir, Opened), OpenError> {
    let arrival = DataDir::enter(path, options)?;
    let dir = &arrival.dir;
    if !arrival.is_new {
        check_files(dir)?;
    }
    let kept = set_journals_aside(&arrival).map_err(|error| disk(dir, error))?;
    match open_engine(&arrival, options, &kept) {
        Ok(opened) => {
            kept.forget().map_err(|error| disk(dir, error))?;
            dir.end_rebuild().map_err(|error| disk(dir, error))?;
            Ok((arrival.dir, opened))
        }
        Err(error) => {
            if dir.watch.failure().is_some() {
                dir.mark_sync_failed();
            }
            if !arrival.is_new
                && let Err(fault) = kept.put_back()
            {
                tracing::error!(%fault, "the journals cannot be put back; they end in .kept");
            }
            Err(error)
        }
    }
}

/// Refuses an engine's folder that the engine would damage further.
pub(super) fn check_files(dir: &DataDir) -> Result<(), OpenError> {
    match engine_files::check(&dir.engine_path()).map_err(|error| disk(dir, error))? {
        None => Ok(()),
        Some(Flaw::Stray(path)) => Err(OpenError::Stray { path }),
        Some(Flaw::Broken(file)) => {
            let file = file.strip_prefix(dir.path()).unwrap_or(&file).display();
            Err(beyond_repair(
                dir,
                format!("\"{file}\" is missing or damaged"),
            ))
        }
    }
}

/// Copies the journals. On a full disk the store must open all the same, so that gets make room:
/// then without copies, unless the last end was a failed sync, after which the originals are not
/// to be trusted.
fn set_journals_aside(arrival: &Arrival) -> io::Result<JournalBackup> {
    let dir = &arrival.dir;
    if dir.free_bytes().is_ok_and(|free| dir.is_full(free)) {
        dir.drop_ballast();
    }
    match JournalBackup::set_aside(&dir.engine_path()) {
        Err(error) if error.kind() == io::ErrorKind::StorageFull && !arrival.sync_failed => {
            tracing::warn!("the disk is full; the journals are opened without a copy of them");
            JournalBackup::without_copies(&dir.engine_path())
        }
        result => result,
    }
}

fn open_engine(
    arrival: &Arrival,
    options: &EmbeddedOptions,
    kept: &JournalBackup,
) -> Result<Opened, OpenError> {
    let Arrival {
        dir,
        is_new,
        unclean,
        high_water,
        sync_failed: _,
    } = arrival;
    let (is_new, unclean, high_water) = (*is_new, *unclean, *high_water);
    let rows_read = Arc::new(AtomicU64::new(0));
    let cut = check_journals(arrival, options, kept)?;
    let (path, watch) = (dir.engine_path(), dir.watch.clone());
    if !is_new {
        engine_files::restore_constants(&path).map_err(|error| disk(dir, error))?;
    }
    let engine = Engine::open(&path, options.cache_bytes, rows_read.clone(), watch)
        .map_err(|fault| engine_fault(dir, &fault))?;
    let rebuilds = !is_new && (options.accept_loss || dir.is_rebuilding());
    let may_lack_format = is_new || options.accept_loss;
    let new_origin = may_lack_format.then(|| random_origin(options));
    let mut found = read_meta(dir, &engine, new_origin)?;
    let mut losses = Vec::from_iter(cut);
    if !is_new && !found.had_format {
        losses.push(NO_FORMAT_ROW.to_owned());
    }
    match check_loss(dir, &engine, &found.mark, high_water.commit) {
        Err(OpenError::Lost { what, .. } | OpenError::Damaged { what, .. }) if rebuilds => {
            losses.push(what)
        }
        checked => checked?,
    }
    if rebuilds {
        accept_loss(dir, &engine, kept, losses)?;
        found = read_meta(dir, &engine, new_origin)?;
    }
    let opening = found.opening.max(high_water.opening).saturating_add(1);
    let (mut index, recovered, progress) = read_index(dir, &engine, options, &mut found, unclean)?;
    // A sequence is used once even when everything else of the last opening is lost: its number is
    // durable first.
    // What an older version wrote is read; what is written from now on it could not read.
    found.format.version = FORMAT;
    if !is_new && !dir.is_of_newest_format() {
        dir.write_format().map_err(|error| disk(dir, error))?;
    }
    write_opening(dir, &engine, found.format, opening)?;
    if is_new {
        dir.write_format().map_err(|error| disk(dir, error))?;
    }
    dir.mark_running().map_err(|error| disk(dir, error))?;
    dir.write_high_water(HighWater {
        commit: progress.commit,
        opening,
    })
    .map_err(|error| disk(dir, error))?;
    index.view = engine.view();
    let first_fresh = u64::from(opening) << SEQUENCE_BITS;
    Ok(Opened {
        engine,
        index,
        progress,
        recovered,
        first_fresh,
        opening,
        rows_read,
    })
}

/// Leaves journals that the engine can replay to their ends, and says what that has cost.
fn check_journals(
    arrival: &Arrival,
    options: &EmbeddedOptions,
    kept: &JournalBackup,
) -> Result<Option<String>, OpenError> {
    let dir = &arrival.dir;
    let mut findings =
        journal_check::check(&dir.engine_path()).map_err(|error| disk(dir, error))?;
    if !arrival.is_new && arrival.high_water == HighWater::default() {
        tracing::warn!("the high-water file is missing or damaged; a loss may go unnoticed");
        if !arrival.unclean {
            findings.distrust_torn_end();
        }
    }
    match findings.loss() {
        Some(what) if !options.accept_loss => Err(OpenError::Lost {
            path: dir.path().to_owned(),
            what,
        }),
        Some(_) if !kept.has_originals => {
            let why = "there is no room to keep the damaged journals";
            Err(disk(dir, io::Error::new(io::ErrorKind::StorageFull, why)))
        }
        loss => findings
            .cut()
            .map(|()| loss)
            .map_err(|error| disk(dir, error)),
    }
}

/// Makes the store agree with what is left, keeps the journals as they were, and says so.
fn accept_loss(
    dir: &DataDir,
    engine: &Engine,
    kept: &JournalBackup,
    mut losses: Vec<String>,
) -> Result<(), OpenError> {
    rebuild::check(engine).map_err(|error| damaged(dir, &error))?;
    tracing::warn!("a loss is accepted; indexes and counts are made anew");
    dir.begin_rebuild().map_err(|error| disk(dir, error))?;
    losses.extend(rebuild::rebuild(engine).map_err(|error| damaged(dir, &error))?);
    engine.forget_damage();
    if losses.is_empty() {
        tracing::warn!("every message that was counted is there; leave --accept-loss out again");
        return Ok(());
    }
    for loss in &losses {
        tracing::error!("{loss}");
    }
    let meaning = "messages, state and definitions that the lost commits wrote may be gone, and \
                   messages that they removed may be back";
    let report = format!("{}\n{meaning}", losses.join("\n"));
    let archive = kept.archive(&report).map_err(|error| disk(dir, error))?;
    let archive = archive.display();
    tracing::error!("{meaning}; the original journals and a report are in \"{archive}\"");
    Ok(())
}

/// The last commit of an engine that was opened again, if it has all up to `durable`.
pub(super) fn last_commit(dir: &DataDir, engine: &Engine, durable: u64) -> Result<u64, OpenError> {
    let StoredMeta { mark, .. } = read_meta(dir, engine, None)?;
    check_loss(dir, engine, &mark, durable)?;
    Ok(mark.commit)
}

struct StoredMeta {
    had_format: bool,
    format: FormatRow,
    opening: u32,
    mark: MetaMarkRow,
}

/// Without a `new_origin`, a store that lacks its format row is damaged.
fn read_meta(
    dir: &DataDir,
    engine: &Engine,
    new_origin: Option<u32>,
) -> Result<StoredMeta, OpenError> {
    let view = engine.view();
    let get = |key: &[u8]| {
        engine
            .get(&view, Space::Meta, key)
            .map_err(|error| damaged(dir, &error))
    };
    let format = get(layout::FORMAT_KEY)?;
    let had_format = format.is_some();
    let format = match (format, new_origin) {
        (Some(record), _) => record
            .decode::<FormatRow>(Space::Meta, layout::FORMAT_KEY)
            .map_err(|error| damaged(dir, &error))?,
        (None, Some(origin)) => FormatRow {
            version: FORMAT,
            origin,
        },
        (None, None) => {
            let what = NO_FORMAT_ROW.to_owned();
            return Err(OpenError::Damaged {
                path: dir.path().to_owned(),
                what,
            });
        }
    };
    if !(1..=FORMAT).contains(&format.version) {
        let found = format.version.to_string();
        return Err(OpenError::Version {
            path: dir.path().to_owned(),
            found,
            known: FORMAT,
        });
    }
    let opening = match get(layout::OPENING_KEY)? {
        Some(record) => record
            .decode(Space::Meta, layout::OPENING_KEY)
            .map_err(|error| damaged(dir, &error))?,
        None => 0,
    };
    let mark = match get(layout::MARK_KEY)? {
        Some(record) => record
            .decode(Space::Meta, layout::MARK_KEY)
            .map_err(|error| damaged(dir, &error))?,
        None => MetaMarkRow::default(),
    };
    Ok(StoredMeta {
        had_format,
        format,
        opening,
        mark,
    })
}

/// Compares the marks of all keyspaces with each other and with the high-water file.
fn check_loss(
    dir: &DataDir,
    engine: &Engine,
    meta: &MetaMarkRow,
    durable: u64,
) -> Result<(), OpenError> {
    let mut lost = Vec::new();
    if meta.commit < durable {
        lost.push(format!(
            "commit {} is the last that the engine has, and commit {durable} was durable",
            meta.commit
        ));
    }
    for space in Space::ALL.into_iter().filter(|space| *space != Space::Meta) {
        let expected = meta.spaces.get(space as usize).copied().unwrap_or(0);
        let found = match read_mark(engine, space) {
            Err(StoreError::Corrupt(what)) => {
                let path = dir.path().to_owned();
                return Err(OpenError::Damaged { path, what });
            }
            mark => mark.map_err(|error| damaged(dir, &error))?.commit,
        };
        if found != expected {
            lost.push(format!(
                "\"{}\" ends at commit {found} instead of {expected}",
                space.name()
            ));
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    Err(OpenError::Lost {
        path: dir.path().to_owned(),
        what: lost.join("; "),
    })
}

fn read_mark(engine: &Engine, space: Space) -> Result<MarkRow, StoreError> {
    match engine.get(&engine.view(), space, layout::MARK_KEY)? {
        Some(record) => record.decode(space, layout::MARK_KEY),
        None => Ok(MarkRow::default()),
    }
}

fn read_index(
    dir: &DataDir,
    engine: &Engine,
    options: &EmbeddedOptions,
    found: &mut StoredMeta,
    unclean: bool,
) -> Result<(Index, Recovered, Progress), OpenError> {
    let fault = |error| damaged(dir, &error);
    let mut index = Index::new(engine.view(), options.window_rows);
    let mut recovered = Recovered {
        origin: found.format.origin,
        unclean,
        ..Recovered::default()
    };
    let view = engine.view();
    let (start, end) = (
        layout::queues_prefix(),
        layout::after_prefix(&layout::queues_prefix()),
    );
    for row in engine.scan(&view, Space::Meta, &start, &end) {
        let (key, record) = row.map_err(fault)?;
        let row: QueueRow = record.decode(Space::Meta, &key).map_err(fault)?;
        let number = layout::tagged_queue(&key);
        let (Some(number), Ok(name)) = (number, row.name.parse::<QueueName>()) else {
            return Err(fault(corrupt(Space::Meta, &key, "names no queue")));
        };
        found.mark.next_queue = found.mark.next_queue.max(number + 1);
        recovered.counts.push((name.clone(), row.counts));
        add_queue(&mut index, number, name, &row);
    }
    recovered.records = read_records(engine, &view).map_err(fault)?;
    let due = read_mark(engine, Space::Due).map_err(fault)?;
    let expiry = read_mark(engine, Space::Expiry).map_err(fault)?;
    let tasks = read_mark(engine, Space::Tasks).map_err(fault)?;
    let dedup = read_mark(engine, Space::Dedup).map_err(fault)?;
    index.due = Window::unread_from(Some(due.low));
    index.expiry = Window::unread_from(Some(expiry.low));
    let MetaMarkRow {
        commit,
        mut spaces,
        next_queue,
    } = found.mark.clone();
    if let Some(slot) = spaces.get_mut(Space::Meta as usize) {
        *slot = commit;
    }
    let progress = Progress {
        commit,
        spaces,
        next_queue,
        task_low: tasks.low.0,
        task_bytes: tasks.total,
        dedup_low: dedup.low.0,
    };
    Ok((index, recovered, progress))
}

/// Every definition row.
fn read_records(
    engine: &Engine,
    view: &Snapshot,
) -> Result<Vec<(RecordKind, String, Bytes)>, StoreError> {
    let start = layout::records_prefix();
    let mut found = Vec::new();
    // All in one piece of memory, which goes in one piece when they have been read: among what
    // stays they would leave holes of no use.
    let mut all = BytesMut::new();
    for row in engine.scan(view, Space::Meta, &start, &layout::after_prefix(&start)) {
        let (key, record) = row?;
        let Some((kind, name)) = layout::split_record(&key) else {
            return Err(corrupt(Space::Meta, &key, "names no definition"));
        };
        let begin = all.len();
        all.extend_from_slice(record.payload());
        found.push((kind, name.to_owned(), begin..all.len()));
    }
    let all = all.freeze();
    let records = found.into_iter();
    Ok(records
        .map(|(kind, name, place)| (kind, name, all.slice(place)))
        .collect())
}

fn add_queue(index: &mut Index, number: QueueNo, name: QueueName, row: &QueueRow) {
    let mut queue = Queue::new(name.clone());
    queue.counts = row.counts.into();
    queue.durable = row.counts.into();
    for Cursors {
        priority,
        ready,
        requeued,
        member,
    } in &row.cursors
    {
        if usize::from(*priority) < queue.lanes.len() {
            *queue.lane(*priority) = Lane {
                ready: Window::unread_from(*ready),
                requeued: Window::unread_from(*requeued),
                member: Window::unread_from(*member),
                ..Lane::default()
            };
        }
    }
    index.numbers.insert(name, number);
    index.queues.insert(number, Box::new(queue));
}

fn write_opening(
    dir: &DataDir,
    engine: &Engine,
    format: FormatRow,
    opening: u32,
) -> Result<(), OpenError> {
    let format_row = encode(Space::Meta, layout::FORMAT_KEY, &format);
    let opening_row = encode(Space::Meta, layout::OPENING_KEY, &opening);
    let rows = [
        ((Space::Meta, layout::FORMAT_KEY.into()), Some(format_row)),
        ((Space::Meta, layout::OPENING_KEY.into()), Some(opening_row)),
    ];
    engine.write(rows).map_err(|fault| {
        let (WriteFault::Write(error) | WriteFault::Sync(error)) = fault;
        engine_fault(dir, &error)
    })?;
    Ok(())
}

/// A number that two stores share with a chance of one in four thousand million.
fn random_origin(options: &EmbeddedOptions) -> u32 {
    u32::try_from(options.random.secret() >> 96)
        .unwrap_or(1)
        .max(1)
}

fn disk(dir: &DataDir, error: io::Error) -> OpenError {
    OpenError::Disk {
        path: dir.path().to_owned(),
        error,
    }
}

fn damaged(dir: &DataDir, error: &StoreError) -> OpenError {
    match error {
        StoreError::Corrupt(what) => beyond_repair(dir, what.clone()),
        StoreError::Unavailable(why) => disk(dir, io::Error::other(why.clone())),
        other => beyond_repair(dir, other.to_string()),
    }
}

fn beyond_repair(dir: &DataDir, what: String) -> OpenError {
    OpenError::BeyondRepair {
        path: dir.path().to_owned(),
        what,
    }
}

fn engine_fault(dir: &DataDir, error: &fjall::Error) -> OpenError {
    if let Some(error) = io_error(error).filter(|_| !is_damage(error)) {
        return disk(dir, io::Error::new(error.kind(), error.to_string()));
    }
    match error {
        fjall::Error::Locked => OpenError::InUse {
            path: dir.path().to_owned(),
            process: "of unknown id".to_owned(),
        },
        other => beyond_repair(
            dir,
            format!("a file under \"engine\" is missing or damaged ({other:?})"),
        ),
    }
}
