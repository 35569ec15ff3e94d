//! The state that callers, the committer and the maintenance threads share.
//!
//! Lock order: engine, then index, then either inbox or stop, then uncommitted (see
//! `commit/uncommitted.rs`). The engine is locked for writing only when the store closes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::OwnerId;
use parking_lot::{Condvar, Mutex, RwLock};

use super::batch::{Batch, Effect, Progress};
use super::commit::inbox::Inbox;
use super::commit::uncommitted::Uncommitted;
use super::directory::DataDir;
use super::directory::witness::Witness;
use super::disk_watch::{BodyReads, DiskWait, ReadFailures};
use super::engine::Engine;
use super::engine::layers::Extent;
use super::index::Index;
use super::index::queue_numbers::QueueNumbers;
use super::maintenance::Maintenance;
use super::options::EmbeddedOptions;
use crate::adaptive::AdaptiveMutex;
use crate::cluster::SharedLog;
use crate::histogram::Histogram;
use crate::panics::contain;
use crate::{CommitError, StopReason};

/// The temporary disk space needed to record the removal of one message, in bytes. Compaction frees
/// it again. A plain message needs about 40 bytes, and one with a group, expiry time or correlation
/// id needs more.
const REMOVAL_BYTES: u64 = 128;

/// The state that all threads of an embedded store share.
pub(super) struct StoreState {
    pub(super) options: EmbeddedOptions,
    pub(super) dir: DataDir,
    pub(super) witness: Witness,
    /// The log in the database if this is a shared store, or `None` for a local store.
    pub(super) shared_log: Option<Arc<SharedLog>>,
    /// The storage engine, or `None` once the store is closed.
    pub(super) engine: RwLock<Option<Engine>>,
    pub(super) index: AdaptiveMutex<Index>,
    pub(super) maintenance: Maintenance,
    pub(super) numbers: QueueNumbers,
    pub(super) inbox: AdaptiveMutex<Inbox>,
    /// The messages that tasks may take before they are durable.
    pub(super) uncommitted: AdaptiveMutex<Uncommitted>,
    /// Whether any queue lets tasks take messages before they are written to disk. This is usually
    /// `false`, which lets commits skip the lock that protects such messages.
    pub(super) is_tracking: AtomicBool,
    /// Wakes the committer when a unit of work arrives or the store closes.
    pub(super) arrived: Condvar,
    /// Wakes the periodic background threads when the store closes.
    pub(super) ending: Condvar,
    stop: Mutex<Option<StopReason>>,
    /// Whether an append to the log has failed for lack of space, and no test write has succeeded
    /// since.
    pub(super) has_append_failed: AtomicBool,
    pub(super) disk_wait: DiskWait,
    pub(super) body_reads: BodyReads,
    pub(super) read_failures: ReadFailures,
    /// The error message, including the fix, if the store has stopped permanently.
    failure: OnceLock<String>,
    /// A lock that is held while the store's stop reason is changed and reported. It ensures that
    /// listeners are notified of the changes in order.
    announcing: Mutex<()>,
    pub(super) origin: u32,
    pub(super) next_sequence: AtomicU64,
    /// The first sequence number allocated since the store was opened.
    pub(super) first_fresh: u64,
    pub(super) durable_commit: AtomicU64,
    /// A lower bound for the ids of stored task records. Scans from newest to oldest stop at this
    /// id, which avoids reading the tombstones of older, deleted records.
    pub(super) task_low: AtomicU64,
    pub(super) commits: AtomicU64,
    pub(super) syncs: AtomicU64,
    pub(super) sync_times: Histogram,
    pub(super) volatile_bytes: AtomicU64,
    pub(super) rows_read: Arc<AtomicU64>,
}

