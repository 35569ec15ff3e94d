//! The engine: one fjall database, its keyspaces, and the few things that are asked of it. No other
//! file but `recovery.rs` names fjall's types beyond [`Snapshot`].
//!
//! Reads go through a snapshot, never through the keyspace: a batch becomes visible row by row
//! while fjall applies it, and a read of half a batch would see a message in two states.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fjall::{
    AbstractTree, AnyTree, Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions,
    OwnedWriteBatch as WriteBatch, PersistMode, Readable, Snapshot,
};
use parking_lot::Mutex;

use super::codec::{Record, Row, RowKey};
use super::engine_log::{SyncWatch, is_shortage};
use super::layout::{FORMAT_KEY, Key, Space};
use crate::StoreError;
use crate::fail_point;

/// Bodies from this length on are kept apart from their keys, so that compaction does not move
/// them, in bytes.
const SEPARATION_BYTES: u32 = 16 * 1024;

/// A rotated memtable costs every commit a pause; bodies come fast, so theirs is larger, in bytes.
const BODY_MEMTABLE_BYTES: u64 = 64 * 1024 * 1024;
/// Memtable of every other keyspace, in bytes.
const INDEX_MEMTABLE_BYTES: u64 = 16 * 1024 * 1024;

/// What recovery replays at most, in bytes.
const JOURNAL_BYTES: u64 = 128 * 1024 * 1024;

/// Threads that flush and compact.
const WORKER_THREADS: usize = 2;

/// Time between two looks at a flush that is awaited.
const FLUSH_POLL: Duration = Duration::from_millis(1);

/// A row to write; `None` deletes.
pub(super) type Change = ((Space, RowKey), Option<Row>);

/// Why a batch is not on disk.
#[derive(Debug)]
pub(super) enum WriteFault {
    /// The disk is full, or the engine closed itself because it was. Whether the batch is in the
    /// journal shows when the engine is opened again.
    Write(fjall::Error),
    /// A sync failed, or the disk itself. Nothing that the page cache says is to be trusted.
    Sync(fjall::Error),
}

impl WriteFault {
    /// A failed sync that is known by its description only.
    pub(super) fn sync(why: &str) -> Self {
        Self::Sync(std::io::Error::other(why).into())
    }
}

impl From<fjall::Error> for WriteFault {
    fn from(error: fjall::Error) -> Self {
        match &error {
            fjall::Error::Poisoned | fjall::Error::Locked => Self::Write(error),
            _ if io_error(&error).is_some_and(is_shortage) => Self::Write(error),
            _ => Self::Sync(error),
        }
    }
}

impl From<std::io::Error> for WriteFault {
    fn from(error: std::io::Error) -> Self {
        fjall::Error::Io(error).into()
    }
}

impl std::fmt::Display for WriteFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Write(error) | Self::Sync(error)) = self;
        match io_error(error) {
            Some(error) => error.fmt(f),
            None => error.fmt(f),
        }
    }
}

/// The system's error behind one of the engine.
pub(super) fn io_error(error: &fjall::Error) -> Option<&std::io::Error> {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => Some(error),
        _ => None,
    }
}

/// The first damage that a read has met.
#[derive(Default)]
struct Damage(Mutex<Option<String>>);

impl Damage {
    #[cold]
    fn note(&self, error: StoreError) -> StoreError {
        if let StoreError::Corrupt(what) = &error {
            self.0.lock().get_or_insert_with(|| what.clone());
        }
        error
    }

    #[cold]
    fn failed_read(&self, space: Space, error: &fjall::Error) -> StoreError {
        self.note(match unavailable(error) {
            StoreError::Corrupt(why) => StoreError::Corrupt(format!(
                "a block of \"{}\" is unreadable ({why})",
                space.name()
            )),
            other => other,
        })
    }
}

/// Bytes of bodies on disk and in the memtable, those of removed messages included.
pub(super) struct BodySize {
    pub(super) total: u64,
    pub(super) without_blobs: u64,
}

/// An open engine.
pub(super) struct Engine {
    database: Database,
    spaces: Vec<Keyspace>,
    rows_read: Arc<AtomicU64>,
    watch: Arc<SyncWatch>,
    damage: Arc<Damage>,
}

