//! The committer, the only thread that writes. It combines all waiting units of work into one
//! batch, syncs the log once, applies the batch and sends each unit its result.
//!
//! Batches form without a timer, because units accumulate while the previous batch is written. A
//! batch is planned against the in-memory index, so the engine needs no transactions; see the
//! `batch` module.
//!
//! A batch that meets a full disk is certainly not in the log, and fails with
//! [`CommitError::Full`]. A failed *sync* is never retried, because the kernel may have dropped the
//! writes while the page cache still shows them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::quick_hash::QuickMap;
use oncue_core::unit_of_work::OwnerId;
use parking_lot::MutexGuard;

use super::inbox::{BATCH_UNITS_MAX, QueuedUnit};
use super::prepared::Prepared;
use crate::embedded::batch::check::Limits;
use crate::embedded::batch::{Progress, stopped};
use crate::embedded::engine::{Engine, WriteFault};
use crate::embedded::index::Index;
use crate::embedded::state::StoreState;
use crate::{CommitError, StopReason};

/// The number of message operations, such as puts and acknowledgements, after which the commit
/// thread briefly unlocks the index for other threads.
///
/// An operation takes about a microsecond. The lock is released only between units of work, so a
/// large unit can exceed this number.
const PLANNED_TOGETHER: usize = 16;

/// The approximate maximum size of one commit batch, in bytes. A larger batch would delay every
/// transaction in it.
const BATCH_BYTES_MAX: u64 = 16 * 1024 * 1024;

pub(crate) struct Committer {
    shared: Arc<StoreState>,
    progress: Progress,
    /// The previous batch, whose buffers are reused for the next one.
    last: Option<Prepared>,
    /// An empty list that is swapped with the list of waiting units of work. Reusing both lists
    /// avoids an allocation for each batch.
    spare: VecDeque<QueuedUnit>,
}

impl Committer {
    pub(crate) fn new(shared: Arc<StoreState>, progress: Progress) -> Self {
        Self {
            shared,
            progress,
            last: None,
            spare: VecDeque::new(),
        }
    }

    /// Commits batches until the store closes. Returns the store's final counters, which must be
    /// saved during a clean shutdown.
    pub(crate) fn run(mut self) -> Progress {
        loop {
            // Yield to clients that just got their results and to tasks that wait for this core, so
            // that the units they submit next can share the coming sync.
            std::thread::yield_now();
            if self.step() {
                continue;
            }
            let mut inbox = self.shared.inbox.lock();
            while !inbox.has_work() {
                if inbox.closing {
                    return self.progress;
                }
                if let Some(log) = &self.shared.shared_log {
                    self.shared
                        .arrived
                        .wait_for(&mut inbox, log.member.beat() / 4);
                    break;
                }
                self.shared.arrived.wait(&mut inbox);
            }
            let is_idle = !inbox.has_work();
            drop(inbox);
            if is_idle {
                // A read that hangs keeps the index locked, and can block every thread that would
                // submit a commit. Waiting here lets the lease expire, so another host takes over.
                drop(self.shared.index.lock());
            }
            self.step();
        }
    }

    /// Writes one batch and sends its results. Returns `false` if no unit was waiting.
    pub(crate) fn step(&mut self) -> bool {
        self.shared.renew_lease();
        let mut units = std::mem::take(&mut self.spare);
        let has_work = self.gather(&mut units);
        if has_work {
            self.process(&mut units);
        }
        if units.capacity() <= BATCH_UNITS_MAX {
            self.spare = units;
        }
        has_work
    }

    /// Moves as many waiting units as fit into one batch to `units`. Returns `false` if there are
    /// none.
    fn gather(&self, units: &mut VecDeque<QueuedUnit>) -> bool {
        let mut inbox = self.shared.inbox.lock();
        inbox.in_flight = false;
        if !inbox.has_work() {
            return false;
        }
        inbox.in_flight = true;
        inbox.first_taken_put = inbox.first_waiting_put();
        if inbox.units.len() <= BATCH_UNITS_MAX && inbox.bytes <= BATCH_BYTES_MAX {
            std::mem::swap(units, &mut inbox.units);
            inbox.bytes = 0;
            return true;
        }
        let mut bytes = 0_u64;
        while units.len() < BATCH_UNITS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(waiting) = inbox.units.pop_front()
        {
            bytes += waiting.bytes;
            inbox.bytes = inbox.bytes.saturating_sub(waiting.bytes);
            units.push_back(waiting);
        }
        true
    }

