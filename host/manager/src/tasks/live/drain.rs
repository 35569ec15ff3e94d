//! The message loop (drain) for message-style handlers. It gets messages, passes them to the
//! handler as a [batch](super::batch) and commits. A batch has a savepoint before each call and one
//! commit for all calls.
//!
//! If the store allows [pipelining](super::pipeline), messages are prefetched, and the next call
//! runs while earlier units of work are being synced to disk. The loop still waits for the commit
//! after a failed call, and after a unit that did anything besides handling its messages and
//! putting new ones.

use std::pin::pin;

use oncue_core::definition::TriggerType;
use oncue_core::outcome::Outcome;
use oncue_store::CommitError;

use super::batch::{Calls, call_all};
use super::fetch_size::{FetchSize, share};
use super::idle_wait::IdleWait;
use super::polling::yield_now;
use super::session::LiveSession;
use super::sql::{SqlHandler, SqlWork};
use crate::contract::port::PortError;
use crate::tasks::handler::Handler;

/// The maximum number of consecutive retries after a commit fails because a destination queue is
/// full.
///
/// One retry is normally enough, because the handler's put then fails immediately and the handler
/// sees the error. More are needed only if other tasks fill the queue between the put and the
/// commit.
const MAX_FULL_RETRIES: u32 = 8;

/// The next step of a task's message-handling loop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// Begins another unit of work.
    Go,
    /// The unit of work was rolled back without counting a failed attempt, for example after a
    /// write conflict. The task retries the same messages.
    Again,
    /// The queue is empty. The task may wait briefly for a new message, and ends if none arrives.
    Empty,
    End,
}

/// Calls the handler for each message until the queue is empty or the task should end.
pub(super) async fn run<H: Handler>(session: &LiveSession, handler: &mut H) {
    let mut drain = Drain::new(session, handler);
    loop {
        match drain.step().await {
            Next::Again => {}
            Next::Go if !drain.single => {}
            Next::Empty if drain.wait_for_message().await => {}
            Next::Go | Next::Empty | Next::End => break,
        }
    }
    session.pipeline.release_prefetched(session);
    if let Err(error) = session.pipeline.flush(session).await {
        // The refused messages are back on the queue, and the trigger rule is evaluated for them.
        drain.refused(error).await;
    }
}

struct Drain<'a, H> {
    session: &'a LiveSession,
    handler: &'a mut H,
    /// Whether the task ends after one unit of work.
    single: bool,
    /// Whether batching and pipelining are disabled for the next unit of work.
    ///
    /// This is set after a commit fails because a queue is full. With no other commits of this task
    /// pending, the retried put sees the queue's true depth.
    serial: bool,
    /// The number of consecutive commits that were refused because a queue was full.
    full: u32,
    idle: IdleWait,
    fetch_size: FetchSize,
}

impl<'a, H: Handler> Drain<'a, H> {
    #[inline]
    fn new(session: &'a LiveSession, handler: &'a mut H) -> Self {
        Self {
            session,
            handler,
            // Trigger type `every` starts one task for each message, so a task takes only one.
            single: session.spec.queue_attributes.trigger == TriggerType::Every,
            serial: false,
            full: 0,
            idle: IdleWait::default(),
            fetch_size: FetchSize::default(),
        }
    }

    async fn step(&mut self) -> Next {
        let session = self.session;
        if session.should_end() {
            session.report_first_get();
            return Next::End;
        }
        let conflicts = session.progress.lock().conflicts;
        session
            .pipeline
            .lock_namespace_after(session, conflicts)
            .await;
        let one_by_one = self.single || self.serial || conflicts > 0;
        let is_limited = session.queue_state.is_limited() || session.needs_own_transactions();
        let batch = match session.spec.attributes.batch as usize {
            batch @ 2.. if !(one_by_one || is_limited || session.is_unbatched()) => batch,
            _ => 1,
        };
        match self.fetch(batch, one_by_one).await {
            Ok(true) => {}
            Ok(false) => return self.handle_empty_fetch().await,
            Err(error) => {
                let mut progress = session.progress.lock();
                progress.fail(None, Outcome::Released, session.notes.masked(&error), None);
                return Next::End;
            }
        }
        let count = self.begin(batch);
        if count == 0 {
            return Next::Again;
        }
        if let Some(sql) = &session.sql {
            // Boxed, so that it does not enlarge the future of tasks without a database.
            return Box::pin(self.run_sql_unit(sql, one_by_one)).await;
        }
        match call_all(session, &mut *self.handler, count).await {
            Ok(calls) => self.end_unit(count, &calls, one_by_one).await,
            Err(error) => self.refused(error).await,
        }
    }

