//! The embedded store: a durable store in a directory that one process owns.
//!
//! | Module | Purpose |
//! |---|---|
//! | `format` | keys and rows |
//! | `engine` | the log, the memtable and the tables as one key-value store |
//! | `index` | the in-memory state, and the selection of messages for takes and browses |
//! | `batch` | validates units of work and turns them into rows |
//! | `commit` | the inbox and the committer thread |
//! | `maintenance` | flushes, compaction and disk space |
//! | `disk_watch` | detects a disk that hangs or keeps failing reads |
//! | `directory`, `options` | the data directory and the settings |
//! | `open`, `legacy` | startup, and the upgrade of older formats |
//! | `repair` | finds and repairs damage |
//! | `transfer` | backup, restore and queue moves |
//! | `replica` | the roles in a [shared store](crate::cluster) |
//! | `state`, `drivers`, `store` | shared state, threads, and the `Store` implementation |
//!
//! A persistent message is on disk before its commit is acknowledged. A non-persistent message is
//! kept in memory, within [`EmbeddedOptions::volatile_bytes_max`]. It is counted and delivered like
//! any other, and is lost when the store closes. `commit` never blocks: while 256 MiB of units wait
//! for the disk, applications' puts are refused with
//! [`CommitError::Busy`](crate::CommitError::Busy).
//!
//! The store makes no decisions about messages. It follows the rules of `oncue_core::queue::model`.

mod batch;
mod commit;
mod directory;
mod disk_watch;
mod drivers;
mod engine;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod index;
mod legacy;
mod maintenance;
mod open;
mod options;
mod repair;
mod replica;
mod state;
mod store;
mod transfer;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::message::Message;
use oncue_core::unit_of_work::{Chain, OwnerId};
use parking_lot::{Mutex, MutexGuard};

pub use self::directory::archive::repair_summary;
pub use self::directory::{is_diverged_copy, is_store_directory};
pub use self::format::layout::SEQUENCE_BITS;
pub use self::legacy::copy::OlderCopy;
pub use self::options::{EmbeddedOptions, OpenError};
pub use self::repair::verify::Verdict;
pub use self::replica::follower::{Follower, Step};
pub use self::replica::salvaged_copy::SalvagedCopy;

use self::batch::{Batch, Progress};
use self::commit::committer::Committer;
use self::directory::{DataDir, Marker};
use self::drivers::{Drivers, Stepped};
use self::engine::layers::{Extent, LAYERS_MAX};
use self::engine::{Engine, WriteFault};
use self::format::layout::QueueNo;
use self::index::Index;
use self::index::lookup::read_message;
use self::index::message::MessageInfo;
use self::index::select::Chosen;
use self::open::trees::open_tables;
use self::open::{copies, recovery};
use self::replica::copy::BackgroundCompaction;
use self::state::StoreState;
use crate::cluster::SharedLog;
use crate::disk::Disk;
use crate::tables::Tables;
use crate::{Recovered, Select, StoreError, Take, fail_point};

/// A durable store in a local directory.
///
/// Dropping it without calling [`crate::Store::close`] stops its threads and leaves the directory
/// as a crash would.
pub struct EmbeddedStore {
    shared: Arc<StoreState>,
    recovered: Mutex<Recovered>,
    drivers: Mutex<Option<Drivers>>,
}

impl EmbeddedStore {
    /// Opens the store in `path`, creating it if it does not exist. Only one process can have it
    /// open at a time.
    ///
    /// # Errors
    /// Returns an [`OpenError`] and leaves the directory unchanged.
    pub fn open(path: &Path, options: EmbeddedOptions) -> Result<Self, OpenError> {
        let dir = DataDir::acquire(path, &options)?;
        let tables = open_tables(&dir, &options)?;
        Self::start(dir, tables, options)
    }

    /// Opens or creates a store that keeps its log on `disk` and its rows in `tables`, and uses no
    /// other files.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the store is damaged or cannot be read.
    pub fn open_on(
        disk: Arc<dyn Disk>,
        tables: Arc<dyn Tables>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        Self::start(DataDir::on(disk, &options), tables, options)
    }

    fn start(
        dir: DataDir,
        tables: Arc<dyn Tables>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        let opened = recovery::open(&dir, tables, &options)?;
        Self::run(dir, opened, options, None, BackgroundCompaction::default())
    }

    fn run(
        dir: DataDir,
        mut opened: recovery::Opened,
        options: EmbeddedOptions,
        shared_log: Option<Arc<SharedLog>>,
        compaction: BackgroundCompaction,
    ) -> Result<Self, OpenError> {
        dir.make_ballast();
        copies::randomize_counters(&mut opened, &options);
        opened.index.damaged.stops_takes = shared_log.is_some();
        let mut shared = StoreState::new(
            options,
            dir,
            opened.engine,
            opened.index,
            opened.recovered.origin,
            opened.first_fresh,
            &opened.progress,
        );
        shared.shared_log = shared_log;
        let shared = Arc::new(shared);
        shared.check_disk_space();
        let drivers = Drivers::start(&shared, opened.progress, compaction)
            .map_err(|error| shared.dir.disk_error(error))?;
        Ok(Self {
            shared,
            recovered: Mutex::new(Recovered {
                first_sequence: oncue_core::message::Sequence(opened.first_fresh),
                ..opened.recovered
            }),
            drivers: Mutex::new(Some(drivers)),
        })
    }