impl StoreState {
    pub(super) fn new(
        options: EmbeddedOptions,
        dir: DataDir,
        engine: Engine,
        index: Index,
        origin: u32,
        first_fresh: u64,
        progress: &Progress,
    ) -> Self {
        let witness = Witness::new(options.witness.clone());
        witness.record(&engine, true);
        Self {
            witness,
            options,
            dir,
            shared_log: None,
            rows_read: engine.rows_read.clone(),
            maintenance: Maintenance::default(),
            engine: RwLock::new(Some(engine)),
            numbers: index.numbers.clone(),
            index: AdaptiveMutex::new(index),
            inbox: AdaptiveMutex::new(Inbox::default()),
            uncommitted: AdaptiveMutex::default(),
            is_tracking: AtomicBool::new(false),
            arrived: Condvar::new(),
            ending: Condvar::new(),
            stop: Mutex::new(None),
            has_append_failed: AtomicBool::new(false),
            disk_wait: DiskWait::default(),
            body_reads: BodyReads::default(),
            read_failures: ReadFailures::default(),
            failure: OnceLock::new(),
            announcing: Mutex::default(),
            origin,
            next_sequence: AtomicU64::new(first_fresh),
            first_fresh,
            durable_commit: AtomicU64::new(progress.commit),
            task_low: AtomicU64::new(progress.task_low),
            commits: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
            sync_times: Histogram::default(),
            volatile_bytes: AtomicU64::new(0),
        }
    }

    pub(super) fn stop_reason(&self) -> Option<StopReason> {
        *self.stop.lock()
    }

    /// Returns whether the store refuses puts, but still lets messages be removed.
    pub(super) fn blocks_only_puts(&self) -> bool {
        self.stop_reason().is_some_and(StopReason::blocks_only_puts)
    }

    /// Puts the store into the stopped state `why`. A full disk or a damaged table blocks only
    /// puts, while the other reasons block all writes.
    ///
    /// Does nothing if the store is already stopped for an equally or more serious reason, as
    /// ranked by [`severity`].
    pub(super) fn stop(&self, why: StopReason) {
        let _in_turn = self.announcing.lock();
        {
            let mut stop = self.stop.lock();
            if stop.is_some_and(|old| severity(old) >= severity(why)) {
                return;
            }
            *stop = Some(why);
        }
        match why {
            StopReason::Full | StopReason::Damaged => self.dir.drop_ballast(),
            StopReason::SyncFailed | StopReason::Missing | StopReason::Moved => {
                self.maintenance.end()
            }
            StopReason::Unconfirmed => {
                tracing::warn!(
                    "this host has not renewed its lease on the store in time; it starts no new \
                     work until the lease is renewed"
                )
            }
            StopReason::Stalled | StopReason::Closed => {}
        }
        self.emit_stopped(Some(why));
    }

    /// Resumes the store if it is stopped for the given reason, and returns whether it was.
    pub(super) fn clear_stop(&self, why: StopReason) -> bool {
        let _in_turn = self.announcing.lock();
        {
            let mut stop = self.stop.lock();
            if *stop != Some(why) {
                return false;
            }
            *stop = None;
        }
        self.emit_stopped(None);
        true
    }

    /// Sleeps until the next periodic disk check is due. Returns `false` if the store is closing.
    pub(super) fn wait_interval(&self) -> bool {
        let mut inbox = self.inbox.lock();
        if !inbox.closing {
            self.ending
                .wait_for(&mut inbox, self.options.guard_interval);
        }
        !inbox.closing
    }

    /// Returns the error for a unit of work that is submitted after the store was closed.
    pub(super) fn closed_refusal(&self) -> CommitError {
        match self.shared_log {
            Some(_) => CommitError::Moved,
            None => CommitError::Stopped("it is closed".to_owned()),
        }
    }

    fn emit_stopped(&self, why: Option<StopReason>) {
        let index = self.index.lock();
        if let Some(sink) = &index.sink {
            sink.stopped(why);
        }
    }

    /// Returns the error for a unit of work that is submitted after the store has stopped
    /// permanently.
    #[cold]
    pub(super) fn failure_refusal(&self) -> CommitError {
        CommitError::Stopped(self.failure.get().cloned().unwrap_or_default())
    }

    /// Replaces [`CommitError::Full`] if the real cause is a flush that failed on corrupt data.
    #[cold]
    pub(super) fn with_cause(&self, error: CommitError) -> CommitError {
        if error != CommitError::Full || self.stop_reason() != Some(StopReason::Damaged) {
            return error;
        }
        let why = "a flush failed on corrupt data; run \"oncue alarms\" to see how to recover";
        CommitError::Stopped(why.to_owned())
    }

