//! Commits a unit of work that has database transactions.
//!
//! The commit of the exactly-once database decides whether the unit takes effect. Once that
//! `COMMIT` may have been sent, the unit's messages are never released. Either the store commits
//! the unit, or the messages pass to the scheduler, which settles them from their inbox rows.

use std::collections::BTreeMap;

use oncue_core::backout::{self, Decision, Trouble};
use oncue_core::canary::canary;
use oncue_core::names::DatabaseName;
use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_core::unit_of_work::{Disposition, Put};
use oncue_store::fail_point::{
    self, SQL_AFTER_COMMIT_ABORT, SQL_BEFORE_COMMIT_ABORT, SQL_CALLED_ABORT, SQL_REPLY_LOST,
};

use super::claims::inbox_key;
use super::transactions::{Open, SuccessfulCall};
use super::{SqlState, SqlWork};
use crate::contract::database::{Completion, DatabaseError, InboxKey};
use crate::contract::port::PortError;
use crate::queues::databases::effects::{Cipher, Effects, StoredPut};
use crate::queues::databases::intent::{Doubt, deletion};
use crate::queues::databases::last_commits;
use crate::tasks::commit_errors::{check_put_bytes, refused_commit};
use crate::tasks::live::session::LiveSession;
use crate::tasks::live::submitted::leave_in_doubt;
use crate::tasks::open_unit::{OpenUnit, TakenMessage};
use crate::tasks::progress::bare_report;
use crate::tasks::task::Task;

/// A guard that keeps a unit of work from being rolled back while its database transaction is
/// committing.
///
/// If the task is cancelled before the result is known, dropping the guard passes the unit's
/// messages to the scheduler. The scheduler then asks the database whether the transaction
/// committed.
struct Committing<'a> {
    task: &'a Task,
    held: Option<(OpenUnit, Vec<Doubt>)>,
}

impl<'a> Committing<'a> {
    fn new(task: &'a Task, doubts: Vec<Doubt>) -> Self {
        let mut open = task.unit.lock();
        let empty = OpenUnit::new(open.owner);
        let held = Some((std::mem::replace(&mut *open, empty), doubts));
        Self { task, held }
    }

    /// Disarms this guard once the result of the database commit is known, and returns the unit of
    /// work to the task.
    ///
    /// Returns the recovery data that dropping the guard would have passed to the scheduler.
    fn decided(mut self) -> Vec<Doubt> {
        let Some((unit, doubts)) = self.held.take() else {
            return Vec::new();
        };
        *self.task.unit.lock() = unit;
        doubts
    }
}

impl Drop for Committing<'_> {
    fn drop(&mut self) {
        if let Some((unit, doubts)) = self.held.take() {
            if let Some(publishes) = &unit.publishes {
                publishes.apply(&self.task.shared);
            }
            leave_in_doubt(self.task, unit.owner, &unit.taken, doubts);
        }
    }
}

/// Builds the database rows that save a unit of work's puts for recovery. There is one row per
/// input message.
///
/// `keys` identifies the rows and must not be empty. The result has the same order.
///
/// If `calls` is empty, the whole unit is treated as one handler call.
fn effects_by_row(
    token: &str,
    puts: &[Put],
    calls: &[SuccessfulCall],
    keys: &[InboxKey],
) -> Vec<Effects> {
    // A restore or a redrive may bring back only some of a batch's messages. Each call's puts are
    // therefore saved in the row of the call's first message, and the rows of its other messages
    // point to that row. `calls` is empty if the handler runs its own `get` loop.
    let mut rows = Vec::from_iter(keys.iter().map(|_| Effects {
        token: token.to_owned(),
        puts: Vec::new(),
        shared_row: None,
    }));
    let mut save = |members: Vec<usize>, puts: &[Put]| {
        let first = members.iter().copied().min().unwrap_or(0);
        rows[first]
            .puts
            .extend(puts.iter().cloned().map(StoredPut::from));
        if members.len() > 1 && !puts.is_empty() {
            for member in members {
                rows[member].shared_row = Some(keys[first].clone());
            }
        }
    };
    let row_of = BTreeMap::from_iter(keys.iter().enumerate().map(|(row, key)| (key.message, row)));
    let mut stored = 0;
    for call in calls {
        let members = call.messages.iter().filter_map(|id| row_of.get(id));
        let end = call.puts_end.clamp(stored, puts.len());
        save(members.copied().collect(), &puts[stored..end]);
        stored = end;
    }
    let owners = if calls.is_empty() { keys.len() } else { 1 };
    save((0..owners).collect(), &puts[stored..]);
    rows
}

