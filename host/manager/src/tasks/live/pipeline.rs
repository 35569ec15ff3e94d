//! Submitted units of work that are not yet known to be durable, and prefetched messages. The rules
//! are in `host/docs/design/durability.md`.
//!
//! The submitted units of a task form one chain, and one owner holds all their messages. The store
//! applies them in order, and a refused unit undoes every later one. [`super::drain`] decides which
//! units may be submitted without waiting. If a session is dropped without finishing, the scheduler
//! takes over its units.

mod completion;
mod prefetch;

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;

use oncue_core::canary::canary;
use oncue_core::definition::TriggerType;
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Chain, Disposition, OwnerId, Receipt, StateWrite, TaskRow, Unit};
use oncue_store::{Commit, CommitError};
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

use super::dead_letter_exchange;
use super::settle::Oversized;
use super::submitted::Submitted;
use crate::contract::port::PortError;
use crate::queues::databases::intent::Doubt;
use crate::tasks::open_unit::OpenUnit;
use crate::tasks::progress::count_puts;
use crate::tasks::task::Task;

/// The maximum number of pending commits per task.
///
/// If this is too low, a fast handler stalls while the disk syncs. It must exceed the number of
/// units of work that the handler completes during one sync. If it is too high, more work is
/// repeated after a failed commit or a crash.
pub const PIPELINE_UNITS: usize = 256;

/// The maximum total size of the puts in a task's pending commits, in bytes.
const PIPELINE_BYTES: u64 = 4 << 20;

/// How many write conflicts in a row a unit of work may have before it is retried with an exclusive
/// lock on the handler's key-value state.
const CONFLICTS_BEFORE_LOCK: u32 = 3;

/// A task's pending commits and prefetched messages.
///
/// The pending commits form a chain: if one fails, all later ones fail too.
#[derive(Debug)]
struct ChainState {
    owner: OwnerId,
    chain: Chain,
    submitted: VecDeque<Submitted>,
    bytes: u64,
    prefetched: VecDeque<Message>,
    /// The error from the earliest pipelined commit that failed.
    refusal: Option<CommitError>,
    /// The input messages of a unit of work that was too large to commit, although the handler
    /// succeeded.
    oversized: Vec<Oversized>,
}

impl ChainState {
    fn new(owner: OwnerId) -> Self {
        Self {
            owner,
            chain: Chain::default(),
            submitted: VecDeque::new(),
            bytes: 0,
            prefetched: VecDeque::new(),
            refusal: None,
            oversized: Vec::new(),
        }
    }

    /// Starts a new sequence of pipelined commits, which is unaffected by failures of earlier ones.
    /// From now on, the task locks messages under the id `owner`.
    fn restart(&mut self, owner: OwnerId) {
        // `oversized` is kept, because its messages must still be recorded as failed.
        *self = Self {
            oversized: std::mem::take(&mut self.oversized),
            ..Self::new(owner)
        };
    }

    fn pop(&mut self) -> Option<Submitted> {
        let oldest = self.submitted.pop_front()?;
        self.bytes -= oldest.bytes;
        Some(oldest)
    }
}

/// Returns whether a task may pipeline its commits, that is, submit a unit of work before the
/// previous one is durable.
///
/// All of the following must be true:
///
/// - The store supports pipelining.
/// - The handler is called once per message.
/// - The task can handle more than one message, so the trigger type is not `every`.
/// - The handler cannot call external services, and its queue names none as its `target`. Such
///   calls could not be undone if an earlier commit failed.
fn may_pipeline(Task { shared, spec, .. }: &Task) -> bool {
    !spec.component.style.works_the_queue()
        && spec.queue_attributes.trigger != TriggerType::Every
        && !spec.attributes.grants.reaches_outside()
        && !spec.queue_attributes.target.is_set()
        && shared.store.pipelines()
}

/// The submitted units of work and prefetched messages of one task.
pub(crate) struct Pipeline {
    /// Whether a unit of work may be submitted before the previous one is durable.
    pub(crate) is_enabled: bool,
    /// The number of messages that the task has finished and submitted for commit. It is used to
    /// decide when the task should make way for other queues.
    pub(crate) served: AtomicU32,
    /// The state of the pipelined commits.
    ///
    /// Lock order: `Task::unit` before this mutex.
    state: Mutex<ChainState>,
    /// The exclusive lock on the handler's key-value state, if the current unit of work has taken
    /// it.
    pub(super) exclusive: Mutex<Option<OwnedRwLockWriteGuard<()>>>,
}

