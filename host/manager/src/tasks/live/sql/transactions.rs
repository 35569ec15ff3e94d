//! The open transactions of one unit of work, and the savepoints around its handler calls.
//!
//! A call needs a savepoint only if an earlier call of the unit has succeeded. Otherwise a failure
//! simply drops the transactions.

use std::collections::BTreeSet;

use oncue_core::canary::canary;
use oncue_core::message::MessageId;
use oncue_core::names::DatabaseName;
use oncue_core::time::{Millis, Timestamp};

use crate::contract::database::{
    Begin, Begun, CallSavepoint, DatabaseError, InboxKey, Transaction,
};
use crate::queues::event::Event;
use crate::tasks::commit_errors;
use crate::tasks::task::Task;

/// The margin that is added to the handler's time limit to get a database transaction's idle
/// timeout, in milliseconds.
const IDLE_MARGIN: Millis = 10_000;

/// An open transaction.
pub(super) struct Open {
    pub(super) database: DatabaseName,
    pub(super) transaction: Box<dyn Transaction>,
}

/// A database transaction that takes effect exactly once per message.
///
/// Along with the handler's SQL, it inserts a row for each message into an inbox table. If a
/// message is redelivered, its row shows that it has already been processed.
pub(super) struct InboxTransaction {
    pub(super) open: Open,
    /// The random id that the database's inbox table got when it was created.
    pub(super) inbox: String,
    /// An id that distinguishes this database from copies of it, such as a restored dump. The
    /// `inbox` id cannot do that, because it is copied with the data.
    pub(super) instance: String,
    /// The retention period for rows in the inbox table, in milliseconds.
    pub(super) keep_for: Millis,
    /// The messages whose database row locks are certain to last until the transaction ends.
    ///
    /// Only locks taken before the first savepoint qualify, because rolling back to a savepoint
    /// releases the locks taken after it.
    pub(super) firm_claims: BTreeSet<InboxKey>,
    /// Whether the handler has used the transaction.
    pub(super) is_used: bool,
}

/// A record of one successful invocation of a per-message handler.
pub(super) struct SuccessfulCall {
    /// The ids of the message that the handler was called for, and of any messages that it fetched
    /// with `get`.
    pub(super) messages: Vec<MessageId>,
    /// The index just past this call's last put in the unit of work's list of puts.
    pub(super) puts_end: usize,
}

#[derive(Default)]
pub(super) struct Transactions {
    pub(super) exactly_once: Option<InboxTransaction>,
    pub(super) at_least_once: Vec<Open>,
    /// Whether an earlier handler call in this batch has succeeded. All calls in a batch share the
    /// transactions, so a later failure must then roll back only to its own savepoint.
    pub(super) has_successes: bool,
    /// The successful handler calls since the database transactions began, in order.
    pub(super) calls: Vec<SuccessfulCall>,
    /// The failure that prevents these transactions from committing, if there was one.
    pub(super) broken: Option<String>,
    /// The error of the statement that last aborted a transaction, with secrets masked.
    pub(super) last_error: String,
    /// The database on which the task is waiting for a transaction to start, and when the wait
    /// began.
    ///
    /// The value stays set if the handler is aborted during the wait, so that a timeout can be
    /// attributed to the database.
    pub(super) beginning: Option<(DatabaseName, Timestamp)>,
}

impl Transactions {
    fn all(&mut self) -> impl Iterator<Item = &mut Open> {
        let exactly_once = self.exactly_once.iter_mut().map(|it| &mut it.open);
        exactly_once.chain(&mut self.at_least_once)
    }

    /// Rolls back all transactions.
    pub(super) fn roll_back(&mut self, task: &Task) {
        for open in self.all() {
            let databases = &task.shared.databases;
            databases.count(&open.database, |counts| counts.rollbacks += 1);
        }
        *self = Self::default();
    }

    /// Begins a transaction that processes the messages in `keys` exactly once. It locks their rows
    /// in the inbox table, where the database records processed messages.
    ///
    /// Returns the keys of the messages that an earlier transaction has already processed.
    pub(super) async fn begin_with_inbox(
        &mut self,
        task: &Task,
        database: &DatabaseName,
        keys: Vec<InboxKey>,
    ) -> Result<Vec<InboxKey>, DatabaseError> {
        let firm_claims = keys.iter().cloned().collect();
        let (begun, keep_for) = self.begin(task, database, Some(keys)).await?;
        self.exactly_once = Some(InboxTransaction {
            open: Open {
                database: database.clone(),
                transaction: begun.transaction,
            },
            inbox: begun.inbox,
            instance: begun.instance,
            keep_for,
            firm_claims,
            is_used: false,
        });
        Ok(begun.completed)
    }