    /// Stops all writes after a disk error that makes the contents of the files unknown.
    pub(super) fn stop_permanently(&self, error: &dyn std::fmt::Display) {
        if let Some(log) = &self.shared_log {
            self.resign(log, error);
        } else if !self.stop_if_missing() && self.stop_reason() != Some(StopReason::SyncFailed) {
            tracing::error!(%error, "the store has stopped writing after a disk error; check the \
                disk and restart the host");
            self.failure
                .get_or_init(|| format!("{error}; check the disk and restart the host"));
            self.stop(StopReason::SyncFailed);
        }
    }

    /// Checks whether the store's directory was deleted or replaced. If so, stops all writes and
    /// returns `true`. The check is skipped for a shared store, whose commits are safe in the
    /// database.
    pub(super) fn stop_if_missing(&self) -> bool {
        if self.stop_reason() == Some(StopReason::Missing) {
            return true;
        }
        if self.shared_log.is_some() || !self.dir.is_missing() {
            return false;
        }
        self.stop_as_missing();
        true
    }

    /// Checks whether the store's directory or active log file was deleted or replaced. If so,
    /// stops all writes and returns `true`.
    ///
    /// This blocks while a batch is being appended. [`Self::stop_if_missing`] avoids that wait by
    /// not checking the log file.
    pub(super) fn stop_if_displaced(&self, engine: Option<&Engine>) -> bool {
        if self.stop_if_missing() {
            return true;
        }
        let is_displaced = engine.is_some_and(|engine| engine.log.is_displaced());
        if is_displaced {
            self.stop_as_missing();
        }
        is_displaced
    }

    /// Checks whether a table, blob or manifest file of a local store was deleted, truncated or
    /// replaced. If so, stops all writes and returns `true`.
    ///
    /// At most `files_max` data files of each keyspace are checked. This may block on a disk sync.
    pub(super) fn stop_if_tables_lost(&self, engine: &Engine, files_max: usize) -> bool {
        if self.shared_log.is_some() || self.stop_reason() == Some(StopReason::SyncFailed) {
            return false;
        }
        // A compaction that panicked may have poisoned the locks of its tree.
        let is_lost = contain(|| engine.tables.has_lost_files(files_max)).unwrap_or(false);
        if is_lost {
            self.stop_as_missing();
        }
        is_lost
    }

    /// Checks whether an older log file was lost before its batches were flushed. If so, saves them
    /// by flushing the memtable, stops all writes and returns `true`.
    ///
    /// Returns `false` without flushing if the store's other files cannot be trusted. That includes
    /// a lost active log file, which may be the first sign that a copy is being restored in place.
    pub(super) fn stop_if_log_lost(&self, engine: &Engine) -> bool {
        if !engine.log.has_lost_files()
            || self.stop_reason() == Some(StopReason::SyncFailed)
            || self.dir.is_missing()
            || engine.log.is_displaced()
            || self.stop_if_tables_lost(engine, usize::MAX)
        {
            return false;
        }
        if let Ok(Err(error)) = contain(|| engine.flush(Extent::All, u64::MAX)) {
            tracing::error!(%error, "could not flush the commits of a lost log file (*.wal)");
        }
        if !engine.log.has_lost_files() {
            // No later loss is reported, so this message must stay true if more files are lost.
            let why = "a log file (*.wal) was truncated, deleted, moved or replaced. Its commits \
                were saved to the store's tables. Find out what changed the file, and restart the \
                host. Further losses are not reported until the restart, so if other store files \
                may be lost too, first try oncue backup while the host is still running";
            tracing::error!(store = %self.dir.path().display(), "the store has stopped writing: \
                {why}");
            self.failure.get_or_init(|| why.to_owned());
        }
        self.stop_as_missing();
        true
    }

    pub(super) fn stop_as_missing(&self) {
        self.failure.get_or_init(|| {
            let why = "the store's directory or its files were truncated, deleted, moved or \
                replaced. As a precaution, first try oncue backup while the host is still running. \
                Then stop the host, put the original files back (or restore a backup if they are \
                gone), and restart the host";
            tracing::error!(store = %self.dir.path().display(), "the store has stopped writing: \
                {why}");
            why.to_owned()
        });
        self.stop(StopReason::Missing);
    }