impl Pipeline {
    #[inline]
    pub(super) fn new(task: &Task, owner: OwnerId) -> Self {
        Self {
            is_enabled: may_pipeline(task),
            served: AtomicU32::new(0),
            state: Mutex::new(ChainState::new(owner)),
            exclusive: Mutex::new(None),
        }
    }

    /// Removes and returns the input messages of a unit of work that was too large to commit,
    /// although the handler succeeded.
    pub(super) fn take_oversized(&self) -> Vec<Oversized> {
        std::mem::take(&mut self.state.lock().oversized)
    }

    /// Returns the id that the store uses to track which messages this task holds.
    pub(crate) fn owner(&self) -> OwnerId {
        self.state.lock().owner
    }

    pub(crate) fn owner_and_chain(&self) -> (OwnerId, Chain) {
        let state = self.state.lock();
        (state.owner, state.chain.clone())
    }

    /// Returns whether the task may speculatively process a message that is not durable yet. If
    /// that message fails to be stored, the task's own commits fail too.
    pub(crate) fn may_take_uncommitted(&self, task: &Task) -> bool {
        // Only the trigger type `first` (any message starts a task) allows this, because the other
        // types depend on exact message counts.
        self.is_enabled
            && task.spec.queue_attributes.trigger == TriggerType::First
            && !task.queue_state.is_limited()
    }

    /// Takes an exclusive lock on the handler's key-value state after repeated write conflicts, so
    /// that the next unit of work cannot conflict again.
    ///
    /// Does nothing if `conflicts` is below [`CONFLICTS_BEFORE_LOCK`]. Until that next unit ends,
    /// no other unit that uses the same state can commit.
    pub(crate) async fn lock_namespace_after(&self, task: &Task, conflicts: u32) {
        if conflicts >= CONFLICTS_BEFORE_LOCK && self.exclusive.lock().is_none() {
            let guard = task.shared.alone(task.namespace()).write_owned().await;
            *self.exclusive.lock() = Some(guard);
        }
    }

    /// Takes a shared lock on the handler's key-value state, waiting while another task holds it
    /// exclusively.
    ///
    /// Returns `None` if no lock is needed, for example because the open unit of work has not used
    /// the state.
    async fn wait_for_namespace(&self, task: &Task) -> Option<OwnedRwLockReadGuard<()>> {
        let uses_state = {
            let unit = task.unit.lock();
            !(unit.reads.is_empty() && unit.writes.is_empty())
        };
        if !uses_state || self.exclusive.lock().is_some() {
            return None;
        }
        let lock = task.shared.existing_exclusive_lock(task.namespace())?;
        Some(lock.read_owned().await)
    }

    /// Commits the open unit of work and begins a new one. Waits until all of the task's commits
    /// are durable.
    ///
    /// Input messages with no decided outcome return to their queues.
    ///
    /// # Errors
    /// Returns the store's error if a commit fails. All messages have then returned to their
    /// queues, and no failed attempt is counted.
    pub(crate) async fn commit(&self, task: &Task) -> Result<(), CommitError> {
        self.submit(task).await;
        self.flush(task).await
    }

    /// Submits the open unit of work and replaces it with an empty one. Waits only if the unit uses
    /// key-value state that another task has locked exclusively.
    pub(crate) async fn submit(&self, task: &Task) {
        let namespace_guard = self.wait_for_namespace(task).await;
        self.submit_now(task, namespace_guard, None, None);
    }

    /// Submits the open unit of work to the store like [`Self::submit`], and applies `deletions` in
    /// the same commit.
    ///
    /// Used to delete the write-ahead records of database transactions that have finished.
    pub(super) async fn submit_deleting(&self, task: &Task, deletions: Vec<StateWrite>) {
        let namespace_guard = self.wait_for_namespace(task).await;
        self.submit_now(task, namespace_guard, Some(deletions), None);
    }

    /// Submits the open unit of work to the store after the handler's database transaction has
    /// committed. `deletions` are applied in the same commit.
    ///
    /// The unit can no longer be rolled back, so a store failure is not reported to the task.
    /// Instead, the scheduler uses the recovery data in `doubts` to apply the unit later.
    pub(super) fn submit_certain(
        &self,
        task: &Task,
        deletions: Vec<StateWrite>,
        doubts: Vec<Doubt>,
    ) {
        self.submit_now(task, None, Some(deletions), Some(doubts.into()));
    }