    /// Returns the at-least-once transaction on `database`, beginning it on first use.
    ///
    /// Such a transaction does not record which messages it processed, so a retry may repeat its
    /// changes.
    pub(super) async fn plain(
        &mut self,
        task: &Task,
        database: &DatabaseName,
    ) -> Result<&mut Open, DatabaseError> {
        let known = (self.at_least_once.iter()).position(|it| it.database == *database);
        if let Some(index) = known {
            return Ok(&mut self.at_least_once[index]);
        }
        let mut transaction = self.begin(task, database, None).await?.0.transaction;
        if self.has_successes {
            transaction.savepoint(CallSavepoint::Set);
        }
        let index = self.at_least_once.len();
        self.at_least_once.push(Open {
            database: database.clone(),
            transaction,
        });
        Ok(&mut self.at_least_once[index])
    }

    /// Begins a transaction on `database` (see [`begin`]). While waiting for the database, sets
    /// [`Self::beginning`] so that a timeout can be attributed to it.
    async fn begin(
        &mut self,
        task: &Task,
        database: &DatabaseName,
        claims: Option<Vec<InboxKey>>,
    ) -> Result<(Begun, Millis), DatabaseError> {
        self.beginning = Some((database.clone(), task.shared.now()));
        let begun = begin(task, database, claims).await;
        self.beginning = None;
        begun
    }

    /// Returns the database of the exactly-once transaction, or `None` if there is nothing to
    /// commit. A commit is needed if the handler used the transaction or put any messages
    /// (`has_puts`).
    pub(super) fn database_to_commit(&self, has_puts: bool) -> Option<DatabaseName> {
        // Puts need a commit even without SQL, because the transaction records the input as
        // processed and saves the puts. Otherwise, restoring the store from a backup would run the
        // handler again and duplicate the puts under new ids.
        let inbox = self.exactly_once.as_ref()?;
        (inbox.is_used || has_puts).then(|| inbox.open.database.clone())
    }

    /// Returns the `keys` whose database rows must be locked before the transaction commits.
    pub(super) fn without_firm_claim(&self, keys: &[InboxKey]) -> Vec<InboxKey> {
        // Rows locked after the first savepoint are included, because a rollback may have released
        // those locks.
        let inbox = self.exactly_once.as_ref();
        let is_firm = |key: &InboxKey| inbox.is_some_and(|it| it.firm_claims.contains(key));
        keys.iter().filter(|key| !is_firm(key)).cloned().collect()
    }

    /// Requests a savepoint before the handler is called for a message, so that a failed call's SQL
    /// can be rolled back separately.
    pub(super) fn call_begins(&mut self) {
        self.savepoint(CallSavepoint::Set);
    }

    /// Keeps the database changes of one handler call if the call succeeded, and rolls them back
    /// otherwise. Earlier successful calls are unaffected.
    pub(super) fn call_ended(&mut self, task: &Task, has_succeeded: bool) {
        if has_succeeded || canary("failed-call-keeps-sql") {
            self.savepoint(CallSavepoint::Release);
            self.has_successes = true;
        } else if self.has_successes {
            self.savepoint(CallSavepoint::RollBack);
        } else {
            self.roll_back(task);
        }
    }

    fn savepoint(&mut self, change: CallSavepoint) {
        if self.has_successes {
            self.all().for_each(|it| it.transaction.savepoint(change));
        }
    }

    pub(super) fn has_changed_session(&mut self) -> bool {
        self.all().any(|it| it.transaction.has_changed_session())
    }

    /// Returns an error message if the handler has ignored a failed statement.
    pub(super) fn ignored_error(&mut self) -> Option<String> {
        let aborted = self.all().find(|open| open.transaction.is_aborted())?;
        let database = aborted.database.clone();
        Some(commit_errors::ignored_error(&database, &self.last_error))
    }
}

/// Begins a database transaction. Also returns the retention period of the database's deduplication
/// table.
///
/// For an exactly-once transaction, `claims` lists the messages to lock in that table. For any
/// other transaction, it is `None`.
async fn begin(
    task: &Task,
    database: &DatabaseName,
    claims: Option<Vec<InboxKey>>,
) -> Result<(Begun, Millis), DatabaseError> {
    let (shared, limits) = (&task.shared, &task.spec.attributes);
    let definitions = &shared.database_definitions;
    let attributes = definitions
        .for_process(database, &task.spec.process)
        .map_err(|error| DatabaseError::unavailable(error.to_string()))?;
    let pools = shared.databases.pools.as_ref().ok_or_else(|| {
        DatabaseError::unavailable(
            "this host was started without database support, which only \"oncue serve\" provides"
                .to_owned(),
        )
    })?;
    let longest_unit = match task.spec.component.style.works_the_queue() && claims.is_none() {
        true => limits.task_deadline,
        false => (limits.deadline * u64::from(limits.batch)).min(limits.task_deadline),
    };
    let begun = pools.begin(Begin {
        database: database.clone(),
        process: task.spec.process.clone(),
        claims,
        idle_limit: longest_unit + IDLE_MARGIN,
        is_batch: limits.batch > 1,
    });
    match begun.await {
        Ok(begun) => Ok((begun, attributes.inbox_retention)),
        Err(error) => {
            shared.inbox.push(Event::DatabaseFailed(database.clone()));
            if let DatabaseError::Unavailable(outage) = &error {
                super::report_outage(task, database, outage);
            }
            Err(error)
        }
    }
}
