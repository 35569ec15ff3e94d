//! Upgrades stores of formats 1 and 2, which are a fjall database in `engine/` with its own
//! journals.
//!
//! The journals are checked, replayed and flushed. The keyspaces are the same LSM trees that the
//! current format uses, so their files are linked rather than copied. `engine/` stays intact
//! meanwhile, so an interrupted upgrade simply starts again.

pub(super) mod copy;
mod engine_files;
mod journal;
pub(super) mod journal_check;
mod journal_reader;
mod marks;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use serde::de::DeserializeOwned;

use self::journal::JournalBackup;
use self::marks::{MARK_KEY, MarkRow, MetaMarkRow};
use super::directory::{DataDir, ENGINE_FOLDER, Marker};
use super::engine::memtable::Item;
use super::format::codec::{BoundsRow, FormatRow, ProgressRow, Record, encode};
use super::format::layout::{self, FORMAT_KEY, OPENING_KEY, PROGRESS_KEY};
use super::open::copies::unchecked_repair_row;
use super::options::{EmbeddedOptions, OpenError};
use crate::disk::{entries, is_damage, sync_folder, unless_missing};
use crate::fail_point;
use crate::log::{HIGH_WATER_FILE, HighWater};
use crate::tables::{self, LsmTables, Space, Tables};

/// The interval at which the upgrade polls for a flush to finish.
const FLUSH_POLL: Duration = Duration::from_millis(1);

/// Returns whether the directory holds a store of an older format. A store whose creation was
/// interrupted does not count.
pub(super) fn exists(dir: &DataDir) -> io::Result<bool> {
    let engine = dir.path().join(ENGINE_FOLDER);
    Ok(engine.try_exists()?
        && (dir.has_format
            || high_water(dir)?.is_some_and(|known| known.number > 0)
            || engine_files::has_bodies(&engine)?
            || journal_check::may_hold_commits(&engine)?))
}

/// Checks the journal files of an old-format store for missing commits, without modifying them.
/// Returns a description of the loss, if any.
pub(super) fn find_loss(dir: &DataDir) -> Result<Option<String>, OpenError> {
    let path = dir.path().join(ENGINE_FOLDER);
    check_files(dir, &path)?;
    Ok(journal_check::check(&path)
        .map_err(|error| dir.disk_error(error))?
        .loss())
}

fn check_files(dir: &DataDir, engine: &Path) -> Result<(), OpenError> {
    let flaw = engine_files::check(engine).map_err(|error| dir.disk_error(error))?;
    dir.describe(flaw)?
        .map_or(Ok(()), |what| Err(dir.beyond_repair(what)))
}

/// Converts a store of an older format into tables in `folder`.
pub(super) fn upgrade(
    dir: &DataDir,
    options: &EmbeddedOptions,
    folder: &Path,
) -> Result<(), OpenError> {
    let disk = |error| dir.disk_error(error);
    let path = dir.path().join(ENGINE_FOLDER);
    check_files(dir, &path)?;
    tracing::info!("upgrading the store to format 3, which older versions cannot open");
    let kept = JournalBackup::set_aside(&path).map_err(disk)?;
    fail_point::abort_at(fail_point::UPGRADE_ABORT);
    let (engine, meta) = open_checked(dir, options, &kept).inspect_err(|_| {
        if let Err(fault) = kept.put_back() {
            tracing::error!(%fault, "the store's upgrade failed, and the journal files that it had \
                renamed to *.kept could not be renamed back. Do not delete them, because they may \
                hold committed messages. Fix the error and start the host again");
        }
    })?;
    kept.forget().map_err(disk)?;
    convert(engine, meta, folder).map_err(|error| dir.read_error(error))
}

/// Opens an old-format store for an upgrade, and checks it for lost commits. Returns the old
/// storage engine, and the metadata rows to write to the upgraded store.
///
/// Fails if commits are missing, unless the operator passed `--accept-loss` or an interrupted
/// repair is being resumed.
fn open_checked(
    dir: &DataDir,
    options: &EmbeddedOptions,
    kept: &JournalBackup,
) -> Result<(OldEngine, Vec<Item>), OpenError> {
    let disk = |error| dir.disk_error(error);
    let path = dir.path().join(ENGINE_FOLDER);
    let accepts = options.accept_loss || dir.has(Marker::Rebuilding).map_err(disk)?;
    let known = high_water(dir).map_err(disk)?;
    let mut findings = journal_check::check(&path).map_err(disk)?;
    if known.is_none() {
        tracing::warn!(
            "the store's record of its last commit (the high-water file) is missing or damaged, so \
             lost commits may go unnoticed this time"
        );
        if !dir.has(Marker::Running).map_err(disk)? {
            findings.distrust_torn_end();
        }
    }
    let mut losses = Vec::from_iter(findings.loss());
    dir.refuse_losses(&losses, accepts)?;
    findings.cut().map_err(disk)?;
    engine_files::restore_constants(&path).map_err(disk)?;
    let engine = OldEngine::open(&path).map_err(|error| dir.read_error(to_io(error)))?;
    let mut meta = engine
        .read_marks(known.unwrap_or_default(), &mut losses)
        .map_err(disk)?;
    dir.refuse_losses(&losses, accepts)?;
    if !losses.is_empty() {
        dir.archive.report(&losses).map_err(disk)?;
        kept.archive(&dir.archive).map_err(disk)?;
        dir.set(Marker::Rebuilding).map_err(disk)?;
    }
    if dir.has(Marker::Rebuilding).map_err(disk)? {
        // The repair that follows the upgrade can no longer see that commits are missing.
        let ((_, key), row) = unchecked_repair_row();
        meta.push((key, row));
    }
    Ok((engine, meta))
}

