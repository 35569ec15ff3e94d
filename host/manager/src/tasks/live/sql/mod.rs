//! A handler's SQL on a live session. `host/docs/design/databases.md` explains the protocol.
//!
//! `transactions` has the open transactions, `intents` the records that recovery needs, `claims`
//! ties messages to inbox rows, and `commit` ends a unit of work. A task without a database grant
//! has no [`SqlWork`] and runs none of this code.

mod claims;
mod commit;
mod intents;
mod slow_begin;
mod spans;
mod transactions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use oncue_core::names::DatabaseName;
use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::rollout::Side;
use oncue_core::sql::{SqlRequest, SqlResult};
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Unit;
use tokio::sync::Mutex;

use self::intents::Intents;
use self::spans::StatementSpan;
use self::transactions::{SuccessfulCall, Transactions};
use super::session::LiveSession;
use crate::contract::database::{DatabaseError, Outage};
use crate::contract::port::PortError;
use crate::contract::task::{CallReport, Delivered};
use crate::queues::databases::MAX_UNCOUNTED;
use crate::queues::event::Event;
use crate::tasks::handler::Handler;
use crate::tasks::progress::bare_report;
use crate::tasks::rollout::Success;
use crate::tasks::task::Task;

/// The longest handler call after which a task still prefetches messages, in milliseconds.
///
/// Prefetching hides the latency of a disk write that each message needs before its database
/// commit. A slower handler gains nothing, because the write finishes during its call anyway.
const QUICK_CALL: Millis = 20;

/// The open transactions and crash-recovery records of a task whose handler may use a database.
pub(crate) struct SqlWork {
    /// Whether another queue's handler is waiting for a database connection that this task holds.
    pub(crate) is_wanted: AtomicBool,
    /// Whether a failure of the database, not of the handler, has ended a call.
    pub(super) is_interrupted: AtomicBool,
    /// Whether a handler call has changed a database setting or created a temporary object.
    has_changed_session: AtomicBool,
    /// The open unit's successful calls during a rollout, which count once the database commits.
    pub(super) rollout_successes: parking_lot::Mutex<Vec<Success>>,
    state: Mutex<SqlState>,
}

struct SqlState {
    transactions: Transactions,
    intents: Intents,
    /// Whether the last handler call took no longer than [`QUICK_CALL`].
    was_quick: bool,
}

impl SqlWork {
    #[cold]
    pub(super) fn new(task: &Task) -> Box<Self> {
        Box::new(Self {
            is_wanted: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
            has_changed_session: AtomicBool::new(false),
            rollout_successes: parking_lot::Mutex::default(),
            state: Mutex::new(SqlState {
                transactions: Transactions::default(),
                intents: Intents::new(task),
                was_quick: false,
            }),
        })
    }

    /// Rolls back the transactions of the open unit of work.
    pub(super) async fn roll_back(&self, task: &Task) {
        self.state.lock().await.transactions.roll_back(task);
    }

    /// Rolls back the task's open database transactions, and deletes its crash-recovery records.
    /// Call this when the task ends.
    #[cold]
    pub(super) fn finish(&self, task: &Task) {
        // If a call is still suspended, dropping the session rolls back and the intents stay.
        let Ok(mut state) = self.state.try_lock() else {
            return;
        };
        state.transactions.roll_back(task);
        let writes = state.intents.retire(&[]);
        if !writes.is_empty() {
            // An intent that remains is harmless, so nothing waits for the result.
            drop(task.shared.store.commit(Unit {
                writes,
                ..Unit::default()
            }));
        }
    }

    /// Records a failure that is not the handler's fault, and returns an error that aborts the
    /// handler call. The message is retried without counting a failed attempt.
    fn interrupted(&self, why: impl std::fmt::Display) -> PortError {
        self.is_interrupted.store(true, Ordering::Relaxed);
        PortError::Cancelled(format!(
            "{why}; the message is retried, and no failed attempt is counted"
        ))
    }

    /// Returns the error that aborts the handler after a transient database failure, such as a
    /// deadlock, a serialization failure or a lost connection.
    fn transient(&self, task: &Task, database: &DatabaseName, why: &DatabaseError) -> PortError {
        // The failure counts as a failed attempt only if it keeps recurring for the same message. A
        // write refused by a read-only server never counts.
        if matches!(why, DatabaseError::Unavailable(outage) if outage.has_refused_write) {
            let retry = task.spec.queue_attributes.backoff.max;
            let refused = Event::WriteRefused(database.clone(), retry);
            task.shared.inbox.push(refused);
            return self.interrupted(why);
        }
        if let DatabaseError::Unavailable(outage) = why {
            report_outage(task, database, outage);
        }
        let why = task.notes.masked(why);
        let input = task.unit.lock().input;
        if input.is_none_or(|message| task.shared.databases.excuse(message)) {
            return self.interrupted(why);
        }
        PortError::Cut(format!(
            "{why}. The handler was stopped, and this counts as a failed attempt, because only \
             {MAX_UNCOUNTED} interrupted transactions per message are retried without counting"
        ))
    }
}

/// Logs `outage`, and notifies the scheduler if it is a failure of the database's disk or files.
fn report_outage(task: &Task, database: &DatabaseName, outage: &Outage) {
    let error = outage.details.as_ref().unwrap_or(&outage.summary);
    log_interruption(task, database, error);
    if outage.is_storage_failure {
        let failed = Event::DatabaseStorageFailed(database.clone(), outage.summary.clone());
        task.shared.inbox.push(failed);
    }
}