    /// Runs and commits one unit of work for a handler that uses databases. The database
    /// transactions commit first, and then the message store.
    ///
    /// If `one_by_one` is true, waits for the store's commit instead of pipelining it.
    async fn run_sql_unit(&mut self, sql: &SqlWork, one_by_one: bool) -> Next {
        let session = self.session;
        // Any calls that remain belong to a unit that was rolled back.
        sql.rollout_successes.lock().clear();
        let count = match session.begin_sql_unit(sql, share(session)).await {
            Ok(count) => count,
            Err(error) => {
                session.back_out_uncommitted(&error).await;
                return Next::End;
            }
        };
        let mut handler = SqlHandler {
            session,
            sql,
            handler: &mut *self.handler,
        };
        let called = call_all(session, &mut handler, count).await;
        let calls = match called {
            Ok(calls) => calls,
            Err(error) => {
                sql.roll_back(session).await;
                return self.refused(error).await;
            }
        };
        let waits = calls.failed || one_by_one || !session.unit.lock().can_be_pipelined(count);
        if calls.failed {
            session.pipeline.release_prefetched(session);
        }
        let next = match session.submit_with_sql(sql).await {
            // The unit can no longer be undone, so the next one need not wait for its sync.
            Ok(true) if !waits => self.continue_unsynced().await,
            Ok(_) => {
                let flushed = session.pipeline.flush(session).await;
                self.committed(flushed).await
            }
            Err(PortError::Cancelled(_) | PortError::Stopping) => Next::End,
            Err(_) => Next::Go,
        };
        if calls.ended { Next::End } else { next }
    }

    /// Lets the task continue before its last commit is durable. Handles the commit results that
    /// have already arrived, and waits only if too many commits are pending.
    #[inline]
    async fn continue_unsynced(&mut self) -> Next {
        let session = self.session;
        session.pipeline.collect_results(session);
        while session.pipeline.is_full() {
            session.pipeline.wait_for_oldest(session).await;
            session.pipeline.collect_results(session);
        }
        self.check_for_refusal().await
    }

    /// Decides how the task continues after a commit. On success, resets the state used for
    /// retrying failed commits. On failure, [`Self::refused`] decides.
    #[inline]
    async fn committed(&mut self, result: Result<(), CommitError>) -> Next {
        match result {
            Ok(()) => {
                self.serial = false;
                self.full = 0;
                Next::Go
            }
            Err(error) => self.refused(error).await,
        }
    }

    /// Fetches messages unless some remain from the last fetch. Returns whether a message is
    /// available.
    async fn fetch(&mut self, batch: usize, one_by_one: bool) -> Result<bool, PortError> {
        let session = self.session;
        if !session.queue_state.attributes.load().get {
            session.pipeline.release_prefetched(session);
            session.report_first_get();
            return Ok(false);
        }
        let fetched = session.pipeline.prefetched_count();
        if fetched > 0 {
            session.polling.check_backlog(session, fetched);
            return Ok(true);
        }
        let (mut most, wanted) = (batch, self.handler.before_fetch());
        if session.pipeline.is_enabled {
            // A task that never waits must still let other tasks on its thread run.
            session.polling.stand_by(pin!(yield_now())).await;
            if batch == 1 && !one_by_one && !session.queue_state.is_limited() {
                most = match wanted {
                    Some(wanted) => wanted.min(share(session)),
                    None => self.fetch_size.fetch(session),
                };
            }
        }
        let taken = session.polling.take(session, || {
            match one_by_one || !session.pipeline.may_take_uncommitted(session) {
                true => session.take_next(most),
                false => session.take_uncommitted(most),
            }
        });
        session.report_first_get();
        let taken = taken?;
        self.fetch_size.fetched_count = taken.len();
        session.pipeline.add_prefetched(taken);
        let has_messages = self.fetch_size.fetched_count > 0;
        if has_messages {
            self.idle = IdleWait::default();
        }
        Ok(has_messages)
    }

