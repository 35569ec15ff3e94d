//! Runs a handler's statements within the database's limits.

mod bytes;
mod domains;
mod inference;
mod locks;
mod placeholder;
mod reuse;
mod separation;
mod session;

use std::time::Duration;

use oncue_core::quantity::format_bytes;
use oncue_core::sql::{Rows, Scalar, SqlAction, SqlError, Value};

pub(super) use self::locks::AdvisoryLocks;
pub(super) use self::session::SessionHistory;
use super::begin::ARRAY_NULLS;
use super::{Failure, OpenTransaction, host_timeout, server_error};
use crate::aborts::aborts_on_failure;
use crate::connection::{Connection, HOST_TIMEOUT, text};
use crate::fault::Fault;
use crate::guard::{self, Statement};
use crate::reply::{Reply, Violation};
use crate::savepoints::{DEPTH_MAX, Owner};

/// The maximum number of parameters of one statement. All protocol versions and connection poolers
/// accept this many.
const PARAMETERS_MAX: usize = i16::MAX as usize;

/// The maximum number of savepoint statements that are buffered. They are normally sent with the
/// handler's next statement, but are sent at once when this limit is reached.
const QUEUED_MAX: usize = 32;

/// How long the host waits after a statement's time limit before it cancels the statement. The
/// server normally ends the statement first, unless the handler has changed `statement_timeout`.
pub(super) const CANCEL_DELAY: Duration = Duration::from_millis(500);

/// A statement that always fails, used to put the transaction into PostgreSQL's aborted state.
const ABORT: &str = "SELECT 'oncue refused the result of the previous statement'::integer";

/// The statement that reads `extra_float_digits`, which determines whether the server rounds
/// floating-point results. Any SQL function can change that setting without the server reporting
/// it. The host therefore reads it after every statement that may return rows. `SHOW` is used
/// because it needs no planning.
const FLOAT_DIGITS: &str = "SHOW extra_float_digits";

/// The result size of the [`FLOAT_DIGITS`] query, in bytes. The host runs that query after a
/// handler's query to detect rounded floats, and does not count its result against the handler's
/// size limit.
const FLOAT_DIGITS_BYTES: usize = 41;

