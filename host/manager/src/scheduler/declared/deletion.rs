//! Deletes declared queues together with their messages.
//!
//! The store deletes only empty queues. A queue is therefore hidden from clients first, then
//! emptied in batches, and finally deleted by a command that many queues can share.

mod saving;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;

use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Disposition, OwnerId, Settle, Wait};
use oncue_store::{Browse, Commit, MessageState, Select, Take};

use self::saving::Claimed;
use super::{RECHECK, has_unsettled_claims};
use crate::contract::command::{Answer, Command};
use crate::contract::declared::DeclaredCommand;
use crate::contract::error::ApiError;
use crate::queues::damage::check_complete;
use crate::queues::declared::{DeletionCause, SavedKeys};
use crate::queues::pending::{HeldBy, settlement};
use crate::queues::{ManagerState, QueueState};
use crate::scheduler::context::Context;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::staged::{CommandQueue, Staged};

/// The maximum number of messages that one commit removes from a queue that is being deleted.
const CLEAR_BATCH: usize = 500;

/// The maximum number of queues to delete at a time. The limit applies to both stages: removing the
/// queues' messages, and removing the queues themselves.
const QUEUES_AT_ONCE: usize = 64;

/// How long a client waits for a stalled queue deletion before it gets an error, in milliseconds.
const CLIENT_TIMEOUT: Millis = 30_000;

/// The delay before retrying a queue deletion that has failed or stalled, in milliseconds.
const RETRY_DELAY: Millis = 1_000;

/// The timeout for dead-lettering a queue's excess messages before the queue is deleted, in
/// milliseconds. Excess messages are those beyond the queue's length limit. Any progress restarts
/// the timeout.
///
/// The timeout runs only while the store is full or the queue is damaged, because deleting the
/// queue may then be the only way to recover.
const OVERFLOW_TIMEOUT: Millis = 20_000;

enum Step {
    /// Waiting until the given time to check whether the queue that is being deleted is empty yet.
    Check(Timestamp),
    /// The deletion is waiting for a commit that removes a batch of the queue's messages. `HeldBy`
    /// keeps those messages from being delivered in the meantime.
    Clearing(Commit, HeldBy),
    /// All messages have been removed. The next step is to delete the queue itself.
    Emptied,
    /// The commit that deletes the emptied queue is in progress.
    Deleting,
}

struct Deletion {
    queue: Arc<QueueState>,
    step: Step,
    /// When the deletion began or last removed a message.
    progressed: Timestamp,
    /// When the deletion began or last found that the store could take the queue's overflow.
    had_room: Timestamp,
    /// The queue's last observed depth while its excess messages are being dead-lettered, or `None`
    /// once that is done. A falling depth shows progress.
    ///
    /// Messages beyond the queue's length limit must be dead-lettered before the rest are deleted.
    overflow_depth: Option<u64>,
    /// The cursor of the scan for remaining messages to delete. The scan finds messages that a
    /// normal get would not return, such as delayed or leased ones.
    cursor: Option<String>,
    /// The reason for the deletion, or `None` once it has been logged.
    ///
    /// The log entry includes the queue's depth. It is written only when the first message is
    /// removed, because an earlier depth could still count acknowledged messages.
    cause: Option<DeletionCause>,
    /// Whether the deletion began without a request from a client or an operator.
    is_automatic: bool,
    /// Whether the deletion has claimed a persistent message.
    has_persistent: bool,
    /// The number of messages that have been destroyed, which excludes those saved as dead letters.
    destroyed: u64,
    /// The number of messages that the commit of [`Step::Clearing`] destroys if it succeeds.
    destroying: u64,
    keys: SavedKeys,
    waiters: Vec<Answer<Result<u64, ApiError>>>,
}

/// The client-declared queues that are being deleted. A deletion is retried until it succeeds,
/// because clients already see the queue as deleted.
#[derive(Default)]
pub(crate) struct Deletions {
    by_queue: BTreeMap<QueueName, Deletion>,
    /// Whether the final stage of deletion is already scheduled. That stage removes the queues
    /// themselves, after their messages are gone.
    is_commanded: bool,
}