/// Reads the number of the last durable commit from the `high-water` file of an old-format store.
fn high_water(dir: &DataDir) -> io::Result<Option<HighWater>> {
    // Unlike in the current format, the two records are adjacent, their checksums have no salt, and
    // they count commits instead of batches.
    let bytes = unless_missing(fs::read(dir.path().join(HIGH_WATER_FILE)))?;
    Ok(bytes
        .chunks(16)
        .take(2)
        .filter_map(|slot| HighWater::decode(slot, 0))
        .max())
}

fn convert(engine: OldEngine, mut meta: Vec<Item>, folder: &Path) -> io::Result<()> {
    let trees = engine.flush_and_close().map_err(to_io)?;
    for (space, tree) in Space::ALL.into_iter().zip(trees) {
        link(&tree, &folder.join(space.name()))?;
        fail_point::abort_at(fail_point::UPGRADE_ABORT);
    }
    let tables = LsmTables::open(folder, 0)?;
    for space in Space::ALL
        .into_iter()
        .filter(|space| tables.size(*space).total > 0)
    {
        tables.ingest(space, &[(MARK_KEY.into(), None)])?;
        fail_point::abort_at(fail_point::UPGRADE_ABORT);
    }
    meta.sort();
    tables.ingest(Space::Meta, &meta)
}

fn link(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for path in entries(from)? {
        let target = to.join(path.file_name().unwrap_or_default());
        match path.is_dir() {
            true => link(&path, &target)?,
            false => fs::hard_link(path, target)?,
        }
    }
    sync_folder(to)
}

struct OldEngine {
    spaces: Vec<Keyspace>,
    database: Database,
}

impl OldEngine {
    fn open(path: &Path) -> fjall::Result<Self> {
        let database = Database::builder(path).worker_threads(2).open()?;
        let open = |space: &Space| match database.keyspace_exists(space.name()) {
            true => database.keyspace(space.name(), KeyspaceCreateOptions::default),
            false => Err(fjall::Error::Unrecoverable),
        };
        let spaces = Space::ALL.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { spaces, database })
    }

    /// Reads and decodes a row. Returns `None` if the row is missing or damaged.
    fn row<T: DeserializeOwned>(&self, space: Space, key: &[u8]) -> io::Result<Option<T>> {
        let row = match self.spaces[space as usize].get(key).map_err(to_io) {
            Err(error) if is_damage(&error) => None,
            read => read?,
        };
        Ok(row.and_then(|row| Record::open(space, key, row).ok()?.decode(space, key).ok()))
    }

    /// Converts the counters of an old-format store, such as its commit number, into rows for the
    /// upgraded store.
    ///
    /// If the counters show that commits are missing, this adds descriptions to `losses`. `known`
    /// is the last commit that is known to have been synced.
    fn read_marks(&self, known: HighWater, losses: &mut Vec<String>) -> io::Result<Vec<Item>> {
        if self.row::<FormatRow>(Space::Meta, FORMAT_KEY)?.is_none() {
            losses.push("the store's first journal file is missing".to_owned());
        }
        let meta: MetaMarkRow = self.row(Space::Meta, MARK_KEY)?.unwrap_or_default();
        let (mut commit, durable) = (meta.commit, known.number);
        if commit < durable {
            losses.push(format!(
                "the newest commits are missing. Commits up to {durable} had been synced to disk, \
                 but the data ends at commit {commit}"
            ));
        }
        let mut rows = Vec::new();
        for space in Space::ALL.into_iter().filter(|space| *space != Space::Meta) {
            let expected = meta.spaces.get(space as usize).copied().unwrap_or(0);
            let MarkRow {
                commit: found,
                low,
                total,
            } = self.row(space, MARK_KEY)?.unwrap_or_default();
            if found != expected {
                let name = space.name();
                losses.push(format!(
                    "the store's table \"{name}\" ends at commit {found}, but should end at commit \
                     {expected}"
                ));
            }
            commit = commit.max(found);
            if layout::BOUNDED.contains(&space) {
                rows.push(meta_row(&layout::bounds(space), &BoundsRow { low, total }));
            }
        }
        let opening: u32 = self.row(Space::Meta, OPENING_KEY)?.unwrap_or(0);
        rows.push(meta_row(OPENING_KEY, &opening.max(known.epoch)));
        rows.push(meta_row(
            PROGRESS_KEY,
            &ProgressRow {
                commit,
                next_queue: meta.next_queue,
            },
        ));
        Ok(rows)
    }

    /// Flushes all keyspaces to their tables, closes the database, and returns each keyspace's
    /// folder.
    fn flush_and_close(self) -> fjall::Result<Vec<PathBuf>> {
        for keyspace in &self.spaces {
            keyspace.rotate_memtable()?;
            while keyspace.tree.sealed_memtable_count() > 0 {
                // This call fails if a flush thread has failed. fjall's own wait would hang in that
                // case.
                self.database.persist(PersistMode::Buffer)?;
                std::thread::park_timeout(FLUSH_POLL);
            }
            fail_point::abort_at(fail_point::UPGRADE_ABORT);
        }
        Ok(self
            .spaces
            .iter()
            .map(|keyspace| keyspace.path().to_owned())
            .collect())
    }
}

fn meta_row(key: &[u8], value: &impl serde::Serialize) -> Item {
    (key.into(), Some(encode(Space::Meta, key, value)))
}

fn to_io(error: fjall::Error) -> io::Error {
    match error {
        fjall::Error::Io(error) => error,
        fjall::Error::Storage(error) => tables::to_io(error),
        fjall::Error::Poisoned | fjall::Error::Locked => io::Error::other(
            "the store's files could not be written during the upgrade from the old format",
        ),
        other => io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "a file in its subdirectory \"engine\" is missing or damaged (storage engine \
                error: {other:?})"
            ),
        ),
    }
}