    /// Commits units of work as one batch: validates them, writes them to the log and updates the
    /// in-memory index. Refuses them all if the store cannot write.
    fn process(&mut self, units: &mut VecDeque<QueuedUnit>) {
        let shared = self.shared.clone();
        let Some(engine) = &*shared.engine.read() else {
            return self.refuse(units, &shared.closed_refusal());
        };
        let has_room = shared.make_room_in_memtable(engine);
        let stop = shared.stop_reason();
        if stop == Some(StopReason::Moved) {
            return self.refuse(units, &CommitError::Moved);
        }
        if matches!(stop, Some(StopReason::SyncFailed | StopReason::Missing)) {
            return self.refuse(units, &shared.failure_refusal());
        }
        if !has_room {
            return self.refuse(units, &shared.with_cause(CommitError::Full));
        }
        // Planning reads the tables, for example to check idempotency keys.
        shared.disk_wait.begin(shared.options.clock.stopwatch());
        let planned = self.plan(engine, units);
        shared.disk_wait.end();
        let Some(prepared) = planned else {
            return;
        };
        if prepared.batch.is_durable() {
            let appended = engine.append(prepared.batch.changes(), || {
                // Sharing the engine's reading of the clock saves a call for each batch.
                let now = shared.options.clock.stopwatch();
                shared.disk_wait.begin(now);
                now
            });
            shared.disk_wait.end();
            match appended {
                Ok(took) => shared.sync_times.record(took),
                Err(fault) => return self.write_failed(&fault, prepared),
            }
        }
        self.finish(engine, prepared);
    }

    /// Builds the next commit batch from the queued units of work. Units that fail validation get
    /// an error and are left out.
    ///
    /// Returns `None` if the batch could not be prepared, in which case every unit in it has been
    /// sent an error.
    fn plan(&mut self, engine: &Engine, units: &mut VecDeque<QueuedUnit>) -> Option<Prepared> {
        let limits = Limits {
            disk_full: self.shared.blocks_only_puts(),
            non_persistent_bytes_max: self.shared.options.volatile_bytes_max,
            first_fresh: self.shared.first_fresh,
        };
        let progress = self.progress.clone();
        let mut prepared = match self.last.take() {
            Some(last) => last.reset(progress),
            None => Prepared::new(progress),
        };
        let mut can_wait = self.shared.can_wait(units.make_contiguous()).into_iter();
        let mut next = VecDeque::new();
        let mut index = self.shared.index.lock();
        let mut together = 0;
        while let Some(mut waiting) = units.pop_front() {
            let its = waiting.unit.puts.len() + waiting.unit.settles.len();
            together += its;
            if together > PLANNED_TOGETHER {
                together = its;
                MutexGuard::unlocked(&mut index, || ());
            }
            let uncommitted = self.shared.uncommitted_holder(&waiting.tracked);
            if can_wait.next() == Some(true) {
                waiting.waited = true;
                prepared.batch.reserve_depth(&index, &waiting.unit);
                next.push_back(waiting);
                continue;
            }
            if prepared.batch.must_come_before(&waiting.unit) {
                units.push_front(waiting);
                break;
            }
            self.plan_unit(
                engine,
                &mut index,
                &mut prepared,
                waiting,
                limits,
                uncommitted,
            );
        }
        drop(index);
        next.append(units);
        self.wait_for_the_next_batch(next);
        let mut index = self.shared.index.lock();
        let batch = &mut prepared.batch;
        batch.plan_deferred();
        let finished = batch
            .plan_key_expiry(engine, &index)
            .and_then(|()| batch.finish(engine, &index));
        let Err(error) = finished else {
            return Some(prepared);
        };
        tracing::error!(%error, "could not prepare a batch of commits for writing, so none of \
            these commits is stored");
        index.unmark(batch);
        drop(index);
        self.shared.refuse_uncommitted(&prepared.tracked);
        let error = stopped(error);
        for (answer, _) in prepared.answers {
            answer.send(Err(error.clone()));
        }
        None
    }

