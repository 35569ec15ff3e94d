//! What the callers' threads, the committer and the guard share, and in which order they lock it.
//!
//! Lock order: engine, then index, then (alone) inbox or stop, then uncommitted (see
//! `uncommitted.rs`). The engine is locked for writing only when the store closes.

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
use super::engine::Engine;
use super::index::Index;
use super::index::queue_numbers::QueueNumbers;
use super::maintenance::Maintenance;
use super::options::EmbeddedOptions;
use crate::adaptive::AdaptiveMutex;
use crate::cluster::SharedLog;
use crate::histogram::Histogram;
use crate::{CommitError, StopReason};

/// Disk space that the removal of a message takes until its tables are rewritten, in bytes. A plain
/// message needs about 40; a group, an expiry or a correlation id add theirs.
const REMOVAL_BYTES: u64 = 128;

/// Shared by all threads of a store.
pub(super) struct StoreState {
    pub(super) options: EmbeddedOptions,
    pub(super) dir: DataDir,
    /// `None` for a store of one host.
    pub(super) shared_log: Option<Arc<SharedLog>>,
    /// `None` after the end.
    pub(super) engine: RwLock<Option<Engine>>,
    pub(super) index: AdaptiveMutex<Index>,
    pub(super) maintenance: Maintenance,
    pub(super) numbers: QueueNumbers,
    pub(super) inbox: AdaptiveMutex<Inbox>,
    /// Messages that tasks may begin on before they are durable.
    pub(super) uncommitted: AdaptiveMutex<Uncommitted>,
    /// Some queue is followed there.
    pub(super) is_tracking: AtomicBool,
    /// A unit has come, or the store closes.
    pub(super) arrived: Condvar,
    /// The store closes.
    pub(super) ending: Condvar,
    stop: Mutex<Option<StopReason>>,
    /// Why the store has stopped for good, and the fix.
    failure: OnceLock<String>,
    /// Held from a change of `stop` until the sink is told, so that it hears the last one last.
    announcing: Mutex<()>,
    pub(super) origin: u32,
    pub(super) next_sequence: AtomicU64,
    /// The first sequence of this opening of the store.
    pub(super) first_fresh: u64,
    pub(super) durable_commit: AtomicU64,
    /// No task row stands below it. The engine walks over rows that are gone, one by one: what asks
    /// for the last ones below an id must not come where very many were.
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
        Self {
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

    /// The store no longer writes (or, when full, no longer takes puts). A worse reason is not
    /// replaced by a better.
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
            StopReason::Full => self.dir.drop_ballast(),
            StopReason::SyncFailed | StopReason::Missing | StopReason::Moved => {
                self.maintenance.end()
            }
            StopReason::Unconfirmed => tracing::warn!("the lease is overdue: nothing new is begun"),
            StopReason::Closed => {}
        }
        self.emit_stopped(Some(why));
    }

    /// Ends a stop for that reason; false when there is none.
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

    /// Waits for one interval of the guard; false when the store closes.
    pub(super) fn wait_interval(&self) -> bool {
        let mut inbox = self.inbox.lock();
        if !inbox.closing {
            self.ending
                .wait_for(&mut inbox, self.options.guard_interval);
        }
        !inbox.closing
    }

    /// The answer to a unit that comes after the end.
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

    /// Returns the error for a unit that arrives after the store has stopped for good.
    #[cold]
    pub(super) fn failure_refusal(&self) -> CommitError {
        CommitError::Stopped(self.failure.get().cloned().unwrap_or_default())
    }

    /// Stops all writes after a disk error that leaves the contents of the files in doubt.
    pub(super) fn stop_permanently(&self, error: &dyn std::fmt::Display) {
        if let Some(log) = &self.shared_log {
            self.resign(log, error);
        } else if !self.stop_if_missing() && self.stop_reason() != Some(StopReason::SyncFailed) {
            tracing::error!(%error, "a disk error stops all writes; check the disk and restart");
            self.failure
                .get_or_init(|| format!("{error}; check the disk and restart the host"));
            self.stop(StopReason::SyncFailed);
        }
    }

    /// Stops all writes if the store's directory is gone or replaced, and returns whether it is.
    /// A copy of a shared store is exempt, because the database has its commits.
    pub(super) fn stop_if_missing(&self) -> bool {
        if self.stop_reason() == Some(StopReason::Missing) {
            return true;
        }
        if self.shared_log.is_some() || !self.dir.is_missing() {
            return false;
        }
        self.failure.get_or_init(|| {
            let why = "the store's directory or its files were deleted, moved or replaced; put \
                       them back or restore a backup, then restart the host";
            tracing::error!(store = %self.dir.path().display(), "all writes stop: {why}");
            why.to_owned()
        });
        self.stop(StopReason::Missing);
        true
    }

    /// Looks at the room on the disk, and stops or resumes puts by it.
    pub(super) fn check_disk_space(&self) {
        let Ok(free) = self.dir.free_bytes() else {
            return;
        };
        let beyond_reserve = self
            .room_to_drain()
            .saturating_sub(self.options.reserve_bytes);
        let usable = free.saturating_sub(beyond_reserve);
        match self.stop_reason() {
            None if self.dir.is_full(usable) => {
                tracing::error!(free, "the disk is nearly full: puts are refused");
                self.stop(StopReason::Full);
            }
            Some(StopReason::Full) if self.dir.has_room(usable) && !self.lacks_room() => {
                tracing::info!("the store has room again");
                self.clear_stop(StopReason::Full);
                self.dir.make_ballast();
            }
            None => self.dir.make_postponed_ballast(),
            Some(_) => {}
        }
    }

    /// The bytes that removing all messages would write. With less, a full disk could stay full.
    fn room_to_drain(&self) -> u64 {
        let depth = self.index.lock().stored.messages;
        u64::try_from(depth)
            .unwrap_or(0)
            .saturating_mul(REMOVAL_BYTES)
    }

    /// Gives one message back.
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

    /// The next sequence. Never the same twice: each opening of the store has a range of its own.
    pub(super) fn next_sequence(&self) -> u64 {
        self.next_sequence.fetch_add(1, Ordering::Relaxed)
    }
}

fn severity(reason: StopReason) -> u8 {
    match reason {
        StopReason::Full => 0,
        StopReason::Unconfirmed => 1,
        StopReason::Moved => 2,
        // A failure outlasts the closing, so that the host's exit code can report it.
        StopReason::SyncFailed | StopReason::Missing | StopReason::Closed => 3,
    }
}

impl Index {
    /// A commit that settles a message begins, or has come to nothing.
    pub(super) fn mark_committing(&mut self, sequence: u64, committing: bool) {
        if let Some(held) = self.held.get_mut(&sequence) {
            held.committing = committing;
        }
    }

    /// A batch has come to nothing: its messages stay with their owners.
    pub(super) fn unmark(&mut self, batch: &Batch) {
        for effect in &batch.effects {
            if let Effect::Settled { sequence, .. } = effect {
                self.mark_committing(*sequence, false);
            }
        }
    }
}