impl LiveSession {
    /// Commits the handler's database transactions, then submits the open unit of work to the
    /// store.
    ///
    /// Returns true if an exactly-once transaction committed. The unit is then certain to take
    /// effect, because the scheduler replays it from the database if the store's commit fails.
    ///
    /// # Errors
    /// Fails if the unit was rolled back, or if the result of a database commit is unknown. After
    /// [`PortError::Cancelled`], the task should end, and no failed attempt is counted.
    pub(in crate::tasks::live) async fn submit_with_sql(
        &self,
        sql: &SqlWork,
    ) -> Result<bool, PortError> {
        let mut state = sql.state.lock().await;
        let plain = state.transactions.at_least_once.iter();
        let plain: Vec<DatabaseName> = plain.map(|open| open.database.clone()).collect();
        let committed = self.commit_databases(sql, &mut state).await;
        state.transactions.roll_back(self);
        let doubts = match committed {
            Ok(doubts) => doubts,
            Err(error) => {
                drop(state);
                self.back_out_uncommitted(&error).await;
                return Err(error);
            }
        };
        self.count_rollout_calls();
        let is_certain = !doubts.is_empty();
        let mut writes = state.intents.retire(&self.prefetched_keys());
        let records = doubts
            .iter()
            .flat_map(|doubt| doubt.records.iter().cloned());
        writes.extend(records.map(deletion));
        writes.extend(doubts.first().map(|it| last_commits::record(&it.intent)));
        for database in &plain {
            writes.extend(last_commits::record_plain(&self.shared, database));
        }
        drop(state);
        if is_certain {
            (self.unit.lock().puts.iter_mut()).for_each(|put| put.max_depth = None);
            // No await may come between the database's commit and this call.
            self.pipeline.submit_certain(self, writes, doubts);
        } else {
            self.pipeline.submit_deleting(self, writes).await;
        }
        Ok(is_certain)
    }

    /// Commits all of the handler's database transactions. The exactly-once transaction, if any,
    /// commits last.
    ///
    /// Returns the data needed to recover if the message store then fails to commit the unit of
    /// work. The list is empty if no exactly-once transaction was committed.
    async fn commit_databases(
        &self,
        sql: &SqlWork,
        state: &mut SqlState,
    ) -> Result<Vec<Doubt>, PortError> {
        let transactions = &mut state.transactions;
        if let Some(why) = &transactions.broken {
            return Err(PortError::Cancelled(format!(
                "a database transaction was interrupted: {why}; its messages are retried, and no \
                 failed attempt is counted"
            )));
        }
        if let Some(why) = transactions.ignored_error() {
            return Err(PortError::Other(why));
        }
        let has_puts = !self.unit.lock().puts.is_empty();
        let prepared = match transactions.database_to_commit(has_puts) {
            Some(database) => Some(self.prepare_commit(sql, state, &database).await?),
            None => None,
        };
        if self.unit.lock().deleted_destination().is_some() {
            return Err(sql.interrupted("a destination queue was deleted before the commit"));
        }
        while let Some(open) = state.transactions.at_least_once.pop() {
            let database = open.database.clone();
            let committed = self.commit_one(open, Completion::default()).await;
            if let Err(DatabaseError::Unavailable(why)) = &committed {
                let queue = &self.spec.queue;
                tracing::warn!(%database, %queue, error = %why, "the standby database may be \
                    missing a transaction, because a handler's commit was interrupted and may have \
                    reached only the primary. This host delays later commits until the standby \
                    catches up. Avoid restarting this host, because a restart ends the delay even \
                    if the standby still lacks the transaction");
            }
            committed.map_err(|why| self.commit_error(sql, &database, &why))?;
        }
        match prepared {
            Some((keys, has_messages)) => self.decide(sql, state, &keys, has_messages).await,
            None => Ok(Vec::new()),
        }
    }