impl Engine {
    /// Opens or makes the database and its keyspaces.
    pub(super) fn open(
        path: &Path,
        cache_bytes: u64,
        rows_read: Arc<AtomicU64>,
        watch: Arc<SyncWatch>,
    ) -> Result<Self, fjall::Error> {
        let database = Database::builder(path)
            .manual_journal_persist(true)
            .worker_threads(WORKER_THREADS)
            .cache_size(cache_bytes)
            .max_journaling_size(JOURNAL_BYTES)
            .open()?;
        let mut spaces = Vec::with_capacity(Space::ALL.len());
        for space in Space::ALL {
            spaces.push(database.keyspace(space.name(), || options(space))?);
        }
        Ok(Self {
            database,
            spaces,
            rows_read,
            watch,
            damage: Arc::default(),
        })
    }

    /// Everything committed so far, and nothing of what comes later.
    pub(super) fn view(&self) -> Snapshot {
        self.database.snapshot()
    }

    fn keyspace(&self, space: Space) -> &Keyspace {
        self.spaces
            .get(space as usize)
            .expect("one keyspace was opened for each space")
    }

    pub(super) fn get(
        &self,
        view: &Snapshot,
        space: Space,
        key: &[u8],
    ) -> Result<Option<Record>, StoreError> {
        self.rows_read.fetch_add(1, Ordering::Relaxed);
        let value = view
            .get(self.keyspace(space), key)
            .map_err(|error| self.damage.failed_read(space, &error))?;
        value
            .map(|value| Record::open(space, key, value).map_err(|error| self.note(error)))
            .transpose()
    }

    /// Rows from `start` until before `end`, in order or from the back.
    pub(super) fn scan(
        &self,
        view: &Snapshot,
        space: Space,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Key, Record), StoreError>> + use<> {
        let (rows_read, damage) = (self.rows_read.clone(), self.damage.clone());
        // An empty range is asked for where an index has nothing; the engine may not like its ends
        // crossed.
        let range = (start < end).then(|| view.range(self.keyspace(space), start..end));
        range.into_iter().flatten().map(move |guard| {
            rows_read.fetch_add(1, Ordering::Relaxed);
            let (key, value) = guard
                .into_inner()
                .map_err(|error| damage.failed_read(space, &error))?;
            let record = Record::open(space, &key, value).map_err(|error| damage.note(error))?;
            Ok((key.to_vec(), record))
        })
    }

    /// All keys of a keyspace. Neither blob files nor the rows' own checksums are read.
    pub(super) fn keys(
        &self,
        view: &Snapshot,
        space: Space,
    ) -> impl Iterator<Item = Result<Key, StoreError>> {
        view.iter(self.keyspace(space))
            .map(move |guard| match guard.key() {
                Ok(key) => Ok(key.to_vec()),
                Err(error) => Err(self.damage.failed_read(space, &error)),
            })
    }

    /// Writes rows, all or none, and syncs them. One row per key.
    pub(super) fn write(&self, rows: impl IntoIterator<Item = Change>) -> Result<(), WriteFault> {
        self.write_timed(rows, Duration::default).map(drop)
    }

    /// [`Self::write`]; answers how long the sync took.
    pub(super) fn write_timed(
        &self,
        rows: impl IntoIterator<Item = Change>,
        stopwatch: impl Fn() -> Duration,
    ) -> Result<Duration, WriteFault> {
        if fail_point::hit(fail_point::WRITE_ENOSPC) {
            let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
            return Err(WriteFault::Write(full.into()));
        }
        let rows = rows.into_iter();
        let mut batch = WriteBatch::with_capacity(self.database.clone(), rows.size_hint().0);
        for ((space, key), row) in rows {
            match row {
                Some(row) => batch.insert(self.keyspace(space), key, row),
                None => batch.remove(self.keyspace(space), key),
            }
        }
        if batch.is_empty() {
            return Ok(Duration::ZERO);
        }
        batch.commit()?;
        // Two steps, to tell them apart: handing over to the kernel may meet a full disk and can be
        // tried again after reopening; a failed sync leaves pages that look written and are not.
        self.database.persist(PersistMode::Buffer)?;
        fail_point::abort_at(fail_point::BEFORE_SYNC_ABORT);
        if fail_point::hit(fail_point::SYNC_FAIL) {
            return Err(WriteFault::sync("the fail point says so"));
        }
        let begun = stopwatch();
        self.database
            .persist(PersistMode::SyncData)
            .map_err(WriteFault::Sync)?;
        let took = stopwatch().saturating_sub(begun);
        self.check_syncs()?;
        fail_point::abort_at(fail_point::AFTER_SYNC_ABORT);
        Ok(took)
    }

