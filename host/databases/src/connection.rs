//! One connection, on which groups of statements are sent in a single round trip each.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use oncue_core::sql::{Rows, Scalar, Value};
use oncue_postgres::{Canceller, Login};
use tokio::time::{Instant, Sleep};

use crate::fault::Fault;
use crate::inbox::Inbox;
use crate::reply::Reply;
use crate::wire::{Parameter, Wire};

/// The timeout for the host's internal SQL statements. Statements that may wait for a handler's
/// locks or run its triggers get a longer timeout.
pub(crate) const HOST_TIMEOUT: Duration = Duration::from_secs(10);

/// The time that the server has to act on a cancel request.
const CANCEL_GRACE: Duration = Duration::from_secs(2);

/// How long the host keeps reading and discarding rows after a result has exceeded its size limit.
/// After this time, it cancels the statement.
const DISCARD_TIME: Duration = Duration::from_millis(200);

/// The maximum result size for the host's internal SQL queries, in bytes. The largest result is the
/// data stored with a handled message in the `oncue_inbox` table.
const HOST_RESULT_BYTES: usize = 1 << 30;

/// Information that a connection caches about its PostgreSQL server and database.
///
/// Server settings must not be cached here, because a configuration reload can change them.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub(crate) version: String,
    /// The primary server's start time, or `None` if the server is a standby.
    ///
    /// The host compares start times to tell servers apart, because a connection pooler can switch
    /// servers without notice.
    pub(crate) started: Option<String>,
    /// An id for the connected database and its PostgreSQL timeline, or `None` if the server does
    /// not provide one.
    ///
    /// A change of this id reveals a failover or restore, which may have lost earlier commits.
    pub(crate) identity: Option<String>,
    /// The inbox table, which records the messages that were handled, or `None` until this
    /// connection has looked it up.
    pub(crate) inbox: Option<Inbox>,
    /// The OID of the base type of each user-defined type that this connection has looked up.
    pub(crate) base_types: BTreeMap<u32, u32>,
}

pub(crate) struct Connection {
    wire: Wire,
    canceller: Canceller,
    /// The timer that is reused for all timeouts on this connection.
    ///
    /// It is registered with the database I/O thread's Tokio runtime, so it fires no matter which
    /// thread polls it.
    timer: Pin<Box<Sleep>>,
    /// The number of statements that are queued to be sent together in the next round trip.
    queued: usize,
    /// The number of groups of pipelined statements whose responses have not been read completely.
    unanswered: usize,
    /// The transaction status that the server reported last: idle, in a transaction, or failed.
    status: u8,
    /// The index of the connected server among those that the URL lists.
    pub(crate) server: usize,
    pub(crate) opened: Instant,
    pub(crate) facts: Facts,
    /// The `statement_timeout` that the URL, the role or the server set at the login, in
    /// milliseconds.
    pub(crate) default_timeout: Option<u64>,
}

impl Connection {
    /// Creates a connection from a completed login. This must be called on the database I/O thread
    /// (the reactor).
    pub(crate) fn new(login: Login, server: usize) -> Self {
        Self {
            wire: Wire::new(login.stream),
            canceller: login.canceller,
            timer: Box::pin(tokio::time::sleep(HOST_TIMEOUT)),
            queued: 0,
            unanswered: 0,
            status: b'I',
            server,
            opened: Instant::now(),
            facts: Facts::default(),
            default_timeout: None,
        }
    }

    /// Queues a statement that has no parameters and returns no rows.
    pub(crate) fn command(&mut self, statement: &str) -> Result<(), Fault> {
        self.queued += 1;
        Ok(self.wire.queue(statement, &[], None)?)
    }