impl Deletions {
    /// Begins to delete a queue, or adds a waiter to the deletion in progress.
    pub(crate) fn begin(
        &mut self,
        queue: Arc<QueueState>,
        waiter: Option<Answer<Result<u64, ApiError>>>,
        now: Timestamp,
    ) {
        if queue.is_gone() {
            let _ = waiter.map(|it| it.send(Ok(0)));
            return;
        }
        let cause = (queue.declared.as_ref()).and_then(|it| it.deletion_cause.get().copied());
        let deletion = self.by_queue.entry(queue.name.clone()).or_insert(Deletion {
            overflow_depth: queue.dead_letters_overflow().then(|| queue.depth()),
            queue,
            step: Step::Check(now),
            progressed: now,
            had_room: now,
            cursor: None,
            cause,
            is_automatic: waiter.is_none(),
            has_persistent: false,
            destroyed: 0,
            destroying: 0,
            keys: SavedKeys::default(),
            waiters: Vec::new(),
        });
        deletion.waiters.retain(|waiter| !waiter.is_closed());
        deletion.waiters.extend(waiter);
    }

    /// Finishes a queue's deletion, and sends the number of destroyed messages to its waiters.
    pub(super) fn finish(&mut self, shared: &ManagerState, queue: &QueueState) {
        let deletion = self.by_queue.remove(&queue.name);
        let step = deletion.as_ref().map(|it| &it.step);
        shared.forget_deletion_mark(queue, !matches!(step, Some(Step::Deleting)));
        if let Some(mut deletion) = deletion {
            let destroyed = deletion.destroyed;
            deletion.reply(Ok(destroyed));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_queue.is_empty()
    }

    pub(super) fn next_turn(&self) -> Option<Timestamp> {
        let checks = self.by_queue.values().filter_map(|it| match it.step {
            Step::Check(time) => Some(time),
            _ => None,
        });
        checks.min()
    }

    pub(super) fn advance(&mut self, cx: &Context, commands: &mut CommandQueue, now: Timestamp) {
        let (mut clearing, mut has_emptied) = (0, false);
        // Whole queues are saved one batch at a time, so that each batch sees the remaining room.
        let is_saving = |it: &Deletion| matches!(it.step, Step::Clearing(..)) && it.saves_all();
        let mut is_any_saving = self.by_queue.values().any(is_saving);
        for deletion in self.by_queue.values_mut() {
            deletion.poll(&cx.shared, now);
            if matches!(deletion.step, Step::Check(time) if time <= now) {
                let must_wait = is_any_saving && deletion.saves_all();
                deletion.step = match clearing < QUEUES_AT_ONCE && !must_wait {
                    true => deletion.check(cx, now),
                    false => Step::Check(now.after(RECHECK)),
                };
                deletion.poll(&cx.shared, now);
            }
            is_any_saving |= is_saving(deletion);
            clearing += usize::from(matches!(deletion.step, Step::Clearing(..)));
            has_emptied |= matches!(deletion.step, Step::Emptied);
        }
        if has_emptied && !std::mem::replace(&mut self.is_commanded, true) {
            let command = Command::Declared(DeclaredCommand::DeleteEmptied);
            commands.waiting.push_back(command);
        }
    }
}

impl Deletion {
    fn reply(&mut self, mut result: Result<u64, ApiError>) {
        if let Err(error) = &mut result {
            error.changed_messages = u32::try_from(self.destroyed).unwrap_or(u32::MAX);
        }
        for waiter in self.waiters.drain(..) {
            let _ = waiter.send(result.clone());
        }
    }

    /// Handles a failed attempt to delete the queue, and returns the `Step` that retries it later.
    ///
    /// `error` is sent to the waiting clients, unless it is `QueueNotEmpty`.
    fn failed(&mut self, error: ApiError, now: Timestamp) -> Step {
        // A put that was already on its way has arrived, and is simply removed too.
        if error.code == Code::QueueNotEmpty {
            return Step::Check(now.after(RECHECK));
        }
        tracing::debug!(queue = %self.queue.name, %error, "an attempt to delete a queue failed");
        let error = match error.code {
            Code::StoreCorrupt => {
                let text = format!(
                    "the deletion of queue \"{queue}\" cannot finish. The store is damaged. The \
                     deletion has begun and cannot be undone. Stop the host, run \"oncue verify\", \
                     and repair the store",
                    queue = self.queue.name
                );
                ApiError::new(error.code, text)
            }
            _ => error,
        };
        self.reply(Err(error));
        Step::Check(now.after(RETRY_DELAY))
    }