    #[inline]
    fn submit_now(
        &self,
        task: &Task,
        namespace_guard: Option<OwnedRwLockReadGuard<()>>,
        deletions: Option<Vec<StateWrite>>,
        doubts: Option<Box<[Doubt]>>,
    ) {
        let (owner, chain) = self.owner_and_chain();
        let mut done = std::mem::replace(&mut *task.unit.lock(), OpenUnit::new(owner));
        let mut deleted = None;
        // The puts of a committed database transaction must stay identical to their inbox rows.
        if doubts.is_none() {
            done.start_timers(&task.shared);
            deleted = done.deleted_destination().cloned();
        }
        let puts = count_puts(&done.puts);
        let put = done.puts.len() as u64;
        let dead = done.puts.iter().filter(|put| put.dead_letter.is_some());
        let dead = dead.count() as u64;
        let bytes = done.output_bytes;
        if task.shared.failing.doubtful_requests.is_used() {
            task.report_abandoned_requests(&done);
        }
        let mut unit = done.take_commit(task.namespace());
        let mut discards = None;
        if (unit.settles.iter()).any(|it| matches!(it.disposition, Disposition::Move { .. })) {
            discards = dead_letter_exchange::redirect(&task.shared, &mut done.taken, &mut unit);
        }
        if canary("puts-apart-from-gets") {
            let puts = std::mem::take(&mut unit.puts);
            drop(task.shared.store.commit(Unit {
                puts,
                ..Unit::default()
            }));
        }
        if let Some(deletions) = deletions {
            unit.writes.extend(deletions);
        }
        unit.task = failure_row(task);
        unit.chain = self.is_enabled.then_some(chain);
        let settled = u32::try_from(unit.settles.len()).unwrap_or(u32::MAX);
        self.served.fetch_add(settled, Ordering::Relaxed);
        let is_nothing = unit.settles.is_empty() && unit.puts.is_empty() && unit.writes.is_empty();
        let commit = if is_nothing {
            Commit::done(Ok(Receipt {
                commit: 0,
                puts: Vec::new(),
            }))
        } else if let Some(queue) = deleted {
            refuse(&unit, queue)
        } else {
            task.shared.store.commit(unit)
        };
        let mut state = self.state.lock();
        state.bytes += bytes;
        state.submitted.push_back(Submitted {
            commit,
            owner: done.owner,
            taken: done.taken,
            puts,
            put,
            dead,
            bytes,
            publishes: done.publishes.take(),
            discards,
            trace: done.trace.take(),
            doubts,
            _namespace_guard: namespace_guard,
        });
    }

    /// Handles the commit results that have arrived, without waiting.
    pub(crate) fn collect_results(&self, task: &Task) {
        loop {
            let mut state = self.state.lock();
            let oldest = state.submitted.front_mut();
            let Some(answer) = oldest.and_then(|oldest| oldest.commit.try_answer()) else {
                return;
            };
            let answered = state.pop();
            drop(state);
            if let Some(submitted) = answered {
                self.complete(task, submitted, answer);
            }
        }
    }

