//! Creates and recovers the queues that clients declare, and runs their timers.
//!
//! A declaration is stored in a row of its own, which is written and deleted together with the
//! queue's definition.

mod barrier;
pub(super) mod conflicts;
mod creation;
mod deletion;
mod discarding;
mod postponed;
pub(super) mod repair;
pub(super) mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::declared::Declaration;
use oncue_core::definition::{Fault, QueueDefinition};
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;

use self::barrier::Barrier;
use self::deletion::Deletions;
use self::discarding::Discarding;
use super::context::Context;
use super::main_loop::{MAX_SLEEP, Manager};
use super::rows::{delete_row, host_rows, read};
use super::staged::Staged;
use crate::contract::declared::DeclaredCommand;
use crate::contract::error::ApiError;
use crate::queues::declared::stored::{DeclaredRow, ROW_PREFIX, row_name};
use crate::queues::declared::unlogged::FinalSummary;
use crate::queues::declared::{DeclaredQueue, DeletionCause};
use crate::queues::{ManagerState, Phase, QueueState};

/// The polling interval for unfinished work on client-declared queues, such as deletion or
/// dead-lettering, in milliseconds.
pub(super) const RECHECK: Millis = 10;

/// The minimum interval between checks of whether a busy queue with `x-expires` has become unused,
/// in milliseconds.
const IN_USE_RECHECK: Millis = 1_000;

/// The longest normal gap between two iterations of the scheduler loop, in milliseconds. A longer
/// gap means that the host was suspended.
const MAX_TURN_GAP: Millis = 5 * MAX_SLEEP;

/// Returns the store change that deletes the options with which a client declared the queue, or
/// `None` if it is not a client-declared queue.
pub(super) fn row_deletion(shared: &ManagerState, queue: &QueueName) -> Option<RecordChange> {
    let is_declared = shared.queue_state(queue)?.declared.is_some();
    is_declared.then(|| delete_row(RecordKind::Host, row_name(queue)))
}

/// Returns a store change that deletes any leftover AMQP declaration for the name `queue`.
///
/// Commit it when creating a queue, so that the queue does not inherit the options of a deleted
/// queue with the same name.
pub(super) fn row_tombstone(queue: &QueueName) -> RecordChange {
    // A declaration is normally deleted with its queue, but a store repair can bring it back.
    delete_row(RecordKind::Host, row_name(queue))
}

/// Returns why a client-declared queue cannot move to another manager, or `None` if it can. A move
/// does not transfer the declaration's options, so only a durable queue without other options or
/// arguments may move.
pub(super) fn pinned_because(shared: &ManagerState, queue: &QueueName) -> Option<String> {
    why_pinned(shared.queue_state(queue)?.declaration()?)
}

fn why_pinned(declaration: &Declaration) -> Option<String> {
    let options = declaration.options().join(", ");
    (!options.is_empty()).then(|| {
        format!(
            "a client declared the queue with options that cannot be transferred between queue \
             managers ({options})"
        )
    })
}

/// Returns a validation error if `definition` would move `queue` to another queue manager, but the
/// queue has AMQP options that cannot be moved.
pub(super) fn home_fault(
    shared: &ManagerState,
    queue: &QueueName,
    definition: &QueueDefinition,
) -> Option<Fault> {
    home_fault_of(
        shared,
        shared.queue_state(queue)?.declaration()?,
        definition,
    )
}

/// Like [`home_fault`], but for a queue that does not exist yet.
///
/// Returns a validation error if `definition` places the queue on another queue manager, where the
/// AMQP options in `declaration` would be lost.
pub(super) fn home_fault_of(
    shared: &ManagerState,
    declaration: &Declaration,
    definition: &QueueDefinition,
) -> Option<Fault> {
    let reason = why_pinned(declaration)?;
    definition.resolve().home_elsewhere(&shared.name)?;
    let message = format!(
        "cannot be set to store this queue on another queue manager, because \
                           {reason}. Remove the home attribute"
    );
    Some(Fault::new("home", message))
}

/// Returns whether a client declared the queue as non-durable, auto-delete or with `x-expires`.
/// Such queues are short-lived, so no event is published when they are created or deleted.
pub(super) fn is_temporary(queue: &QueueState) -> bool {
    queue.declaration().is_some_and(Declaration::is_temporary)
}

