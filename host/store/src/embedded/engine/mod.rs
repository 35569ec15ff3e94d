//! The storage engine: a write-ahead log, a memtable and tables.
//!
//! A batch is appended to the log and then published in the memtable. Reads merge the memtable with
//! the tables. A flush moves older rows to the tables and truncates the log. The engine knows
//! nothing of messages or queues.

mod flush;
pub(super) mod layers;
pub(super) mod memtable;
mod view;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use oncue_core::canary::canary;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use self::flush::Flush;
use self::layers::{Extent, Layers};
use self::memtable::{Memtable, Source};
pub(crate) use self::view::View;
use super::format::changes;
pub(crate) use super::format::changes::Change;
use super::format::codec::{FlushRow, Record};
use super::format::layout::{Key, PAST_ALL_KEYS, Space};
use crate::StoreError;
use crate::disk::{is_damage, is_shortage};
use crate::log::{Appended, Findings, Frame, Log, Position, WRITE_AGAIN};
use crate::tables::Tables;

/// The number of rows for which the write buffer keeps its capacity between batches.
const STAGED_ROWS_KEPT: usize = 16 * 1024;

/// The maximum number of attempts to append a batch after transient failures.
const WRITES_MAX: usize = 4;

/// The reason why rows could not be written durably.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteFault {
    /// The disk is full. Nothing was written, and the write may be retried.
    #[error(transparent)]
    Write(io::Error),
    /// A sync or the disk itself failed. The contents of the disk are unknown until a restart.
    #[error(transparent)]
    Sync(io::Error),
}

impl From<io::Error> for WriteFault {
    fn from(error: io::Error) -> Self {
        match is_shortage(&error) {
            true => Self::Write(error),
            false => Self::Sync(error),
        }
    }
}

impl From<WriteFault> for io::Error {
    fn from(fault: WriteFault) -> Self {
        let (WriteFault::Write(error) | WriteFault::Sync(error)) = fault;
        error
    }
}

impl From<WriteFault> for StoreError {
    fn from(fault: WriteFault) -> Self {
        match fault {
            WriteFault::Sync(error) if is_damage(&error) => Self::Corrupt(error.to_string()),
            fault => Self::Unavailable(fault.to_string()),
        }
    }
}

/// Remembers the corruption that reads have found, and the latest read that failed otherwise.
#[derive(Default)]
pub(crate) struct Damage {
    /// A description of the first corruption.
    first: Mutex<Option<String>>,
    has_bad_block: AtomicBool,
    last_failed_read: Mutex<Option<String>>,
}

impl Damage {
    /// Returns whether a read has found an unreadable block in a table file.
    ///
    /// Such damage is local to this host's disk, so rebuilding a replica from the database fixes
    /// it.
    pub(crate) fn has_bad_block(&self) -> bool {
        // Corrupt rows in readable blocks do not count, because the database may hold the same
        // rows.
        self.has_bad_block.load(Ordering::Relaxed)
    }

    /// Describes the latest read that has failed since the previous call, not counting corruption.
    pub(crate) fn take_failed_read(&self) -> Option<String> {
        self.last_failed_read.lock().take()
    }

    #[cold]
    fn note(&self, error: StoreError) -> StoreError {
        if let StoreError::Corrupt(what) = &error {
            self.first.lock().get_or_insert_with(|| what.clone());
        }
        error
    }

    #[cold]
    fn failed_read(&self, space: Space, error: &io::Error) -> StoreError {
        if !is_damage(error) {
            let what = format!("a read of \"tables/{}\" failed ({error})", space.name());
            *self.last_failed_read.lock() = Some(what);
            return StoreError::Unavailable(error.to_string());
        }
        self.has_bad_block.store(true, Ordering::Relaxed);
        let what = format!("a block of \"{}\" is unreadable ({error})", space.name());
        self.note(StoreError::Corrupt(what))
    }
}

/// A batch that has been appended to the log but is not yet visible to readers.
#[derive(Default)]
struct Staged {
    rows: Vec<Change>,
    frame: Frame,
    position: Option<Position>,
}

/// A key-value store made of a write-ahead log, a memtable and tables.
pub(crate) struct Engine {
    pub(crate) log: Arc<dyn Log>,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) layers: Mutex<Layers>,
    pub(crate) rows_read: Arc<AtomicU64>,
    view: View,
    salt: u32,
    staged: Mutex<Staged>,
    /// A lock that is held for the duration of a flush.
    flushing: Mutex<()>,
    /// The total size of the on-disk tables in bytes. It is cached, because querying the LSM trees
    /// can block on a disk sync.
    table_bytes: AtomicU64,
    pub(crate) damage: Arc<Damage>,
}