    /// Prepares the exactly-once transaction for commit, so that its outcome can be recovered after
    /// a crash.
    ///
    /// Returns the keys of the database rows that will record the commit, one per consumed message.
    /// The flag is false if the unit of work consumes no message, in which case there is one
    /// placeholder key.
    async fn prepare_commit(
        &self,
        sql: &SqlWork,
        state: &mut SqlState,
        database: &DatabaseName,
    ) -> Result<(Vec<InboxKey>, bool), PortError> {
        // Each consumed message must be locked in the database's inbox table, and its intent must
        // be durable in the store, before the transaction commits.
        // The keys are sorted so that the message most likely to be in a backup comes first:
        // persistent messages, then those without an expiry, then older ones.
        fail_point::abort_at(SQL_CALLED_ABORT);
        let (mut keys, bytes) = {
            let unit = self.unit.lock();
            let removed = unit.taken.iter();
            let removed = removed.filter(|it| it.disposition == Some(Disposition::Remove));
            let mut removed = Vec::from_iter(removed.map(|taken| &taken.delivered));
            removed.sort_by_key(|delivered| {
                let header = &delivered.message.header;
                (
                    !header.persistent,
                    header.expires.is_some(),
                    header.id.sequence,
                )
            });
            let keys = Vec::from_iter(removed.into_iter().map(|it| inbox_key(it)));
            (keys, unit.output_bytes)
        };
        check_put_bytes(bytes, database)?;
        let has_messages = !keys.is_empty();
        if !has_messages {
            // The puts still need a row, so it is named after an id that no message has.
            keys.push(InboxKey {
                queue: self.spec.queue.clone(),
                message: self.shared.store.next_id(),
                put_time: self.shared.now(),
            });
        }
        let loose = state.transactions.without_firm_claim(&keys);
        if !loose.is_empty() {
            let completed = self.claim(sql, state, database, loose).await?;
            self.pass_on(sql, state, database, &completed).await?;
            if !completed.is_empty() {
                let why = "this unit of work was rolled back to avoid a duplicate, because one of \
                    its messages was already committed by an earlier transaction";
                return Err(sql.interrupted(why));
            }
        }
        if let Some(inbox) = &state.transactions.exactly_once {
            let written = state.intents.write(self, inbox, &keys);
            written.map_err(|why| sql.interrupted(why))?;
        }
        if !canary("commit-before-intent") {
            let durable = state.intents.wait(self, &keys).await;
            durable.map_err(|why| sql.interrupted(why))?;
        }
        // The rows were locked while this host still owned the store, so a successor that asks for
        // them waits for this transaction.
        if self.shared.is_lease_lapsed() {
            let why = "the host lost contact with the shared store before the commit";
            return Err(sql.interrupted(why));
        }
        Ok((keys, has_messages))
    }

    /// Commits the exactly-once database transaction, after which the unit of work can no longer be
    /// rolled back. Returns the data needed to recover if the message store then fails to commit
    /// the unit.
    ///
    /// `keys` and `has_messages` are the results of [`Self::prepare_commit`].
    async fn decide(
        &self,
        sql: &SqlWork,
        state: &mut SqlState,
        keys: &[InboxKey],
        has_messages: bool,
    ) -> Result<Vec<Doubt>, PortError> {
        // The unit's puts are saved in the database rows named by `keys`, so that recovery can
        // replay them.
        let cipher = Cipher::of(&self.shared).map_err(|it| PortError::Cancelled(it.to_string()))?;
        let inbox = state.transactions.exactly_once.take();
        let inbox = inbox.ok_or(PortError::Stopping)?;
        let (database, keep_for) = (inbox.open.database.clone(), inbox.keep_for);
        let (effects, owner) = {
            let mut unit = self.unit.lock();
            unit.start_timers(&self.shared);
            let (token, calls) = (&state.intents.token, &state.transactions.calls);
            (effects_by_row(token, &unit.puts, calls, keys), unit.owner)
        };
        let mut rows = Vec::with_capacity(keys.len());
        for (key, effects) in keys.iter().zip(effects) {
            let value = cipher.seal(key, &effects, self.shared.random.secret());
            rows.push((key.clone(), value));
        }
        let doubts = state.intents.lend(keys, has_messages.then_some(owner));
        let mut committing = Committing::new(self, doubts);
        fail_point::abort_at(SQL_BEFORE_COMMIT_ABORT);
        let completion = Completion { rows, keep_for };
        let mut committed = self.commit_one(inbox.open, completion).await;
        fail_point::abort_at(SQL_AFTER_COMMIT_ABORT);
        if fail_point::hit(SQL_REPLY_LOST) {
            committed = Err(DatabaseError::unavailable("the reply was lost"));
        }
        match committed {
            Ok(()) => Ok(committing.decided()),
            Err(DatabaseError::Unavailable(why)) if !canary("lost-reply-means-rollback") => {
                super::report_outage(self, &database, &why);
                let why = format!(
                    "{why}; it is unknown whether the transaction committed. The transaction's \
                     messages are held until the host can reach the database and check the \
                     outcome"
                );
                if let Some((unit, doubts)) = &mut committing.held {
                    self.bound_lost_commits(unit, doubts, &why);
                }
                Err(PortError::Cancelled(why))
            }
            Err(why) => {
                state.intents.give_back(committing.decided());
                Err(self.commit_error(sql, &database, &why))
            }
        }
    }

    async fn commit_one(&self, open: Open, completion: Completion) -> Result<(), DatabaseError> {
        let committed = open.transaction.commit(completion).await;
        self.shared
            .databases
            .count(&open.database, |counts| match &committed {
                Ok(()) => counts.commits += 1,
                Err(_) => counts.rollbacks += 1,
            });
        committed
    }