/// The scheduler's state for queues that AMQP clients have declared.
#[derive(Default)]
pub(crate) struct DeclaredTable {
    /// Whether any client-declared queue has existed since the host started. While this is `false`,
    /// the scheduler skips all work for such queues.
    is_used: bool,
    /// The queue declarations that were read from the store at startup. Each is removed from the
    /// map when its queue is loaded.
    recovered: BTreeMap<QueueName, DeclaredRow>,
    /// The queues that were being deleted when the host last stopped, and whose deletion has yet to
    /// be resumed.
    interrupted: BTreeSet<QueueName>,
    /// The number of client-declared queues, by the name of the access token that created them.
    by_token: BTreeMap<String, usize>,
    /// The next time to check for expiry, for each queue with `x-expires`. The `timers` field holds
    /// the same entries sorted by time.
    checks: BTreeMap<QueueName, Timestamp>,
    timers: BTreeSet<(Timestamp, QueueName)>,
    /// The time at which the scheduler last processed the `x-expires` timers.
    last_turn: Option<Timestamp>,
    /// Whether the store was refusing writes when the `x-expires` timers were last processed. The
    /// timers restart when such an outage ends.
    was_store_stopped: bool,
    barrier: Barrier,
    /// The queues to check for messages that must be discarded, because the queue exceeds its
    /// length limit or the messages have outlived their time to live.
    too_long: BTreeMap<QueueName, Arc<QueueState>>,
    pub(super) deletions: Deletions,
    discarding: Discarding,
    final_summary: Option<FinalSummary>,
}