    /// Fails when a sync has failed that the engine made by itself.
    pub(super) fn check_syncs(&self) -> Result<(), WriteFault> {
        if let Some(why) = self.watch.failure() {
            return Err(WriteFault::sync(why));
        }
        // A worker that fails poisons its own engine.
        if self.watch.has_worker_failed() && self.database.persist(PersistMode::Buffer).is_err() {
            return Err(WriteFault::sync(
                "the disk failed while tables were written",
            ));
        }
        Ok(())
    }

    /// Hands an error on, and remembers it if it is damage.
    pub(super) fn note(&self, error: StoreError) -> StoreError {
        self.damage.note(error)
    }

    /// The first damage that was met.
    pub(super) fn damage(&self) -> Option<String> {
        self.damage.0.lock().clone()
    }

    pub(super) fn forget_damage(&self) {
        self.damage.0.lock().take();
    }

    /// Has a keyspace's memtable written to a table, and waits for that.
    pub(super) fn flush(&self, space: Space) -> Result<(), WriteFault> {
        let keyspace = self.keyspace(space);
        keyspace.rotate_memtable()?;
        while keyspace.tree.sealed_memtable_count() > 0 {
            // Fails once a worker has; the engine's own wait would never end then.
            self.database.persist(PersistMode::Buffer)?;
            std::thread::park_timeout(FLUSH_POLL);
        }
        self.check_syncs()
    }

    /// Drops all rows of a keyspace without reading them. The journals do not know of it: until a
    /// new row is flushed, the next opening replays their rows.
    pub(super) fn wipe(&self, space: Space) -> Result<(), WriteFault> {
        Ok(self
            .keyspace(space)
            .tree
            .clear()
            .map_err(fjall::Error::from)?)
    }

    /// Rewrites all tables of a keyspace without what was removed.
    pub(super) fn compact(&self, space: Space) -> Result<(), WriteFault> {
        Ok(self.keyspace(space).major_compact()?)
    }

    /// A write that changes nothing.
    pub(super) fn rewrite_format_row(&self) -> Result<(), WriteFault> {
        let row = self.view().get(self.keyspace(Space::Meta), FORMAT_KEY)?;
        self.write(row.map(|row| ((Space::Meta, FORMAT_KEY.into()), Some(row))))
    }

    pub(super) fn body_size(&self) -> BodySize {
        let tree = &self.keyspace(Space::Body).tree;
        let tables = match tree {
            AnyTree::Blob(tree) => &tree.index,
            AnyTree::Standard(tree) => tree,
        };
        let memtable = tree.active_memtable().size();
        BodySize {
            total: tree.disk_space() + memtable,
            without_blobs: tables.disk_space() + memtable,
        }
    }

    /// Bytes on disk.
    pub(super) fn disk_used(&self) -> u64 {
        self.database.disk_space().unwrap_or(0)
    }
}

fn options(space: Space) -> KeyspaceCreateOptions {
    let options = KeyspaceCreateOptions::default().manual_journal_persist(true);
    match space {
        Space::Body => options
            .max_memtable_size(BODY_MEMTABLE_BYTES)
            .with_kv_separation(Some(
                KvSeparationOptions::default().separation_threshold(SEPARATION_BYTES),
            )),
        _ => options.max_memtable_size(INDEX_MEMTABLE_BYTES),
    }
}

/// A failed read of the engine as the store's error.
pub(super) fn unavailable(error: &fjall::Error) -> StoreError {
    let text = match error {
        fjall::Error::Io(error) => error.to_string(),
        fjall::Error::Storage(error) => format!("{error:?}"),
        other => format!("{other:?}"),
    };
    if is_damage(error) {
        return StoreError::Corrupt(text);
    }
    StoreError::Unavailable(text)
}

/// Whether a file is not what was written, which is no passing trouble.
pub(super) fn is_damage(error: &fjall::Error) -> bool {
    use std::io::ErrorKind::{InvalidData, InvalidInput, UnexpectedEof};
    match io_error(error) {
        Some(error) => matches!(error.kind(), InvalidData | InvalidInput | UnexpectedEof),
        None => matches!(error, fjall::Error::Storage(_)),
    }
}