impl Engine {
    /// Creates an engine with an empty memtable. Call [`Self::replay`] to add the batches that are
    /// only in the log.
    pub(crate) fn new(
        log: Arc<dyn Log>,
        tables: Arc<dyn Tables>,
        flushed: &FlushRow,
        layer_bytes: u64,
    ) -> Self {
        let engine = Self {
            log,
            view: View::new(Memtable::default(), tables.clone()),
            tables,
            layers: Mutex::new(Layers::new(layer_bytes, flushed.position)),
            rows_read: Arc::default(),
            salt: flushed.salt,
            staged: Mutex::default(),
            flushing: Mutex::default(),
            table_bytes: AtomicU64::new(0),
            damage: Arc::default(),
        };
        engine.view.memtable.write().end = flushed.position;
        engine.measure_tables();
        engine
    }

    /// Loads the log's remaining batches into the memtable.
    pub(crate) fn replay(&self) -> io::Result<Findings> {
        self.follow(u64::MAX)
    }

    /// Applies any new batches from the log to the memtable.
    ///
    /// The caller guarantees that no batch numbered above `maybe_flushed` has been flushed to the
    /// on-disk tables yet.
    pub(crate) fn follow(&self, maybe_flushed: u64) -> io::Result<Findings> {
        let mut rows = Vec::new();
        self.log.read_after(self.end(), &mut |position, batch| {
            changes::decode(batch, &mut rows)?;
            let source = match position.number > maybe_flushed {
                true => Source::Appended,
                false => Source::Replayed,
            };
            self.show(position, batch.len(), &mut rows, source);
            Ok(())
        })
    }

    /// Returns the log position of the last batch that is visible to readers.
    pub(crate) fn end(&self) -> Position {
        self.layers.lock().end.position
    }

    /// Returns the seed of the log's checksums, which differs between stores.
    pub(crate) fn salt(&self) -> u32 {
        self.salt
    }

    /// Returns a live view of the stored rows. Unlike a snapshot, it also sees later writes.
    pub(crate) fn view(&self) -> View {
        self.view.clone()
    }

    /// Returns a view of the current rows that ignores later writes. It copies the memtable's keys,
    /// and keeps replaced tables on disk until it is dropped.
    pub(crate) fn snapshot(&self) -> View {
        let memtable = self.view.memtable.read();
        View::new(memtable.clone(), self.tables.snapshot())
    }

    pub(crate) fn get(
        &self,
        view: &View,
        space: Space,
        key: &[u8],
    ) -> Result<Option<Record>, StoreError> {
        self.rows_read.fetch_add(1, Ordering::Relaxed);
        let row = view
            .get(space, key)
            .map_err(|error| self.damage.failed_read(space, &error))?;
        row.map(|row| Record::open(space, key, row).map_err(|error| self.note(error)))
            .transpose()
    }

    /// Reads a row of the `Meta` keyspace, or returns the default value if the row does not exist.
    pub(crate) fn meta<T: DeserializeOwned + Default>(&self, key: &[u8]) -> Result<T, StoreError> {
        let record = self.get(&self.view, Space::Meta, key)?;
        record.map_or_else(
            || Ok(T::default()),
            |record| record.decode(Space::Meta, key),
        )
    }

    /// Iterates in either direction over the rows with keys in `start..end`.
    pub(crate) fn scan(
        &self,
        view: &View,
        space: Space,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Key, Record), StoreError>> + use<> {
        let (rows_read, damage) = (self.rows_read.clone(), self.damage.clone());
        view.scan(space, start, end).map(move |pair| {
            rows_read.fetch_add(1, Ordering::Relaxed);
            let (key, row) = pair
                .and_then(|(key, row)| Ok((key, row?)))
                .map_err(|error| damage.failed_read(space, &error))?;
            let record = Record::open(space, &key, row).map_err(|error| damage.note(error))?;
            Ok((key.to_vec(), record))
        })
    }

    /// Iterates over all keys of a keyspace, including those whose values cannot be read.
    pub(crate) fn keys(
        &self,
        view: &View,
        space: Space,
    ) -> impl Iterator<Item = Result<Key, StoreError>> {
        view.scan(space, &[], PAST_ALL_KEYS)
            .map(move |pair| match pair {
                Ok((key, _)) => Ok(key.to_vec()),
                Err(error) => Err(self.damage.failed_read(space, &error)),
            })
    }

    /// Appends rows to the log atomically and durably, and returns how long that took. Each key may
    /// occur only once. Readers do not see the rows until [`Self::publish`] is called.
    pub(crate) fn append(
        &self,
        changes: impl IntoIterator<Item = Change>,
        stopwatch: impl Fn() -> Duration,
    ) -> Result<Duration, WriteFault> {
        let Staged {
            rows,
            frame,
            position,
        } = &mut *self.staged.lock();
        rows.extend(changes);
        changes::encode(rows, frame);
        if canary("fold-before-log-is-safe") {
            self.view
                .memtable
                .write()
                .apply(0, rows.iter().cloned(), Source::Replayed);
        }
        let begun = stopwatch();
        let fault = match self.append_and_settle(frame) {
            Appended::Durable(end) => {
                *position = Some(end);
                return Ok(stopwatch().saturating_sub(begun));
            }
            Appended::Unknown(error) if canary("unknown-means-absent") => WriteFault::Write(error),
            Appended::Unknown(error) => WriteFault::Sync(error),
            Appended::Absent(error) => WriteFault::Write(error),
        };
        rows.clear();
        frame.clear();
        Err(fault)
    }