    /// Validates one unit of work and adds it to the batch, or sends its submitter an error.
    ///
    /// If the unit puts a message that a task has already received, `uncommitted` is that task.
    fn plan_unit(
        &self,
        engine: &Engine,
        index: &mut Index,
        prepared: &mut Prepared,
        waiting: QueuedUnit,
        limits: Limits,
        uncommitted: Option<OwnerId>,
    ) {
        let Prepared {
            batch,
            answers,
            tracked: all_tracked,
        } = prepared;
        let QueuedUnit {
            unit,
            answer,
            tracked,
            encoded,
            ..
        } = waiting;
        let settled: Vec<u64> = unit
            .settles
            .iter()
            .map(|settle| settle.sequence.0)
            .collect();
        let removed = batch.removed.len();
        let planned = batch.check(engine, index, &unit, limits);
        match planned.map(|checked| batch.plan(engine, index, unit, checked, uncommitted, encoded))
        {
            Ok(receipt) => {
                for sequence in settled {
                    index.mark_committing(sequence, true);
                }
                self.shared.mark_removed(batch.removed.get(removed..));
                answers.push((answer, receipt));
                all_tracked.extend(tracked);
            }
            // Sending the error cuts the unit's chain, so its later units in this batch fail too.
            Err(error) => {
                self.shared.refuse_uncommitted(&tracked);
                answer.send(Err(self.shared.with_cause(error)));
            }
        }
    }

    /// Puts units of work back at the front of the commit queue, so that the next batch starts with
    /// them.
    fn wait_for_the_next_batch(&self, units: VecDeque<QueuedUnit>) {
        if units.is_empty() {
            return;
        }
        let mut inbox = self.shared.inbox.lock();
        for waiting in units.into_iter().rev() {
            inbox.bytes += waiting.bytes;
            inbox.units.push_front(waiting);
        }
    }

    fn refuse(&self, units: &mut VecDeque<QueuedUnit>, error: &CommitError) {
        for waiting in units.drain(..) {
            self.shared.refuse_uncommitted(&waiting.tracked);
            waiting.answer.send(Err(error.clone()));
        }
    }

    fn finish(&mut self, engine: &Engine, mut prepared: Prepared) {
        let Prepared {
            batch,
            answers,
            tracked,
        } = &mut prepared;
        self.progress = batch.progress.clone();
        // Update this before the batch becomes visible, because it may add a task record with a
        // lower id.
        self.shared
            .task_low
            .store(self.progress.task_low, Ordering::Release);
        if batch.is_durable() {
            self.shared.syncs.fetch_add(1, Ordering::Relaxed);
            self.shared
                .durable_commit
                .store(self.progress.commit, Ordering::Release);
        }
        let mut index = self.shared.index.lock();
        // The index is locked, so a take finds each message either as uncommitted or as durable.
        let held = match tracked.is_empty() {
            true => QuickMap::default(),
            false => self.shared.uncommitted.lock().applied(tracked),
        };
        for (queue, _) in batch.names.iter().filter(|(_, number)| number.is_none()) {
            self.shared.uncommitted.lock().forget(queue);
        }
        index.apply(engine, batch, &held);
        self.shared
            .volatile_bytes
            .store(index.non_persistent.bytes, Ordering::Relaxed);
        drop(index);
        self.shared.inbox.lock().in_flight = false;
        self.shared
            .commits
            .fetch_add(answers.len() as u64, Ordering::Relaxed);
        for (answer, receipt) in answers.drain(..) {
            answer.send(Ok(receipt));
        }
        self.last = Some(prepared);
    }

    fn write_failed(&self, fault: &WriteFault, prepared: Prepared) {
        if matches!(fault, WriteFault::Write(_)) {
            self.shared.index.lock().unmark(&prepared.batch);
        }
        let error = self
            .shared
            .shared_refusal(fault)
            .unwrap_or_else(|| match fault {
                WriteFault::Sync(_) => {
                    self.shared.stop_permanently(fault);
                    CommitError::Unknown(format!(
                        "writing the log failed ({fault}); restart the host"
                    ))
                }
                WriteFault::Write(error) => {
                    if self.shared.stop_reason().is_none() {
                        let fix = crate::disk::shortage_fix(error);
                        tracing::error!(%error, "a write failed; refusing puts until {fix}");
                    }
                    self.shared.has_append_failed.store(true, Ordering::SeqCst);
                    self.shared.stop(StopReason::Full);
                    CommitError::Full
                }
            });
        self.shared.refuse_uncommitted(&prepared.tracked);
        for (answer, _) in prepared.answers {
            answer.send(Err(error.clone()));
        }
    }
}