    fn stepped(&self) -> Option<Arc<Stepped>> {
        match &*self.drivers.lock() {
            Some(Drivers::Caller(stepped)) => Some(stepped.clone()),
            _ => None,
        }
    }

    /// Commits one batch of pending units of work on the caller's thread. Returns `false` if none
    /// were pending. This is for a store that runs [without threads](EmbeddedOptions::stepped).
    pub fn step_committer(&self) -> bool {
        self.stepped()
            .is_some_and(|it| it.committer.lock().as_mut().is_some_and(Committer::step))
    }

    /// Runs the periodic disk checks once, in a store that runs
    /// [without threads](EmbeddedOptions::stepped).
    pub fn step_disk_guard(&self) {
        if let Some(stepped) = self.stepped() {
            stepped.guard.lock().step();
        }
    }

    /// Runs the pending flush and compactions of a store that runs
    /// [without threads](EmbeddedOptions::stepped). Returns `false` if no flush was pending.
    pub fn step_flush(&self) -> bool {
        let engine = self.shared.engine.read();
        engine
            .as_ref()
            .is_some_and(|engine| self.shared.step_maintenance(engine))
    }

    /// Runs one step of the job that writes snapshots to a shared store's database and deletes
    /// obsolete log entries.
    ///
    /// This is for a shared store that runs [without background threads](EmbeddedOptions::stepped).
    /// For any other store, it does nothing.
    pub fn step_base(&self) {
        if let Some(stepped) = self.stepped()
            && let Some(base) = &stepped.base
        {
            base.lock().step();
        }
    }

    /// Flushes the whole memtable to the tables in the caller's thread.
    ///
    /// # Errors
    /// Fails if a write fails, in which case the log is kept.
    pub fn flush_all(&self) -> Result<(), StoreError> {
        let engine = self.shared.engine.read();
        engine
            .as_ref()
            .ok_or_else(closed)?
            .flush(Extent::All, u64::MAX)?;
        Ok(())
    }

    /// Returns the number of rows read since the store was opened. Tests use it as a measure of
    /// work that does not depend on timing.
    #[must_use]
    pub fn rows_read(&self) -> u64 {
        self.shared.rows_read.load(Ordering::Relaxed)
    }

    /// Returns whether the memtable has reached its limit, so that all commits are refused until a
    /// flush succeeds.
    #[must_use]
    pub fn is_memtable_full(&self) -> bool {
        let engine = self.shared.engine.read();
        engine
            .as_ref()
            .is_some_and(|engine| engine.layers.lock().full() >= LAYERS_MAX)
    }

    /// Pauses or resumes the writing of commits. Units are still accepted while it is paused, which
    /// lets tests observe the state before a commit.
    pub fn pause_commits(&self, paused: bool) {
        self.shared.inbox.lock().paused = paused;
        self.shared.arrived.notify_one();
    }

    /// Calls `f` with the engine and the index locked, then reports any changed queue counts.
    fn with<R>(
        &self,
        f: impl FnOnce(&Engine, &mut Index) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        let engine = self.shared.engine.read();
        let engine = engine.as_ref().ok_or_else(closed)?;
        let mut index = self.shared.index.lock();
        let result = f(engine, &mut index);
        index.emit_changes();
        result
    }

    /// Stops the background threads and returns the committer's counters. Returns `None` if they
    /// were already stopped.
    fn end_threads(&self) -> Option<Progress> {
        // Hold the lock until the threads have exited, so that a second caller cannot close the
        // engine while they use it.
        let mut slot = self.drivers.lock();
        let drivers = slot.take()?;
        self.shared.inbox.lock().closing = true;
        self.shared.arrived.notify_all();
        self.shared.ending.notify_all();
        let (committer, others) = match drivers {
            Drivers::Threads(committer, others) => (committer, others),
            Drivers::Caller(stepped) => return stepped.committer.lock().take().map(Committer::run),
        };
        if let Some(engine) = &*self.shared.engine.read() {
            engine.tables.interrupt();
        }
        let progress = committer.join().ok();
        self.shared.maintenance.end();
        for thread in others {
            if thread.join().is_err() {
                tracing::error!("a background thread of the store panicked; report this as a bug");
            }
        }
        progress
    }

    /// Saves the queues' index cursors and the commit number, checkpoints the log, and then records
    /// a clean shutdown. If a step fails, the next startup assumes a crash.
    fn end_cleanly(&self, engine: &Engine, progress: Progress) -> Result<(), WriteFault> {
        write_last(&self.shared, engine, progress)?;
        engine.log.checkpoint()?;
        // A leftover marker loses nothing. The next start merely assumes a crash.
        let cleared = self.shared.dir.clear(Marker::Running);
        cleared.map_err(WriteFault::Write)
    }