    fn poll(&mut self, shared: &ManagerState, now: Timestamp) {
        let Step::Clearing(commit, (owner, places)) = &mut self.step else {
            return;
        };
        match shared.inbox.poll(commit) {
            Poll::Pending => {}
            Poll::Ready(Ok(_)) => {
                self.destroyed += self.destroying;
                (self.step, self.progressed) = (Step::Check(now), now);
            }
            Poll::Ready(Err(error)) => {
                shared.store.release(*owner, places);
                self.step = self.failed(error.into(), now);
            }
        }
    }

    /// Advances the queue's deletion by removing its next batch of messages, and returns the next
    /// step. Returns `Step::Emptied` once the queue has no messages and no running tasks.
    fn check(&mut self, cx: &Context, now: Timestamp) -> Step {
        let (shared, name) = (&cx.shared, self.queue.name.clone());
        shared.poll_deletion_mark(&self.queue);
        let has_tasks = cx.catalog.running(&name) != Some(0);
        if has_tasks {
            cx.tasks.stop_where(|task| task.queue == name);
        }
        // This precedes the eviction, because unacknowledged messages do not count as overflow.
        if self.dead_letter_overflow(cx, now) {
            return self.wait(now);
        }
        shared.evict_for_deletion(&self.queue);
        if !has_tasks && self.queue.depth() == 0 {
            return Step::Emptied;
        }
        if self.lacks_room_to_save(shared) {
            return self.wait(now);
        }
        let owner = shared.new_owner();
        let mut claimed = Vec::new();
        let result = self.claim(shared, owner, &mut claimed);
        if claimed.is_empty() {
            return match result {
                Ok(()) => self.wait(now),
                Err(error) => self.failed(error, now),
            };
        }
        let settles = claimed.iter().map(|it| self.settle(shared, it, now));
        let settles: Vec<Settle> = settles.collect();
        let is_removal = |it: &&Settle| matches!(it.disposition, Disposition::Remove);
        self.destroying = settles.iter().filter(is_removal).count() as u64;
        let is_routine =
            !self.has_persistent && matches!(self.cause, Some(DeletionCause::OwnerClosed));
        if let Some(cause) = self.cause.take_if(|_| self.destroying > 0 && !is_routine) {
            let kept = settles.len() as u64 - self.destroying;
            shared.report_deleted_messages(&self.queue, cause, kept);
        }
        let commit = shared.store.commit(settlement(owner, settles));
        let places = claimed.into_iter().map(|it| (name.clone(), it.id.sequence));
        Step::Clearing(commit, (owner, places.collect()))
    }

    /// Dead-letters the messages that exceed the queue's length limit, so that they are not deleted
    /// with the queue.
    ///
    /// Returns `true` while that work is unfinished. The deletion must wait, because a failed
    /// commit would return the messages to the queue.
    fn dead_letter_overflow(&mut self, cx: &Context, now: Timestamp) -> bool {
        let Some(previous) = self.overflow_depth.take() else {
            return false;
        };
        let (queue, depth) = (&self.queue, self.queue.depth());
        if depth < previous {
            self.progressed = now;
        }
        if !cx.shared.must_drop_overflow(queue) {
            self.had_room = now;
        }
        if now.since(self.progressed.max(self.had_room)) >= OVERFLOW_TIMEOUT {
            cx.shared.note_dropped_overflow(queue);
            tracing::warn!(queue = %queue.name, messages = depth,
                "a queue's deletion has stopped waiting for the messages beyond its length limit \
                 to be dead-lettered, because that has stalled. Those messages are deleted with \
                 the queue");
            return false;
        }
        let ready = queue.wakeups().ready();
        let is_pending = cx.shared.drop_head_until(queue, |_| false)
            || queue.wakeups().ready() != ready
            || (depth > 0 && has_unsettled_claims(cx, queue));
        self.overflow_depth = is_pending.then_some(depth);
        is_pending
    }