/// Returns `false` only for a statement that certainly returns no rows.
fn may_return_rows(statement: &str) -> bool {
    let text = statement.trim_start().as_bytes();
    let starts_with = |word: &str| {
        let start = text.get(..word.len());
        start.is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    let mut windows = text.windows(b"returning".len());
    !["insert", "update", "delete"].into_iter().any(starts_with)
        || windows.any(|it| it.eq_ignore_ascii_case(b"returning"))
}

fn has_null_element(value: &Value) -> bool {
    matches!(value, Value::Array(items) if items.contains(&Scalar::Null))
}

fn rounds_floats(setting: Option<&Rows>) -> Result<bool, Fault> {
    let digits = text(setting, 0)?.and_then(|it| it.parse::<i32>().ok());
    Ok(digits.ok_or(Fault::Unexpected)? < 1)
}

impl OpenTransaction {
    /// Runs an SQL operation for a handler.
    ///
    /// A failed statement aborts the transaction, so that the handler cannot commit only part of
    /// its work. This includes a statement that the host rejected without sending it.
    pub(super) async fn perform(&mut self, action: SqlAction) -> Result<Rows, Failure> {
        let aborts = aborts_on_failure(&action);
        match self.dispatch(action).await {
            Err(Failure::Handler(error)) if aborts && self.aborted_by.is_none() => {
                // The rest of a batch recovers by rolling back to this call's savepoint.
                self.for_call()?;
                self.aborted_by = Some(error.to_string());
                Err(error.into())
            }
            result => result,
        }
    }

    async fn dispatch(&mut self, action: SqlAction) -> Result<Rows, Failure> {
        match action {
            SqlAction::Begin => {
                self.keep_advisory_locks(false).await?;
                if self.savepoints.find(&Owner::Nested).is_none() {
                    self.session.note_begin();
                }
                self.set_savepoint(Owner::Nested)?;
            }
            SqlAction::Commit => {
                self.release(&Owner::Nested)?;
                self.session.has_finished_work = true;
                if self.savepoints.find(&Owner::Nested).is_none() {
                    self.session.note_commit();
                }
            }
            SqlAction::Rollback => self.undo(&Owner::Nested).await?,
            SqlAction::Query {
                statement,
                parameters,
            } => match guard::check(&statement) {
                Ok(Statement::Plain) => {
                    self.check_settings(&statement).await?;
                    self.check_locks(&statement).await?;
                    return self.query(&statement, &parameters).await;
                }
                Ok(Statement::Savepoint(name)) => {
                    self.keep_advisory_locks(false).await?;
                    self.set_savepoint(Owner::Named(name))?;
                }
                Ok(Statement::Release(name)) => self.release(&Owner::Named(name))?,
                Ok(Statement::RollbackTo(name)) => self.undo(&Owner::Named(name)).await?,
                Err(refusal) => return Err(SqlError::Refused(refusal.to_string()).into()),
            },
        }
        if self.lease.connection()?.queued() >= QUEUED_MAX {
            self.send_queued().await?;
        }
        Ok(Rows::default())
    }

    async fn send_queued(&mut self) -> Result<(), Fault> {
        let timeout = host_timeout(&self.lease.pool.attributes);
        let sent = self.lease.connection()?.run(timeout).await;
        sent.map(drop).inspect_err(|_| self.lease.close())
    }

    fn set_savepoint(&mut self, owner: Owner) -> Result<(), Failure> {
        self.for_call()?;
        if self.savepoints.depth() >= DEPTH_MAX {
            let text = format!(
                "{DEPTH_MAX} savepoints are open, which is the limit; release the savepoints that \
                 are no longer needed"
            );
            return Err(SqlError::TooLarge(text).into());
        }
        let connection = self.lease.connection()?;
        Ok(connection.command(&self.savepoints.set(owner))?)
    }

    /// Returns the position of a savepoint, or an error if it does not exist.
    fn position(&self, owner: &Owner) -> Result<usize, Failure> {
        if let Some(position) = self.savepoints.find(owner) {
            return Ok(position);
        }
        let Owner::Named(name) = owner else {
            let text = "there is no nested transaction to commit or roll back; the handler must \
                call begin first";
            return Err(SqlError::Refused(text.to_owned()).into());
        };
        Err(server_error("3B001", format!("savepoint \"{name}\" does not exist")).into())
    }

    fn release(&mut self, owner: &Owner) -> Result<(), Failure> {
        self.refuse_if_aborted()?;
        let position = self.position(owner)?;
        let connection = self.lease.connection()?;
        Ok(connection.command(&self.savepoints.release(position))?)
    }

    /// Rolls back to a savepoint immediately instead of queueing the rollback, so that the locks
    /// taken since the savepoint are released.
    async fn undo(&mut self, owner: &Owner) -> Result<(), Failure> {
        let position = self.position(owner)?;
        if self.lease.connection().is_err() {
            // If the handler's own statement cost the connection, it must not get a free retry.
            self.refuse_if_aborted()?;
        }
        self.roll_back(position, *owner == Owner::Nested)?;
        Ok(self.send_queued().await?)
    }

    async fn query(&mut self, statement: &str, parameters: &[Value]) -> Result<Rows, Failure> {
        let attributes = self.lease.pool.attributes.clone();
        let max_bytes = usize::try_from(attributes.max_bytes).unwrap_or(usize::MAX);
        self.check_size(statement, parameters, max_bytes)?;
        let encoded = self.encode_parameters(statement, parameters).await?;
        let connection = self.for_call()?;
        if parameters.iter().any(has_null_element) {
            // The handler may have turned the setting off, which the server does not report.
            connection.command(ARRAY_NULLS)?;
        }
        let earlier = connection.queued();
        let stop_after = i32::try_from(attributes.max_rows).map_or(0, |it| it.saturating_add(1));
        if parameters.iter().any(inference::needs_check) {
            connection.query_with_types(statement, &encoded, stop_after)?;
        } else {
            connection.query(statement, &encoded, stop_after)?;
        }
        let is_checked = may_return_rows(statement);
        if is_checked {
            connection.query(FLOAT_DIGITS, &[], 0)?;
        }
        let host_bytes = if is_checked { FLOAT_DIGITS_BYTES } else { 0 };
        let mut reply = self.exchange(earlier, host_bytes).await?;
        let types = &reply.parameter_types;
        let base_types = self.base_types(parameters, types).await?;
        let mismatch = match inference::find_mismatch(statement, parameters, &base_types) {
            None => {
                self.find_mixed_uses(statement, parameters, types, &base_types)
                    .await?
            }
            found => found,
        };
        if let Some(error) = mismatch {
            self.abort_on_server().await?;
            self.aborted_by = Some(error.to_string());
            return Err(error.into());
        }
        if is_checked && rounds_floats(reply.results.pop().as_ref())? {
            self.abort_on_server().await?;
            return Err(self.refuse_result(Violation::Format));
        }
        Ok(reply.results.pop().ok_or(Fault::Unexpected)?)
    }

    /// Sends the buffered statements, and returns the reply if all of them succeed. Enforces the
    /// handler's limits on time and result size.
    ///
    /// The buffer may also contain the host's own statements:
    ///
    /// - `earlier` is how many of them come first. Their errors are not blamed on the handler.
    /// - `host_bytes` is the extra room to allow for their results.
    async fn exchange(&mut self, earlier: usize, host_bytes: usize) -> Result<Reply, Failure> {
        let attributes = self.lease.pool.attributes.clone();
        let max_bytes = usize::try_from(attributes.max_bytes).unwrap_or(usize::MAX);
        let connection = self.lease.connection()?;
        let mut reply = Reply::new(
            attributes.max_rows as usize,
            max_bytes.saturating_add(host_bytes),
        );
        let limit = Duration::from_millis(attributes.statement_timeout) + CANCEL_DELAY;
        match connection.send_cancellable(&mut reply, limit).await {
            Err(Fault::Timeout(limit)) => return Err(self.give_up(limit).await),
            sent => sent?,
        }
        if !connection.is_in_transaction() {
            // The guard should make this impossible. Nothing more may run outside a transaction.
            self.lease.close();
            return Err(Fault::Unexpected.into());
        }
        self.has_changed_rows |= reply.has_changed_rows;
        if let Some(violation) = reply.violation {
            if reply.error.is_none() {
                self.abort_on_server().await?;
            }
            return Err(self.refuse_result(violation));
        }
        match reply.error.take() {
            Some(error) if reply.results.len() < earlier => {
                self.lease.close();
                Err(Fault::from(error).into())
            }
            Some(error) => Err(self.abort(error)),
            None => Ok(reply),
        }
    }

    /// Aborts the transaction on the server.
    ///
    /// Call this after the host has rejected a statement's result, for example as too large. The
    /// statement succeeded on the server, so its changes could otherwise still be committed.
    async fn abort_on_server(&mut self) -> Result<(), Fault> {
        let connection = self.lease.connection()?;
        connection.command(ABORT)?;
        let mut ignored = Connection::host_reply();
        connection.send(&mut ignored, HOST_TIMEOUT).await
    }

    fn refuse_result(&mut self, violation: Violation) -> Failure {
        let error = self.explain(violation);
        self.aborted_by = Some(error.to_string());
        error.into()
    }

    fn check_size(&self, text: &str, parameters: &[Value], limit: usize) -> Result<(), SqlError> {
        let bytes = text.len() + parameters.iter().map(Value::bytes).sum::<usize>();
        if parameters.len() > PARAMETERS_MAX {
            return Err(SqlError::TooLarge(format!(
                "the statement has {} parameters, but at most {PARAMETERS_MAX} are allowed; pass \
                 arrays instead",
                parameters.len()
            )));
        } else if bytes > limit {
            return Err(SqlError::TooLarge(format!(
                "the statement and its parameters take {size}, but database \"{database}\" allows \
                 at most {limit}; send less data per statement, or raise max-bytes",
                size = format_bytes(bytes as u64),
                database = self.lease.pool.name,
                limit = format_bytes(limit as u64)
            )));
        }
        Ok(())
    }

    fn explain(&self, violation: Violation) -> SqlError {
        let (name, attributes) = (&self.lease.pool.name, &self.lease.pool.attributes);
        let too_large = |limit: String, attribute: &str| {
            SqlError::TooLarge(format!(
                "the result exceeds the {limit} that database \"{name}\" allows; select less, \
                 fetch from a cursor, or raise {attribute}"
            ))
        };
        match violation {
            Violation::Rows => too_large(format!("{} rows", attributes.max_rows), "max-rows"),
            Violation::Bytes => too_large(format_bytes(attributes.max_bytes), "max-bytes"),
            Violation::Format => SqlError::Refused(
                "the statement was rolled back, because it changed a setting that the host needs \
                 to decode results, or returned text that is not UTF-8. Handlers must not change \
                 client_encoding, DateStyle, IntervalStyle or extra_float_digits"
                    .to_owned(),
            ),
        }
    }

    /// Terminates the server session after a timed-out statement has ignored a cancel request.
    /// Returns the error to report.
    async fn give_up(&mut self, limit: Duration) -> Failure {
        // Blame the handler only if the server was still running the statement. Otherwise report a
        // timeout, because the network may be at fault.
        if !self.lease.terminate().await {
            return Fault::Timeout(limit).into();
        }
        let message = format!(
            "the statement exceeded the statement-timeout of database \"{}\" and ignored a cancel \
             request, so its session was ended",
            self.lease.pool.name
        );
        self.aborted_by = Some(message.clone());
        server_error("57014", message).into()
    }
}
