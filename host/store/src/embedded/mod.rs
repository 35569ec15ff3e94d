//! The embedded store: durable, in one directory of one process.
//!
//! | file | what it does |
//! |---|---|
//! | `layout`, `codec`, `body_row`, `growth` | keys and rows |
//! | `engine`, `changes`, `overlay`, `view` | rows go to the log, and are read over the tables |
//! | `layers`, `fold`, `upkeep`, `reclaim` | rows go on to the tables, and space comes back |
//! | `window`, `index`, `group` | what is in memory: fronts of indexes, who holds what |
//! | `cached`, `recent`, `hash` | what spares the hot path a read or a slow hash |
//! | `select`, `look`, `browse` | takes, claims and looks |
//! | `snapshot`, `restore` | to a backup and back |
//! | `uncommitted` | messages that a task may begin on before they are durable |
//! | `check`, `plan`, `group_plan`, `forget` | units of work become one batch |
//! | `committer`, `prepared`, `apply` | the batch becomes durable, then visible |
//! | `opening`, `recovery`, `loading` | opening |
//! | `verify`, `census`, `losses`, `rebuild`, `archive` | finding damage, and repairing it |
//! | `legacy`, `salvaged_copy` | older formats; a shared store's copy without its database |
//! | `data_dir`, `disk_guard`, `options` | the directory, the disk's room |
//! | `shared`, `drivers` | the threads |
//! | `follower`, `copy`, `owning`, `base` | on a log that [hosts share](crate::cluster) |
//!
//! A persistent message is on disk before its commit is answered. One that is not lives in memory,
//! within [`EmbeddedOptions::volatile_bytes_max`]; it is counted and taken like the others and is
//! gone after the end. `commit` never waits: while 256 MiB of units wait for the disk, an
//! application's puts are refused with [`CommitError::Busy`](crate::CommitError::Busy).
//!
//! Refuses to do: decide anything about messages. Neighbour: `oncue_core::queue::model`, whose
//! rules it follows.

mod batch;
mod commit;
mod directory;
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

pub use self::legacy::copy::OlderCopy;
pub use self::options::{EmbeddedOptions, OpenError};
pub use self::repair::verify::Verdict;
pub use self::replica::follower::{Follower, Step};
pub use self::replica::salvaged_copy::SalvagedCopy;

use self::batch::{Batch, Progress};
use self::commit::committer::Committer;
use self::directory::{DataDir, Marker};
use self::drivers::{Drivers, Stepped};
use self::engine::layers::Extent;
use self::engine::{Engine, WriteFault};
use self::format::layout::QueueNo;
use self::index::Index;
use self::index::lookup::read_message;
use self::index::message::MessageInfo;
use self::index::select::Chosen;
use self::open::recovery;
use self::open::trees::open_tables;
use self::replica::copy::BackgroundCompaction;
use self::state::StoreState;
use crate::cluster::SharedLog;
use crate::disk::Disk;
use crate::tables::Tables;
use crate::{Recovered, Select, StoreError, Take, fail_point};

/// A durable store in a directory.
///
/// Dropping it without [`crate::Store::close`] ends its threads and leaves the directory as an
/// unclean end would.
pub struct EmbeddedStore {
    shared: Arc<StoreState>,
    recovered: Mutex<Recovered>,
    drivers: Mutex<Option<Drivers>>,
}

impl EmbeddedStore {
    /// Opens the store in `path`, and makes it when there is none. One process at a time has it.
    ///
    /// # Errors
    /// [`OpenError`]; the directory is then as it was.
    pub fn open(path: &Path, options: EmbeddedOptions) -> Result<Self, OpenError> {
        let dir = DataDir::acquire(path, &options)?;
        let tables = open_tables(&dir, &options)?;
        Self::start(dir, tables, options)
    }