    /// Postpones the queue's deletion, because a task or a pending commit is still using some of
    /// its messages. Returns the `Step` that tries again later.
    ///
    /// If the deletion has been stalled for `CLIENT_TIMEOUT`, the waiting clients get an error.
    fn wait(&mut self, now: Timestamp) -> Step {
        let stalled = now.since(self.progressed);
        if stalled >= CLIENT_TIMEOUT {
            let text = format!(
                "queue \"{queue}\" will be deleted once its messages are released. A task is using \
                 them, they expired under a lease, their database commit is in doubt, their \
                 dead-letter destination is moving, or the store has no room. The deletion \
                 continues in the background",
                queue = self.queue.name
            );
            self.reply(Err(ApiError::new(Code::QueueInUse, text)));
        }
        Step::Check(now.after(stalled.clamp(1, RETRY_DELAY)))
    }

    /// Locks the next batch of messages to delete with the queue, and adds them to `claimed`.
    /// Ready messages are taken first.
    ///
    /// Skips expired messages that are waiting to be sent to the dead-letter exchange.
    fn claim(
        &mut self,
        shared: &ManagerState,
        owner: OwnerId,
        claimed: &mut Vec<Claimed>,
    ) -> Result<(), ApiError> {
        let (queue, now) = (&self.queue.name, shared.now());
        let ready = shared.store.take(&Take {
            queue: queue.clone(),
            owner,
            select: Select::Next,
            max: CLEAR_BATCH,
            fifo: true,
            skip_suspects: true,
            now,
        })?;
        let mut overdue = Vec::new();
        for message in &ready {
            let sequence = message.header.id.sequence;
            if shared.is_overdue(&self.queue, message) {
                overdue.push((queue.clone(), sequence));
            } else {
                self.has_persistent |= message.header.persistent;
                let id = message.header.id;
                claimed.push(Claimed { id, due: None });
            }
        }
        if !overdue.is_empty() {
            shared.store.release(owner, &overdue);
        }
        if !claimed.is_empty() {
            return Ok(());
        }
        let page = shared.store.browse(&Browse {
            queue: queue.clone(),
            cursor: self.cursor.take(),
            max: CLEAR_BATCH,
            now,
            ready_only: false,
        })?;
        self.cursor = page.next;
        for browsed in page.messages {
            let id = browsed.message.header.id;
            if browsed.state != MessageState::InUnit
                && !shared.is_overdue(&self.queue, &browsed.message)
                && shared.store.take_any(owner, queue, id)?.is_some()
            {
                self.has_persistent |= browsed.message.header.persistent;
                let due = match browsed.state {
                    MessageState::Waiting(Wait::Delay, due) => Some(due),
                    _ => None,
                };
                claimed.push(Claimed { id, due });
            }
        }
        Ok(check_complete(queue, page.damaged)?)
    }
}

impl Manager {
    /// Prepares the last step of queue deletion: a commit that deletes the queues whose messages
    /// have all been removed.
    pub(super) fn delete_emptied(&mut self) -> Staged<()> {
        let deletions = &mut self.declared.deletions;
        deletions.is_commanded = false;
        let all = deletions.by_queue.values_mut();
        let mut names = Vec::new();
        for deletion in all.filter(|it| matches!(it.step, Step::Emptied)) {
            if self.cx.catalog.running(&deletion.queue.name) != Some(0) {
                deletion.step = Step::Check(self.shared.now());
            } else if names.len() < QUEUES_AT_ONCE {
                deletion.step = Step::Deleting;
                names.push(deletion.queue.name.clone());
            }
        }
        let staged = self.stage_deletions(names.clone(), self.shared.now());
        staged.finally(move |manager, written, now| {
            // Other queues may have been emptied meanwhile.
            manager.shared.inbox.wake_loop();
            let Err(error) = written else { return Ok(()) };
            for name in &names {
                if let Some(deletion) = manager.declared.deletions.by_queue.get_mut(name) {
                    deletion.step = deletion.failed(error.clone(), now);
                }
            }
            Ok(())
        })
    }
}