/// Logs a warning with `error`, at most once a minute for each database.
///
/// The scheduler logs only what its health checks find, and they can pass while every transaction
/// fails, for example because of a trigger on the inbox table.
#[cold]
fn log_interruption(task: &Task, database: &DatabaseName, error: &str) {
    let shared = &task.shared;
    if shared.databases.take_warning(database, shared.clock.ran()) {
        let (queue, error) = (&task.spec.queue, task.notes.masked(error));
        tracing::warn!(%database, %queue, %error, "a database failure interrupted a handler's \
            unit of work; this is logged at most once a minute for each database");
    }
}

impl LiveSession {
    pub(super) async fn sql_live(&self, request: SqlRequest) -> Result<SqlResult, PortError> {
        let database = match self.may_query(request.database.as_deref()) {
            Ok(database) => database,
            Err(error) => return Ok(Err(error)),
        };
        let sql = self.sql.as_deref().ok_or(PortError::Stopping)?;
        let mut guard = sql.state.lock().await;
        let transactions = &mut guard.transactions;
        if let Some(why) = &transactions.broken {
            return Err(sql.interrupted(why));
        }
        let is_exactly_once = self.spec.attributes.grants.database.as_ref() == Some(database);
        if is_exactly_once && transactions.exactly_once.is_none() {
            let begun = transactions.begin_with_inbox(self, database, Vec::new());
            begun.await.map_err(|why| sql.interrupted(why))?;
        }
        let open = if is_exactly_once && let Some(inbox) = &mut transactions.exactly_once {
            inbox.is_used = true;
            &mut inbox.open
        } else {
            let begun = transactions.plain(self, database).await;
            begun.map_err(|why| sql.interrupted(why))?
        };
        let was_aborted = open.transaction.is_aborted();
        let span = StatementSpan::begin(self, &request.action);
        let result = open.transaction.run(request.action).await;
        if let Some(span) = span {
            span.end(self, database, result.as_ref().err());
        }
        match result {
            Ok(rows) => Ok(Ok(rows)),
            Err(DatabaseError::Statement(error)) => {
                if !was_aborted && open.transaction.is_aborted() {
                    transactions.last_error = self.notes.masked(&error);
                }
                Ok(Err(error))
            }
            Err(why) => {
                transactions.broken = Some(self.notes.masked(&why));
                Err(sql.transient(self, database, &why))
            }
        }
    }

    /// Returns whether each message needs its own database transaction instead of sharing one with
    /// its batch.
    ///
    /// This is true once the handler has changed a database setting or created a temporary object,
    /// because the change would affect the next message.
    pub(super) fn needs_own_transactions(&self) -> bool {
        let sql = self.sql.as_ref();
        sql.is_some_and(|sql| sql.has_changed_session.load(Ordering::Relaxed))
    }

    /// Returns whether a failure of a database, not of the handler, has ended a call.
    pub(super) fn is_interrupted_by_database(&self) -> bool {
        let sql = self.sql.as_ref();
        sql.is_some_and(|sql| sql.is_interrupted.load(Ordering::Relaxed))
    }
}

/// Wraps a handler that is called once per message, and rolls back the SQL changes of each call
/// that fails.
pub(super) struct SqlHandler<'a, H> {
    pub(super) session: &'a LiveSession,
    pub(super) sql: &'a SqlWork,
    pub(super) handler: &'a mut H,
}

impl<H: Handler> Handler for SqlHandler<'_, H> {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let (session, sql) = (self.session, self.sql);
        if let Err(error) = session.prepare_call(sql, message).await {
            return bare_report(CallEnd::HostFailed(error.to_string()));
        }
        let taken_before = session.unit.lock().taken.len();
        let began = session.shared.clock.ran();
        let mut report = self.handler.call(message).await;
        if report.end != CallEnd::Ok {
            sql.excuse_slow_begin(session, &mut report).await;
        }
        let mut state = sql.state.lock().await;
        state.was_quick = session.shared.clock.ran().saturating_sub(began) <= QUICK_CALL;
        let transactions = &mut state.transactions;
        if report.end == CallEnd::Ok
            && transactions.broken.is_none()
            && let Some(reason) = transactions.ignored_error()
        {
            let after = None;
            report.end = CallEnd::Failed(Failure::Retry { reason, after });
        }
        if transactions.has_changed_session() {
            sql.has_changed_session.store(true, Ordering::Relaxed);
        }
        transactions.call_ended(session, report.end == CallEnd::Ok);
        if report.end == CallEnd::Ok {
            let unit = session.unit.lock();
            let others = unit.taken.iter().skip(taken_before);
            let all = others.map(|taken| &taken.delivered).chain([message]);
            transactions.calls.push(SuccessfulCall {
                messages: all.map(|it| it.message.header.id).collect(),
                puts_end: unit.puts.len(),
            });
        }
        report
    }

    fn choose(&mut self, side: Side) -> bool {
        self.handler.choose(side)
    }

    fn last_call_time(&self) -> Option<Duration> {
        self.handler.last_call_time()
    }

    fn discard_instance(&mut self) {
        self.handler.discard_instance();
    }
}