    /// Queues a statement. The server stops after `max_rows` rows, unless that is 0.
    pub(crate) fn query(
        &mut self,
        statement: &str,
        parameters: &[Parameter<'_>],
        max_rows: i32,
    ) -> Result<(), Fault> {
        self.queued += 1;
        Ok(self.wire.queue(statement, parameters, Some(max_rows))?)
    }

    /// Queues a statement like [`Self::query`], and also requests the types of its parameters.
    pub(crate) fn query_with_types(
        &mut self,
        statement: &str,
        parameters: &[Parameter<'_>],
        rows: i32,
    ) -> Result<(), Fault> {
        self.queued += 1;
        Ok(self.wire.queue_with_types(statement, parameters, rows)?)
    }

    /// Queues a request for the types of a statement's parameters, of which the first have the
    /// `declared` types. The statement does not run.
    pub(crate) fn describe(&mut self, statement: &str, declared: &[u32]) -> Result<(), Fault> {
        self.queued += 1;
        Ok(self.wire.describe(statement, declared)?)
    }

    /// Buffers statements that make the open transaction's commit durable, even if
    /// `synchronous_commit` is off. `configured` is the server's value of that setting.
    pub(crate) fn require_durability(&mut self, configured: Option<&str>) -> Result<(), Fault> {
        // Enable warnings too, because PostgreSQL reports an unreplicated commit only as a warning.
        let durability = durable_level(configured);
        self.command(&format!("SET LOCAL synchronous_commit = '{durability}'"))?;
        self.command("SET LOCAL client_min_messages = warning")
    }

    pub(crate) fn queued(&self) -> usize {
        self.queued
    }

    /// Returns whether a response is still unread, because the code that was reading it failed or
    /// gave up.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.unanswered > 0
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.status != b'I'
    }

    /// Returns whether an idle connection still looks usable.
    pub(crate) fn is_usable(&mut self) -> bool {
        self.wire.shrink();
        !self.is_interrupted() && !self.is_in_transaction() && self.wire.is_quiet()
    }

    /// Ends the current group of pipelined statements. An error makes the server skip the rest of
    /// its group, but the next group still runs.
    pub(crate) fn end_group(&mut self) {
        self.wire.sync();
        (self.queued, self.unanswered) = (0, self.unanswered + 1);
    }

    /// Sends the host's queued statements, and returns their results or the first error.
    pub(crate) async fn run(&mut self, timeout: Duration) -> Result<Vec<Rows>, Fault> {
        let mut reply = Self::host_reply();
        self.send(&mut reply, timeout).await?;
        Self::host_results(reply)
    }

    /// Returns the result of each statement in `reply`, or the first error. Use this for the host's
    /// internal SQL statements.
    pub(crate) fn host_results(reply: Reply) -> Result<Vec<Rows>, Fault> {
        match (reply.error, reply.violation) {
            (Some(error), _) => Err(error.into()),
            (None, Some(_)) => Err(Fault::Unexpected),
            (None, None) if reply.is_unreplicated => Err(Fault::Unreplicated),
            (None, None) => Ok(reply.results),
        }
    }

    /// Creates an empty [`Reply`] for the host's internal SQL statements, which are exempt from the
    /// limits on handlers' results.
    pub(crate) fn host_reply() -> Reply {
        let mut reply = Reply::new(usize::MAX, HOST_RESULT_BYTES);
        reply.is_handlers = false;
        reply
    }

    /// Sends the queued statements and reads the response into `reply`, waiting at most `limit`.
    ///
    /// A timeout does not cancel the running statement, because that statement may be a `COMMIT`
    /// that is waiting for a standby. PostgreSQL has already committed locally by then, so
    /// cancelling would make the transaction visible without being replicated.
    pub(crate) async fn send(&mut self, reply: &mut Reply, limit: Duration) -> Result<(), Fault> {
        self.end_group();
        let is_complete = self.read_within(reply, limit).await?;
        is_complete.then_some(()).ok_or(Fault::Timeout(limit))
    }

    /// Sends the queued statements like [`Self::send`], but cancels a statement that takes too long
    /// or returns too much data. Fails with [`Fault::Timeout`] if the statement does not end after
    /// it is cancelled.
    pub(crate) async fn send_cancellable(
        &mut self,
        reply: &mut Reply,
        limit: Duration,
    ) -> Result<(), Fault> {
        match self.send(reply, limit).await {
            Err(Fault::Timeout(_)) => {}
            done => return done,
        }
        let is_complete = self.cancel().await? && self.read_within(reply, CANCEL_GRACE).await?;
        is_complete.then_some(()).ok_or(Fault::Timeout(limit))
    }

    /// Asks the server to cancel the running statement, and returns whether it confirmed the
    /// request. If not, the connection must be given up, because the request might still arrive
    /// and cancel a later statement.
    pub(crate) async fn cancel(&mut self) -> Result<bool, Fault> {
        let canceller = self.canceller.clone();
        let cancelled = crate::reactor::run(async move {
            let sent = tokio::time::timeout(CANCEL_GRACE, canceller.cancel()).await;
            Ok(matches!(sent, Ok(Ok(()))))
        });
        cancelled.await
    }

    /// Reads until the server has responded to all statements that were sent. Returns `false` if
    /// `limit` expires first.
    pub(crate) async fn read_within(
        &mut self,
        reply: &mut Reply,
        limit: Duration,
    ) -> Result<bool, Fault> {
        self.timer.as_mut().reset(Instant::now() + limit);
        tokio::select! {
            biased;
            flushed = self.wire.flush() => flushed?,
            () = &mut self.timer => return Ok(false),
        }
        while self.unanswered > 0 {
            let message = tokio::select! {
                biased;
                () = &mut self.timer => return Ok(false),
                message = self.wire.next(reply.row_bytes()) => message,
            };
            // The server's last error explains why it closed the connection.
            let message = message.map_err(|error| match &reply.error {
                Some(last) => std::io::Error::other(last.to_string()),
                None => error,
            })?;
            if let (b'Z', Some(status)) = (message.kind, message.body.first()) {
                (self.status, self.unanswered) = (*status, self.unanswered - 1);
                continue;
            }
            let was_acceptable = reply.violation.is_none();
            reply.accept(message)?;
            if was_acceptable && reply.violation.is_some() && reply.is_handlers {
                let deadline = self.timer.deadline().min(Instant::now() + DISCARD_TIME);
                self.timer.as_mut().reset(deadline);
            }
        }
        Ok(true)
    }

    /// Rolls back any open transaction, and resets the session with `DISCARD ALL`.
    pub(crate) async fn reset(&mut self) -> Result<(), Fault> {
        // Pipeline the two commands, so that a connection pooler sends them to the same server
        // connection.
        self.wire.clear();
        if self.is_in_transaction() {
            self.command("ROLLBACK")?;
        }
        self.command("DISCARD ALL")?;
        self.run(HOST_TIMEOUT).await.map(drop)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // After an interrupted write, the server would take these bytes for part of a statement.
        if !self.is_interrupted() {
            self.wire.terminate();
        }
    }
}

/// Returns the `synchronous_commit` level for a durable commit. This is the server's `configured`
/// level, or `on` if that is `off` or unknown.
pub(crate) fn durable_level(configured: Option<&str>) -> &str {
    configured.filter(|it| *it != "off").unwrap_or("on")
}

/// Returns the value of `column` in the first row of an internal query's result. Fails if the value
/// is missing or is an array.
pub(crate) fn field(result: Option<&Rows>, column: usize) -> Result<&Scalar, Fault> {
    match result.and_then(|it| it.rows.first()?.get(column)) {
        Some(Value::Single(scalar)) => Ok(scalar),
        _ => Err(Fault::Unexpected),
    }
}

/// Returns the text of `column` in the first row of an internal query's result, or `None` if it is
/// NULL.
pub(crate) fn text(result: Option<&Rows>, column: usize) -> Result<Option<String>, Fault> {
    match field(result, column)? {
        Scalar::Text(text) => Ok(Some(text.clone())),
        Scalar::Null => Ok(None),
        _ => Err(Fault::Unexpected),
    }
}