    fn commit_error(&self, sql: &SqlWork, name: &DatabaseName, why: &DatabaseError) -> PortError {
        match why {
            DatabaseError::Statement(error) => {
                PortError::Other(refused_commit(name, &self.notes.masked(error)))
            }
            why => sql.transient(self, name, why),
        }
    }

    /// Prevents endless retries of a message if the database connection breaks every time its
    /// transaction commits.
    fn bound_lost_commits(&self, unit: &OpenUnit, doubts: &mut [Doubt], why: &str) {
        // The first few broken connections are excused. After that, a batch is retried one message
        // at a time. A lone message gets a failed attempt if its transaction turns out not to have
        // committed.
        let excuse = |message| self.shared.databases.excuse(message);
        // A call that timed out in a statement costs its batch the connection every time.
        let mut dispositions = unit.taken.iter().filter_map(|it| it.disposition.as_ref());
        let has_failures = dispositions.any(|it| *it != Disposition::Remove);
        if !has_failures && unit.input.is_none_or(excuse) {
            return;
        }
        let suspects = &unit.taken[..self.suspect_count(&unit.taken)];
        let is_first = |id| suspects.first().map(|it| it.delivered.message.header.id) == Some(id);
        let doubt = doubts.iter_mut().find(|it| is_first(it.intent.key.message));
        let ([taken], Some(doubt)) = (suspects, doubt) else {
            let sequences = suspects.iter().map(|taken| taken.place().1);
            return self.queue_state.failed_together(sequences);
        };
        let Some(queue_state) = self.shared.queue_state(&taken.delivered.queue) else {
            return;
        };
        let (attributes, culprit) = (queue_state.attributes.load_full(), self.culprit(""));
        let trouble = Trouble::Failed {
            outcome: Outcome::Retry,
            after: None,
            detail: why.to_owned(),
            backtrace: None,
        };
        let case = self.case(&taken.delivered, &attributes, &culprit);
        if let Decision::Settle(disposition) = backout::after_failure(&case, &trouble) {
            doubt.if_absent = Some(backout::inheriting(disposition, &taken.delivered.message));
        }
    }

    /// Returns how many messages at the start of `taken` are the inputs of the unit of work. A
    /// failed commit can count as a failed attempt only for these messages.
    fn suspect_count(&self, taken: &[TakenMessage]) -> usize {
        // The remaining messages were fetched with `get` during successful calls of a per-message
        // handler. A retry of those calls would fetch them again.
        if self.spec.component.style.works_the_queue() {
            return taken.len();
        }
        let is_input =
            |it: &TakenMessage| it.is_done || it.disposition != Some(Disposition::Remove);
        let last = taken.iter().rposition(is_input);
        last.map_or(taken.len(), |index| index + 1)
    }

    /// Rolls back the open unit of work after a database commit failed. `error` is the cause.
    pub(in crate::tasks::live) async fn back_out_uncommitted(&self, error: &PortError) {
        let is_counted = !matches!(error, PortError::Cancelled(_) | PortError::Stopping);
        let (owner, others) = {
            let mut unit = self.unit.lock();
            let count = self.suspect_count(&unit.taken);
            (unit.owner, unit.taken.split_off(count))
        };
        self.release(owner, &others);
        let (sequences, has_failures) = {
            let mut guard = self.unit.lock();
            let unit = &mut *guard;
            let mut has_failures = false;
            for taken in &mut unit.taken {
                has_failures |= taken
                    .disposition
                    .take()
                    .is_some_and(|it| it != Disposition::Remove);
                taken.is_done = false;
                unit.trace = unit.trace.take().or(taken.trace.take());
            }
            let inputs = unit.taken.iter().filter(|taken| !taken.is_reply);
            let sequences = Vec::from_iter(inputs.map(|taken| taken.place().1));
            (sequences, has_failures)
        };
        // The culprit in a batch is unknown, so its messages are retried one at a time.
        let is_batch = sequences.len() > 1 && !self.spec.component.style.works_the_queue();
        if is_batch && (is_counted || has_failures) {
            self.queue_state.failed_together(sequences);
        }
        let (reason, after) = (error.to_string(), None);
        let end = match is_counted && !is_batch && !self.blame_next_version() {
            true => CallEnd::Failed(Failure::Retry { reason, after }),
            false => CallEnd::HostFailed(reason),
        };
        // Backing out forgets the pending commits, so they must complete first.
        while self.pipeline.wait_for_oldest(self).await {}
        self.pipeline.release_prefetched(self);
        self.back_out(&bare_report(end)).await;
    }
}
