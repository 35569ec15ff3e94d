//! One submitted unit of work, and the bookkeeping that follows its commit: history, traces,
//! progress and metrics. [`super::pipeline`] keeps the units in order and handles refusals.

use oncue_core::canary::canary;
use oncue_core::message::DeadLetterReason;
use oncue_core::outcome::Outcome;
use oncue_core::unit_of_work::{Disposition, OwnerId, Receipt};
use oncue_store::Commit;
use tokio::sync::OwnedRwLockReadGuard;

use crate::contract::task_record::PutCount;
use crate::observe::metrics::By;
use crate::observe::traces::call::CallTrace;
use crate::queues::Settler;
use crate::queues::databases::intent::Doubt;
use crate::queues::declared::Reservations;
use crate::tasks::open_unit::TakenMessage;
use crate::tasks::publish_counts::PublishCounts;
use crate::tasks::task::Task;

/// A unit of work that was submitted to the store and whose commit is pending.
#[derive(Debug)]
pub(super) struct Submitted {
    pub(super) commit: Commit,
    pub(super) owner: OwnerId,
    /// The messages that the unit of work took. A message for which no outcome was decided returns
    /// to its queue once the commit is durable.
    pub(super) taken: Vec<TakenMessage>,
    pub(super) puts: Vec<PutCount>,
    /// The total number of messages put. The per-queue counts in `puts` may add up to less, because
    /// that list is capped.
    pub(super) put: u64,
    /// The number of new messages that were dead-lettered for exceeding the hop limit, which stops
    /// handlers from passing messages around in an endless loop.
    pub(super) dead: u64,
    pub(super) bytes: u64,
    pub(super) publishes: Option<Box<PublishCounts>>,
    /// Counts of the failed messages that this commit sends to dead-letter exchanges. They are
    /// added to the manager's statistics when the commit succeeds.
    ///
    /// Only the counters of `Reservations` are used, and no space is reserved.
    pub(super) discards: Option<Box<Reservations>>,
    /// The tracing data for this unit of work. Set only for handlers that fetch their own messages,
    /// because other handlers have one trace per message.
    pub(super) trace: Option<Box<CallTrace>>,
    /// The recovery data for this unit of work, if the handler's database transaction has already
    /// committed.
    ///
    /// Such a unit cannot be rolled back. If the message store's `commit` fails, the scheduler uses
    /// this data to replay the unit.
    pub(super) doubts: Option<Box<[Doubt]>>,
    /// A shared lock on the handler's key-value state, held until `commit` completes. A task that
    /// needs exclusive access to the state must wait for it.
    pub(super) _namespace_guard: Option<OwnedRwLockReadGuard<()>>,
}

impl Submitted {
    /// Updates the message history for every message that the unit of work put or consumed. Call
    /// this once the commit is durable.
    #[inline]
    pub(super) fn remember(&self, task: &Task, receipt: &Receipt) {
        for put in &receipt.puts {
            task.shared.history.confirm(put.id);
        }
        for taken in &self.taken {
            let Some(disposition) = &taken.disposition else {
                continue;
            };
            let delivered = &taken.delivered;
            let by = Settler::Task(task.spec.id, delivered.skew);
            task.shared
                .remember(&delivered.queue, &delivered.message, disposition, by);
        }
    }

    /// Adds the unit of work's publishes to the exchange statistics.
    ///
    /// Call this once the commit is durable. Also call it if the task stops waiting for the result,
    /// because the unit may still take effect.
    #[inline]
    pub(super) fn count_publishes(&self, task: &Task) {
        if let Some(publishes) = &self.publishes {
            publishes.apply(&task.shared);
        }
    }

    /// Updates the manager's statistics with the messages that this unit of work sends to
    /// dead-letter exchanges.
    ///
    /// Call this when the commit is durable or the task ends, whichever comes first. A commit can
    /// still succeed after its task has ended.
    #[inline]
    pub(super) fn count_discards(&mut self, task: &Task) {
        if let Some(discards) = &mut self.discards {
            task.shared.count_committed(discards);
        }
    }

    /// Emits the tracing spans of the unit of work and its handler calls. Call this once the commit
    /// is durable.
    #[inline]
    pub(super) fn emit_traces(&mut self, task: &Task) {
        let calls = self.taken.iter_mut();
        let calls = calls.filter_map(|taken| taken.trace.take());
        for trace in self.trace.take().into_iter().chain(calls) {
            task.emit_trace(*trace);
        }
    }

    /// Updates the task's counters and the metrics after a commit has become durable.
    ///
    /// Also releases any input message that the commit left untouched, for example because the
    /// handler was never called for it.
    #[inline]
    pub(super) fn settle(&self, task: &Task) {
        let mut released = Vec::new();
        let mut progress = task.progress.lock();
        progress.conflicts = 0;
        progress.confirm_failures();
        progress.put(&self.puts);
        for put in &self.puts {
            task.shared.look_up(&put.queue, |queue_state| {
                queue_state.count_puts(put.messages)
            });
        }
        let metrics = &task.shared.metrics;
        metrics.handlers.put.add(self.put);
        metrics.dead_letters(DeadLetterReason::HopLimit, self.dead);
        for taken in &self.taken {
            let id = taken.delivered.message.header.id;
            let Some(disposition) = &taken.disposition else {
                released.push(taken.place());
                continue;
            };
            if !taken.is_reply {
                metrics.settled(By::Handler, disposition);
            }
            progress.has_progressed = true;
            task.queue_state.settled([id.sequence]);
            if taken.is_done {
                progress.note(id, Outcome::Committed, None);
                if !task.queue_state.has_succeeded() {
                    self.note_successes(task);
                }
            }
        }
        drop(progress);
        if let Some(rollout) = task.rollout.get() {
            let calls = self
                .taken
                .iter()
                .filter_map(|it| it.rollout_calls.as_deref());
            calls.for_each(|it| rollout.status.lock().count_pending(it));
        }
        if canary("untried-messages-stay-held") {
            return;
        }
        if !released.is_empty() {
            task.shared.store.release(self.owner, &released);
        }
    }

    /// Records on each input queue that one of its messages was handled successfully. The
    /// scheduler's alarms use this to tell whether a queue is making progress.
    #[cold]
    fn note_successes(&self, task: &Task) {
        // The record is a flag that the scheduler clears periodically, so callers can skip this
        // call while the flag is set.
        for taken in self.taken.iter().filter(|taken| taken.is_done) {
            let queue = &taken.delivered.queue;
            task.shared.look_up(queue, |state| state.note_success());
        }
    }
}

/// Abandons a unit of work when it is unknown whether its database transaction committed.
///
/// The messages that the commit would have removed, described by `doubts`, stay locked until the
/// database reports the result. The rest of `taken` return to their queues.
#[cold]
pub(super) fn leave_in_doubt(
    task: &Task,
    owner: OwnerId,
    taken: &[TakenMessage],
    doubts: Vec<Doubt>,
) {
    let mut others = Vec::new();
    for taken in taken {
        task.shared.in_flight.clear(taken.in_flight);
        if taken.disposition != Some(Disposition::Remove) {
            others.push(taken.place());
        }
    }
    task.shared.store.release(owner, &others);
    task.shared.hold_in_doubt(doubts);
}