    /// Takes messages from a queue.
    ///
    /// If `chain` is given, messages whose puts are still uncommitted may follow the committed
    /// ones. If one of those puts fails, the caller's commits in `chain` fail too.
    fn take_with(&self, take: &Take, chain: Option<&Chain>) -> Result<Vec<Message>, StoreError> {
        let engine = self.shared.engine.read();
        let engine = engine.as_ref().ok_or_else(closed)?;
        let mut index = self.shared.index.lock();
        let chosen = loop {
            match index.take(engine, take) {
                Err(StoreError::Unfinished) => MutexGuard::bump(&mut index),
                chosen => break chosen,
            }
        };
        let number = index.number(&take.queue);
        let uncommitted = match (&chosen, chain) {
            (Ok((_, more)), Some(chain)) => self.take_from_uncommitted(&index, take, chain, *more),
            _ => Vec::new(),
        };
        index.emit_changes();
        drop(index);
        let ((chosen, _), Some(number)) = (chosen?, number) else {
            return Ok(uncommitted);
        };
        let mut messages = match self.read_chosen(engine, take.owner, number, chosen) {
            Ok(messages) => messages,
            Err(error) => {
                let mut given_back = self.shared.uncommitted.lock();
                for message in &uncommitted {
                    given_back.release(take.owner, message.header.id.sequence.0);
                }
                return Err(error);
            }
        };
        messages.extend(uncommitted);
        if !messages.is_empty() {
            fail_point::abort_at(fail_point::TAKE_ABORT);
        }
        Ok(messages)
    }

    /// Takes up to `max` messages whose puts have not committed yet.
    ///
    /// The caller must hold the index lock, to preserve the delivery order.
    fn take_from_uncommitted(
        &self,
        index: &Index,
        take: &Take,
        chain: &Chain,
        max: usize,
    ) -> Vec<Message> {
        // Without the lock, an earlier put could commit during this call, and the returned messages
        // would overtake it.
        let number = index.number(&take.queue);
        let Some(queue) = number.and_then(|number| index.queues.get(&number)) else {
            return Vec::new();
        };
        if take.select != Select::Next || self.shared.stop_reason().is_some() {
            return Vec::new();
        }
        self.shared.track_uncommitted(&take.queue);
        if max == 0 {
            return Vec::new();
        }
        let depth = u64::try_from(queue.counts.depth()).unwrap_or(0);
        let mut uncommitted = self.shared.uncommitted.lock();
        uncommitted.take(&take.queue, depth, (take.owner, chain), max)
    }

    /// Reads the bodies of the selected messages. If one cannot be read, all of them are released.
    fn read_chosen(
        &self,
        engine: &Engine,
        owner: OwnerId,
        number: QueueNo,
        chosen: Vec<Chosen>,
    ) -> Result<Vec<Message>, StoreError> {
        if chosen.iter().all(|one| one.message.is_some()) {
            // Collecting would shrink the old list in place, which costs more than allocating a new
            // one.
            let mut messages = Vec::with_capacity(chosen.len());
            messages.extend(chosen.into_iter().filter_map(|one| one.message));
            return Ok(messages);
        }
        let view = engine.view();
        let mut messages = Vec::with_capacity(chosen.len());
        let mut read: Vec<MessageInfo> = Vec::new();
        let sequences: Vec<u64> = chosen.iter().map(|one| one.sequence).collect();
        for one in chosen {
            if let Some(message) = one.message {
                messages.push(message);
                continue;
            }
            match read_message(engine, &view, number, one.sequence, &one.placement) {
                Ok((info, message)) => {
                    read.push(info);
                    messages.push(message);
                }
                Err(error) => {
                    let mut index = self.shared.index.lock();
                    if matches!(error, StoreError::Corrupt(_)) {
                        // Report the damage once. Later takes skip the message, so that it does not
                        // block the queue.
                        index.damaged.skip(number, one.sequence);
                    }
                    for sequence in sequences {
                        index.release(engine, sequence);
                    }
                    index.emit_changes();
                    return Err(error);
                }
            }
        }
        let mut index = self.shared.index.lock();
        for info in read {
            if let Some(held) = index.held.get_mut(&info.sequence)
                && held.owner == owner
            {
                held.info = info;
            }
        }
        Ok(messages)
    }
}

fn closed() -> StoreError {
    StoreError::Unavailable("it is closed".to_owned())
}

/// Writes the last log batch before a shutdown.
///
/// The batch saves the position of the first live entry in each queue's indexes, so that scans
/// after the restart can skip deleted entries.
fn write_last(shared: &StoreState, engine: &Engine, progress: Progress) -> Result<(), WriteFault> {
    let index = shared.index.lock();
    let mut batch = Batch::new(progress);
    for (number, queue) in &index.queues {
        if queue.stale {
            batch.queues.entry(*number).or_default();
        }
    }
    let durable = shared.durable_commit.load(Ordering::Acquire);
    if batch.queues.is_empty() && batch.progress.commit == durable {
        return Ok(());
    }
    batch.finish_last(&index);
    engine.write_unflushed(batch.changes())
}

impl Drop for EmbeddedStore {
    fn drop(&mut self) {
        self.end_threads();
        // Close the engine before the directory's lock is released.
        *self.shared.engine.write() = None;
    }
}