    /// Opens the store whose log is on `disk`, or makes it. It touches no other file.
    ///
    /// # Errors
    /// [`OpenError`].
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
        opened: recovery::Opened,
        options: EmbeddedOptions,
        shared_log: Option<Arc<SharedLog>>,
        compaction: BackgroundCompaction,
    ) -> Result<Self, OpenError> {
        dir.make_ballast();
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
            recovered: Mutex::new(opened.recovered),
            drivers: Mutex::new(Some(drivers)),
        })
    }

    fn stepped(&self) -> Option<Arc<Stepped>> {
        match &*self.drivers.lock() {
            Some(Drivers::Caller(stepped)) => Some(stepped.clone()),
            _ => None,
        }
    }

    /// Writes one batch of a [stepped](EmbeddedOptions::stepped) store; false when no unit waited.
    pub fn step_committer(&self) -> bool {
        self.stepped()
            .is_some_and(|it| it.committer.lock().as_mut().is_some_and(Committer::step))
    }

    /// Has a [stepped](EmbeddedOptions::stepped) store look at its disk once.
    pub fn step_disk_guard(&self) {
        if let Some(stepped) = self.stepped() {
            stepped.guard.lock().step();
        }
    }

    /// Has a [stepped](EmbeddedOptions::stepped) store fold and compact; false when it need not.
    pub fn step_flush(&self) -> bool {
        let engine = self.shared.engine.read();
        engine
            .as_ref()
            .is_some_and(|engine| self.shared.step_maintenance(engine))
    }

    /// Has a [stepped](EmbeddedOptions::stepped) shared store write a base if due, and prune.
    pub fn step_base(&self) {
        if let Some(stepped) = self.stepped()
            && let Some(base) = &stepped.base
        {
            base.lock().step();
        }
    }

    /// Folds the whole log into the tables, in the caller's thread.
    ///
    /// # Errors
    /// A failed write; the log is kept then.
    pub fn flush_all(&self) -> Result<(), StoreError> {
        let engine = self.shared.engine.read();
        engine
            .as_ref()
            .ok_or_else(closed)?
            .flush(Extent::All, u64::MAX)?;
        Ok(())
    }

    /// Rows read from disk since the store was opened. A measure of work that no clock distorts.
    #[must_use]
    pub fn rows_read(&self) -> u64 {
        self.shared.rows_read.load(Ordering::Relaxed)
    }

    /// From now on units are accepted and not written, or are written again. For tests of what
    /// happens in between.
    pub fn pause_commits(&self, paused: bool) {
        self.shared.inbox.lock().paused = paused;
        self.shared.arrived.notify_one();
    }

    /// Calls `f` with the engine and the index locked, then tells the sink.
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

    /// Ends the threads. `None` when they have ended before.
    fn end_threads(&self) -> Option<Progress> {
        // Held until they have ended, so that a second caller does not close the engine under them.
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
                tracing::error!("a thread of the store has ended with a panic");
            }
        }
        progress
    }

    /// Notes the end as a clean one, if all of it can be synced.
    fn end_cleanly(&self, engine: &Engine, progress: Progress) -> Result<(), WriteFault> {
        write_last(&self.shared, engine, progress)?;
        engine.log.checkpoint()?;
        // A marker that stays loses nothing: the next start takes this end for an unclean one.
        let cleared = self.shared.dir.clear(Marker::Running);
        cleared.map_err(WriteFault::Write)
    }

    /// Takes messages; with a chain, after the durable ones also those that are not yet.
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

    /// Takes messages that are not yet durable. The index is locked: none of them becomes durable
    /// meanwhile, so what is taken is behind what is durable.
    fn take_from_uncommitted(
        &self,
        index: &Index,
        take: &Take,
        chain: &Chain,
        max: usize,
    ) -> Vec<Message> {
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

    /// Reads the messages that a take has chosen; gives them all back when one cannot be read.
    fn read_chosen(
        &self,
        engine: &Engine,
        owner: OwnerId,
        number: QueueNo,
        chosen: Vec<Chosen>,
    ) -> Result<Vec<Message>, StoreError> {
        if chosen.iter().all(|one| one.message.is_some()) {
            // Collecting would shrink the old list in place, which costs more than a new one.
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
                        // Reported once; from now on takes pass over it, so that it does not block
                        // the queue.
                        index.damaged.insert(one.sequence);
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

/// Writes the queue rows whose cursors have moved since.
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
        // The engine ends before the lock of the directory is given up.
        *self.shared.engine.write() = None;
    }
}