    /// Waits briefly for the next message. Returns false if the task should end.
    async fn wait_for_message(&mut self) -> bool {
        let idle_timeout = self.handler.idle_timeout();
        self.idle.wait_for_message(self.session, idle_timeout).await
    }

    /// Handles a fetch that found no messages, by waiting for the task's oldest pending commit.
    /// Returns [`Next::Empty`] if no commit is pending.
    async fn handle_empty_fetch(&mut self) -> Next {
        // The commit may make more messages available, because a message is blocked until the
        // previous message of its group is committed.
        let session = self.session;
        let answered = if self.single || !session.pipeline.may_take_uncommitted(session) {
            session.pipeline.wait_for_oldest(session).await
        } else {
            let either = async {
                tokio::select! {
                    biased;
                    answered = session.pipeline.wait_for_oldest(session) => Some(answered),
                    () = self.idle.wait_for_put(session) => None,
                }
            };
            match session.polling.stand_by(pin!(either)).await {
                Some(answered) => answered,
                None => return Next::Go,
            }
        };
        if !answered {
            return Next::Empty;
        }
        session.pipeline.collect_results(session);
        self.check_for_refusal().await
    }

    /// Moves up to `batch` prefetched messages into the open unit of work, and returns their
    /// number.
    fn begin(&self, batch: usize) -> usize {
        let session = self.session;
        let mut count = 0;
        while count < batch
            && let Some(message) = session.pipeline.next_prefetched(session)
        {
            let delivered = session.deliver_for_call(message);
            session.unit.lock().got(delivered, None);
            count += 1;
        }
        session.shared.metrics.handlers.got.add(count as u64);
        count
    }

    async fn end_unit(&mut self, count: usize, calls: &Calls, one_by_one: bool) -> Next {
        let session = self.session;
        let waits = calls.failed || one_by_one || !session.unit.lock().can_be_pipelined(count);
        if session.pipeline.is_enabled && !waits {
            session.pipeline.submit(session).await;
            return self.continue_unsynced().await;
        }
        if calls.failed {
            session.pipeline.release_prefetched(session);
        }
        let result = session.pipeline.commit(session).await;
        let next = self.committed(result).await;
        if calls.ended { Next::End } else { next }
    }

    /// Checks whether any of the task's pipelined commits has failed, and decides how the task
    /// continues. A failure is handled by [`Self::refused`].
    async fn check_for_refusal(&mut self) -> Next {
        if !self.session.pipeline.was_refused() {
            return Next::Go;
        }
        match self.session.pipeline.flush(self.session).await {
            Ok(()) => Next::Go,
            Err(error) => self.refused(error).await,
        }
    }

    /// Decides whether the task retries, continues or ends after a failed commit. The input
    /// messages have already returned to their queues.
    ///
    /// - After a write conflict, the task retries.
    /// - If a destination queue was full, the task retries up to [`MAX_FULL_RETRIES`] times.
    /// - If the commit was too large, the handler counts as having failed, and the task continues.
    /// - Any other error ends the task.
    async fn refused(&mut self, error: CommitError) -> Next {
        let session = self.session;
        if matches!(error, CommitError::TooLarge { .. }) {
            Box::pin(session.fail_oversized(&error)).await;
            return Next::Go;
        }
        let mut progress = session.progress.lock();
        match error {
            CommitError::Conflict(what) => {
                progress.conflicts += 1;
                tracing::debug!(
                    task = %session.spec.id, what = %session.notes.masked(&what),
                    "retrying the unit of work, because key-value state that it read was changed \
                     before it could commit"
                );
                Next::Again
            }
            // The put was checked against a depth that lacked the submitted units. The repeat sees
            // all of this task's puts, so the handler gets the error, unless other tasks fill the
            // queue first again.
            CommitError::QueueFull { .. } if self.full < MAX_FULL_RETRIES => {
                self.full += 1;
                self.serial = true;
                Next::Again
            }
            error => {
                progress.fail(None, Outcome::Released, session.notes.masked(&error), None);
                Next::End
            }
        }
    }
}