    fn append_and_settle(&self, frame: &mut Frame) -> Appended {
        let mut write = || match self.log.append(frame) {
            Appended::Unknown(cause) => match self.log.settle() {
                // Only the original error tells a full disk from a quota or a file size limit.
                Appended::Absent(error) if is_shortage(&error) && is_shortage(&cause) => {
                    Appended::Absent(cause)
                }
                settled => settled,
            },
            known => known,
        };
        for _ in 1..WRITES_MAX {
            match write() {
                Appended::Absent(error) if error.kind() == WRITE_AGAIN => {}
                appended => return appended,
            }
        }
        write()
    }

    /// Makes the most recently appended batch visible to readers.
    pub(crate) fn publish(&self) {
        let Staged {
            rows,
            frame,
            position,
        } = &mut *self.staged.lock();
        if let Some(position) = position.take() {
            self.show(position, frame.batch().len(), rows, Source::Appended);
            rows.shrink_to(STAGED_ROWS_KEPT);
            frame.clear();
        }
    }

    fn show(&self, position: Position, bytes: usize, rows: &mut Vec<Change>, source: Source) {
        let count = rows.len();
        let mut memtable = self.view.memtable.write();
        memtable.apply(position.number, rows.drain(..), source);
        memtable.end = position;
        drop(memtable);
        // A flush may include the batch only after its rows are in the memtable.
        self.layers.lock().add(position, bytes, count);
    }

    /// Writes rows to the write-ahead log and the memtable, without flushing the memtable to disk.
    ///
    /// This bypasses the commit thread, which must not be running.
    pub(crate) fn write_unflushed(
        &self,
        rows: impl IntoIterator<Item = Change>,
    ) -> Result<(), WriteFault> {
        self.append(rows, Duration::default)?;
        self.publish();
        Ok(())
    }

    /// Writes rows, then flushes and compacts as needed, so that bulk writes use bounded memory.
    /// The committer must not be running.
    pub(crate) fn write(&self, rows: impl IntoIterator<Item = Change>) -> Result<(), WriteFault> {
        self.write_unflushed(rows)?;
        if self.flush(Extent::Old, u64::MAX)? {
            while self.tables.compact()? {}
        }
        Ok(())
    }

    /// Flushes the memtable to the tables, writing at most `room` bytes, and truncates the log.
    /// Returns `false` if there was nothing to flush.
    pub(crate) fn flush(&self, extent: Extent, room: u64) -> Result<bool, WriteFault> {
        let _flushing = self.flushing.lock();
        let Some(boundary) = self.layers.lock().boundary(extent) else {
            return Ok(false);
        };
        let position = boundary.position;
        if canary("cut-before-fold") {
            self.log.cut(position)?;
        }
        let (memtable, tables) = (self.view.memtable.as_ref(), self.tables.as_ref());
        Flush {
            memtable,
            tables,
            log: self.log.as_ref(),
            position,
            salt: self.salt,
        }
        .run(room)?;
        self.layers.lock().mark_flushed(boundary);
        self.measure_tables();
        self.log.cut(position)?;
        Ok(true)
    }

    pub(crate) fn is_flushing(&self) -> bool {
        self.flushing.is_locked()
    }

    /// Records the error if it reports corruption, and returns it unchanged.
    pub(crate) fn note(&self, error: StoreError) -> StoreError {
        self.damage.note(error)
    }

    pub(crate) fn failed_read(&self, space: Space, error: &io::Error) -> StoreError {
        self.damage.failed_read(space, error)
    }

    /// Returns a description of the first corruption that was found, if any.
    pub(crate) fn damage(&self) -> Option<String> {
        self.damage.first.lock().clone()
    }

    pub(crate) fn forget_damage(&self) {
        self.damage.first.lock().take();
        self.damage.has_bad_block.store(false, Ordering::Relaxed);
    }

    /// Updates the cached size of the tables. Call this after they have changed.
    pub(crate) fn measure_tables(&self) {
        let sizes = Space::ALL.map(|space| self.tables.size(space).total);
        self.table_bytes
            .store(sizes.iter().sum(), Ordering::Relaxed);
    }

    /// Returns the disk space used by the log and the tables, in bytes.
    pub(crate) fn disk_used(&self) -> u64 {
        self.log.size() + self.table_bytes.load(Ordering::Relaxed)
    }
}