    /// Stops accepting puts if the disk is nearly full, and resumes once there is space again.
    ///
    /// Returns how many more bytes can be written before puts are refused, or `None` if the free
    /// space is unknown.
    pub(super) fn check_disk_space(&self) -> Option<u64> {
        let free = self.dir.free_bytes().ok()?;
        let beyond_reserve = self
            .room_to_drain()
            .saturating_sub(self.options.reserve_bytes);
        let usable = free.saturating_sub(beyond_reserve);
        match self.stop_reason() {
            None if self.dir.is_full(usable) => {
                let reserve = self.options.reserve_bytes;
                let (needed, fix) = match beyond_reserve {
                    0 => (reserve, "lower store-reserve"),
                    more => (reserve.saturating_add(more), "drain the queues"),
                };
                tracing::error!(
                    free,
                    "the disk is nearly full, so puts are refused. The store needs {needed} free \
                     bytes (store-reserve is {reserve}), but has only {free}. Free some disk space \
                     or {fix}"
                );
                self.stop(StopReason::Full);
            }
            Some(why)
                if why.blocks_only_puts() && self.dir.has_room(usable) && !self.lacks_room() =>
            {
                if why == StopReason::Full {
                    tracing::info!("the store has disk space again; puts are accepted");
                }
                self.clear_stop(why);
                self.dir.make_ballast();
            }
            None => self.dir.make_postponed_ballast(),
            Some(_) => {}
        }
        Some(usable.saturating_sub(self.options.reserve_bytes))
    }

    /// Returns the free disk space needed to consume all stored messages.
    ///
    /// Each removal must be written to the log before any space is freed. Without this much room, a
    /// full store could never be drained.
    fn room_to_drain(&self) -> u64 {
        let depth = self.index.lock().stored.messages;
        u64::try_from(depth)
            .unwrap_or(0)
            .saturating_mul(REMOVAL_BYTES)
    }

    /// Returns an in-flight message to its queue. Does nothing if `owner` does not hold the
    /// message, or if a commit for the message is in progress.
    pub(super) fn give_back(
        &self,
        engine: &Engine,
        index: &mut Index,
        owner: OwnerId,
        place: &(QueueName, Sequence),
    ) {
        let (queue, Sequence(sequence)) = place;
        let number = index.number(queue);
        let held = index.held.get(sequence).filter(|held| {
            held.owner == owner && !held.committing && Some(held.info.queue) == number
        });
        if held.is_some() {
            index.release(engine, *sequence);
        } else if self.is_tracking.load(Ordering::Acquire) {
            self.uncommitted.lock().release(owner, *sequence);
        }
    }

    /// Allocates a sequence number. Numbers are never reused, because each run of the store has its
    /// own range.
    pub(super) fn next_sequence(&self) -> u64 {
        self.next_sequence.fetch_add(1, Ordering::Relaxed)
    }
}

fn severity(reason: StopReason) -> u8 {
    match reason {
        StopReason::Stalled | StopReason::Full => 0,
        StopReason::Damaged => 1,
        StopReason::Unconfirmed => 2,
        StopReason::Moved => 3,
        // Closing does not replace a failure, so that the host's exit code can report it.
        StopReason::SyncFailed | StopReason::Missing | StopReason::Closed => 4,
    }
}

impl Index {
    /// Marks whether a commit for an in-flight message is in progress. While marked, the message
    /// cannot be returned to its queue.
    pub(super) fn mark_committing(&mut self, sequence: u64, committing: bool) {
        if let Some(held) = self.held.get_mut(&sequence) {
            held.committing = committing;
        }
    }

    /// Clears the "commit in progress" flag of every message in a batch that failed. The messages
    /// stay in flight with the tasks that took them.
    pub(super) fn unmark(&mut self, batch: &Batch) {
        for effect in &batch.effects {
            if let Effect::Settled { sequence, .. } = effect {
                self.mark_committing(*sequence, false);
            }
        }
    }
}