impl DeclaredTable {
    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.is_used
    }

    /// Loads the options with which AMQP clients declared their queues. Call this at startup,
    /// before the queues are loaded.
    pub(super) fn read_rows(
        &mut self,
        shared: &ManagerState,
        recovered: &Recovered,
    ) -> Result<(), ApiError> {
        for (queue, name, bytes) in host_rows(recovered, ROW_PREFIX) {
            let row = read(RecordKind::Host, name, bytes)?;
            self.recovered.insert(queue, row);
        }
        repair::recover(shared, recovered);
        self.final_summary
            .get_or_insert_with(|| FinalSummary(Arc::clone(&shared.declared.unlogged)));
        Ok(())
    }

    /// Rebuilds the in-memory state of a client-declared queue from its stored declaration at
    /// startup. Returns `None` if no declaration is stored for `queue`.
    pub(super) fn recover(
        &mut self,
        shared: &ManagerState,
        queue: &QueueName,
        counts: &Counts,
    ) -> Option<Box<DeclaredQueue>> {
        let row = self.recovered.remove(queue)?;
        let mut declared = DeclaredQueue::new(row.declaration, row.token, None, counts);
        if shared.declared.may_be_outdated.load(Ordering::Relaxed) {
            declared.mark_outdated();
        }
        if let Some(mark) = row.deletion {
            // The mark may belong to an earlier queue of this name, so all messages are kept.
            if declared.may_be_outdated {
                declared.deletable.get_or_init(Vec::new);
            }
            if let Some(deletable) = mark.deletable {
                declared.deletable.get_or_init(|| deletable);
            }
            if let Some(newest) = mark.unsettled {
                declared.unsettled.insert(newest);
            }
            self.interrupted.insert(queue.clone());
        }
        Some(declared)
    }

    /// Returns the store changes that delete orphaned AMQP queue declarations.
    ///
    /// A store repair can leave a declaration without its queue. A new queue with the same name
    /// would then inherit the old options.
    pub(super) fn orphans(&mut self) -> impl Iterator<Item = RecordChange> + use<> {
        let queues = std::mem::take(&mut self.recovered).into_keys();
        queues.map(|queue| delete_row(RecordKind::Host, row_name(&queue)))
    }

    /// Sets up a client-declared queue after a restart. Also starts deleting the queue if it is
    /// non-durable, or if the restart interrupted its deletion.
    pub(super) fn install_recovered(&mut self, shared: &ManagerState, queue: &Arc<QueueState>) {
        if let Some(declared) = &queue.declared {
            let declaration = &declared.declaration;
            self.install(shared, queue, shared.now());
            if self.interrupted.remove(&queue.name) {
                tracing::warn!(queue = %queue.name, messages = queue.depth(),
                    "resuming the interrupted deletion of a queue");
                shared.begin_deletion(queue, None);
            } else if !declaration.durable {
                let messages = queue.depth();
                if messages > 0 && declared.may_be_outdated {
                    declared.deletable.get_or_init(Vec::new);
                    tracing::error!(queue = %queue.name, messages,
                        "deleting a non-durable queue and moving its messages to \
                         oncue.dead-letter. The messages are kept because a store repair may have \
                         reverted a durable queue to an older, non-durable declaration. Create the \
                         queue again, then redrive the messages");
                } else if messages > 0 && queue.has_dead_letter_exchange() {
                    queue.save_all_from_deletion();
                    tracing::warn!(queue = %queue.name, messages,
                        "deleting a non-durable or exclusive queue and moving its messages to \
                         oncue.dead-letter. The queue has a dead-letter exchange, and consumers \
                         may have rejected the messages just before the host stopped. Declare the \
                         queue again and redrive the messages, or discard them");
                } else if messages > 0 && !(declaration.exclusive && queue.name.is_server_named()) {
                    tracing::warn!(queue = %queue.name, messages,
                        "deleting a queue and its messages. A client declared the queue as \
                         non-durable or exclusive. To keep a queue across restarts, declare it as \
                         durable and not exclusive");
                }
                shared.begin_deletion(queue, None);
            }
        }
    }

    fn install(&mut self, shared: &ManagerState, queue: &Arc<QueueState>, now: Timestamp) {
        let Some(declared) = &queue.declared else {
            return;
        };
        self.is_used = true;
        self.last_turn.get_or_insert(now);
        *self.by_token.entry(declared.token.clone()).or_default() += 1;
        declared.note_use(now);
        declared.is_created.store(true, Ordering::SeqCst);
        if let Some(expires) = declared.declaration.arguments.expires {
            self.set_check(&queue.name, Some(now.after(expires)));
        }
        if (declared.owner.as_ref()).is_some_and(|owner| !owner.adopt(&queue.name)) {
            shared.begin_deletion(queue, None);
        }
    }

    /// Forgets a queue that was deleted, whether by a client or by an operator.
    pub(super) fn forget(&mut self, shared: &ManagerState, queue: &QueueState) {
        let Some(declared) = &queue.declared else {
            return;
        };
        if let Some(count) = self.by_token.get_mut(&declared.token) {
            *count -= 1;
            if *count == 0 {
                self.by_token.remove(&declared.token);
            }
        }
        if let Some(owner) = &declared.owner {
            owner.forget(&queue.name);
        }
        self.set_check(&queue.name, None);
        self.too_long.remove(&queue.name);
        shared.declared.unlogged.write_queue(&queue.name);
        self.deletions.finish(shared, queue);
    }

    /// Schedules checks of a client-declared queue's limits and its `x-expires` timer, after its
    /// messages or consumers have changed.
    pub(super) fn changed(&mut self, queue: &Arc<QueueState>, now: Timestamp) {
        let Some(Declaration { arguments, .. }) = queue.declaration() else {
            return;
        };
        if (arguments.is_limited() && !arguments.rejects_publishes())
            || queue.dead_letters_at_once()
        {
            self.too_long.insert(queue.name.clone(), Arc::clone(queue));
        }
        // The last consumer may have left.
        if let Some(end) = arguments.expires.map(|expires| now.after(expires))
            && self.checks.get(&queue.name).is_some_and(|time| *time > end)
        {
            self.set_check(&queue.name, Some(end));
        }
    }

    fn set_check(&mut self, queue: &QueueName, time: Option<Timestamp>) {
        if let Some(before) = self.checks.remove(queue) {
            self.timers.remove(&(before, queue.clone()));
        }
        if let Some(time) = time {
            self.checks.insert(queue.clone(), time);
            self.timers.insert((time, queue.clone()));
        }
    }

    /// Restarts the idle timer of every queue with `x-expires`. Call this after a period in which
    /// clients could not use the host.
    pub(super) fn renew_all(&self, shared: &ManagerState, now: Timestamp) {
        for name in self.checks.keys() {
            if let Some(queue) = shared.queue_state(name)
                && let Some(declared) = &queue.declared
            {
                declared.note_use(now);
            }
        }
    }

    /// Begins to delete the queues that have been unused for as long as their `x-expires`.
    fn expire_unused(&mut self, cx: &Context, now: Timestamp) {
        let previous = self.last_turn.replace(now);
        let is_stopped = cx.catalog.host.store_stopped;
        let has_resumed = std::mem::replace(&mut self.was_store_stopped, is_stopped) && !is_stopped;
        if has_resumed || previous.is_some_and(|time| now.since(time) > MAX_TURN_GAP) {
            self.renew_all(&cx.shared, now);
        }
        while self.barrier.poll(&cx.shared, now)
            && let Some((_, name)) = self.timers.first().filter(|it| it.0 <= now).cloned()
        {
            let queue = cx.shared.queue_state(&name);
            let next = queue.and_then(|queue| {
                let expires = queue.declaration()?.arguments.expires?;
                let end = match last_use(cx, &queue, now)? {
                    used if used >= now => now.after(expires.max(IN_USE_RECHECK)),
                    used => used.after(expires),
                };
                if end > now {
                    return Some(end);
                }
                self.barrier.cover(&cx.shared, end, now);
                if !self.barrier.poll(&cx.shared, now) {
                    return Some(end);
                }
                if may_owe_dead_letters(cx, &queue, end) {
                    return Some(now.after(RECHECK));
                }
                cx.shared.delete_unused(&queue, DeletionCause::Expired);
                None
            });
            self.set_check(&name, next);
        }
    }

    /// Returns the next time at which client-declared queues need work, if any. The work includes
    /// `x-expires`, length limits, queue deletion and discarding messages.
    pub(super) fn next_turn(&self, now: Timestamp) -> Option<Timestamp> {
        let expiry = self.timers.first().map(|(time, _)| *time);
        let length = (!self.too_long.is_empty()).then(|| now.after(RECHECK));
        let times = [
            expiry.and_then(|time| self.barrier.postpone(time)),
            length,
            self.deletions.next_turn(),
            self.discarding.next_turn(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns `true` if no background cleanup is in progress. Cleanup means deleting queues, or
    /// discarding messages that have expired or exceed a queue's length limit.
    pub(super) fn is_idle(&self) -> bool {
        self.deletions.is_empty() && self.discarding.is_idle()
    }
}

/// Returns whether an expired queue may still have messages to send to its dead-letter exchange.
/// `end` is the queue's expiry time.
fn may_owe_dead_letters(cx: &Context, queue: &QueueState, end: Timestamp) -> bool {
    // Messages are expired in batches, so some that were due before `end` may not have been
    // processed yet.
    if !queue.has_dead_letter_exchange() || queue.depth() == 0 {
        return false;
    }
    has_unsettled_claims(cx, queue) || cx.shared.store.next_due().is_some_and(|due| due <= end)
}

/// Returns whether any of the queue's messages are locked by something other than a consumer. For
/// example, the host locks messages while it dead-letters them.
fn has_unsettled_claims(cx: &Context, queue: &QueueState) -> bool {
    let entry = cx.catalog.queues.get(&queue.name);
    let in_flight = entry.map_or(0, |it| u64::try_from(it.counts.in_unit).unwrap_or(0));
    in_flight > cx.shared.consumers.usage(&queue.name).unacked
}

/// Returns when a queue was last used, for `x-expires`. Returns `None` if the queue is gone or was
/// not declared by a client.
///
/// A queue counts as in use while it has a consumer or a handler (even an idle one), or is a quorum
/// queue with unacknowledged deliveries.
///
/// A queue must not expire while clients are unable to use it. It therefore also counts as in use
/// during an outage, a shutdown or a pause, and while gets are disabled.
fn last_use(cx: &Context, queue: &QueueState, now: Timestamp) -> Option<Timestamp> {
    let (declared, entry) = (
        queue.declared.as_ref()?,
        cx.catalog.queues.get(&queue.name)?,
    );
    queue.renew_if_kept(now);
    if cx.shared.consumers.count(&queue.name) > 0
        || entry.waiting_inputs > 0
        || entry.counts.leased > 0
        || (queue.is_quorum() && cx.shared.consumers.usage(&queue.name).unacked > 0)
        || entry.paused
        || cx.catalog.host.paused
        || cx.catalog.host.store_stopped
        || (cx.shared.declared.is_expiry_suspended).load(Ordering::SeqCst)
        || cx.shared.phase() != Phase::Running
    {
        declared.note_use(now);
    }
    entry.last_input_closed.max(Some(declared.last_used()))
}

impl Manager {
    pub(super) fn declared_command(&mut self, command: DeclaredCommand) -> Staged<()> {
        match command {
            DeclaredCommand::Create(queue, answer) => self.create_declared(*queue, answer),
            DeclaredCommand::DeleteEmptied => self.delete_emptied(),
        }
    }

    /// Performs the pending maintenance of client-declared queues: expires unused queues, enforces
    /// length limits, and continues discarding messages and deleting queues.
    #[inline(never)]
    pub(super) fn advance_declared(&mut self, now: Timestamp) {
        let (table, cx) = (&mut self.declared, &self.cx);
        table.expire_unused(cx, now);
        table.too_long.retain(|_, queue| {
            let has_overdue = cx.shared.expire_overdue(queue);
            cx.shared.drop_head(queue) || has_overdue
        });
        table.discarding.advance(&cx.shared, now);
        table.deletions.advance(cx, &mut self.commands, now);
    }
}