    /// Waits for the result of the oldest submitted unit of work. Returns false if there is none.
    pub(crate) async fn wait_for_oldest(&self, task: &Task) -> bool {
        let answered = poll_fn(|context| {
            let mut state = self.state.lock();
            let Some(oldest) = state.submitted.front_mut() else {
                return Poll::Ready(None);
            };
            match Pin::new(&mut oldest.commit).poll(context) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(answer) => Poll::Ready(state.pop().map(|unit| (unit, answer))),
            }
        })
        .await;
        match answered {
            None => false,
            Some((submitted, answer)) => {
                self.complete(task, submitted, answer);
                true
            }
        }
    }

    /// Waits for the results of all submitted units of work.
    ///
    /// # Errors
    /// Returns the error of the first commit that the store refused. That unit and all later work
    /// are rolled back. Their messages and any prefetched messages return to their queues without a
    /// failed attempt.
    pub(crate) async fn flush(&self, task: &Task) -> Result<(), CommitError> {
        while self.wait_for_oldest(task).await {}
        let refusal = self.state.lock().refusal.take();
        match refusal {
            None => Ok(()),
            Some(error) => {
                self.release_all(task);
                Err(error)
            }
        }
    }

    /// Waits until the task's earlier commits and its current input message are durable. Also
    /// releases any prefetched messages.
    ///
    /// A pipelined task can run ahead of what is durable. Call this before the handler reads
    /// anything other than its input, or does anything that takes effect immediately, such as
    /// sending a request.
    ///
    /// # Errors
    /// Returns [`PortError::Cancelled`] if a pending commit failed. The open unit of work is then
    /// rolled back too.
    pub(crate) async fn flush_for_guest(&self, task: &Task) -> Result<(), PortError> {
        if !self.is_enabled && task.spec.attributes.grants.database.is_none() {
            return Ok(());
        }
        self.release_prefetched(task);
        while self.wait_for_oldest(task).await {}
        if self.wait_for_inputs(task).await.is_err() || self.was_refused() {
            return Err(PortError::Cancelled(CommitError::Undone.to_string()));
        }
        Ok(())
    }

    /// Waits until the task's input messages are durable. With pipelining, a task can receive a
    /// message before its put is durable.
    ///
    /// # Errors
    /// Fails if the put of an input message failed. The work done on that message is rolled back.
    pub(crate) async fn wait_for_inputs(&self, task: &Task) -> Result<(), CommitError> {
        let (owner, chain) = self.owner_and_chain();
        if task.shared.store.has_uncommitted(owner) {
            // An empty unit of the chain completes after the commits that the chain depends on, and
            // fails if they do.
            let unit = Unit {
                chain: Some(chain.clone()),
                ..Unit::default()
            };
            task.shared.store.commit(unit).await?;
        }
        match chain.is_cut() {
            true => Err(CommitError::Undone),
            false => Ok(()),
        }
    }

    /// Returns whether the store refused a unit of work and [`Self::flush`] has not yet reported
    /// the refusal.
    pub(crate) fn was_refused(&self) -> bool {
        self.state.lock().refusal.is_some()
    }

    /// Returns whether the pipeline is full, so that a pending commit must complete before another
    /// unit of work is submitted.
    pub(crate) fn is_full(&self) -> bool {
        let state = self.state.lock();
        state.submitted.len() >= PIPELINE_UNITS || state.bytes >= PIPELINE_BYTES
    }

    /// Returns all of the task's messages to their queues without counting a failed attempt, and
    /// begins a new unit of work.
    ///
    /// The task must have no pending commits. Wait for them first, or call [`Self::hand_over`].
    pub(crate) fn release_all(&self, task: &Task) {
        self.release_prefetched(task);
        task.memory.return_borrowed(&task.shared);
        let owner = task.shared.new_owner();
        let open = OpenUnit::new(owner);
        self.state.lock().restart(owner);
        let unit = std::mem::replace(&mut *task.unit.lock(), open);
        *self.exclusive.lock() = None;
        task.release(unit.owner, &unit.taken);
    }
}

/// Fails a unit of work without submitting it to the store, because one of its destination queues
/// no longer exists. `deleted` names that queue.
///
/// The returned commit resolves immediately to `UnknownQueue`. The task's later pipelined commits
/// fail too, as they would after an error from the store.
#[cold]
fn refuse(unit: &Unit, deleted: QueueName) -> Commit {
    if let Some(chain) = &unit.chain {
        chain.cut();
    }
    Commit::done(Err(CommitError::UnknownQueue(deleted)))
}

/// Returns a history record for the task if it has a failure that has not been recorded yet.
///
/// The caller stores the record in the same commit that counts the failed attempt.
fn failure_row(task: &Task) -> Option<TaskRow> {
    let mut progress = task.progress.lock();
    if !std::mem::take(&mut progress.unrecorded) {
        return None;
    }
    progress.outcome.filter(|outcome| outcome.is_failure())?;
    let mut record = progress.record(&task.spec, task.started);
    record.ended = Some(task.shared.now());
    record.cost.fuel = task.fuel.load(Ordering::Relaxed);
    record.cost.log_tail.clone_from(&progress.log_tail);
    record.cost.notes = task
        .notes
        .hints(&task.spec, record.detail.as_deref(), &progress.log_tail);
    progress.recordings.row_with_last(&record)
}
