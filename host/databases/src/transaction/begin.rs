//! Begins a transaction, applies its settings and claims its inbox rows, usually in one round trip.

use std::sync::Arc;

use oncue_core::sql::{Rows, Scalar};
use oncue_manager::contract::database::{Begin, Begun, InboxKey};

use super::batch::{Batch, HAS_DEFERRABLE_TRIGGER, explain_refusal};
use super::{OpenTransaction, host_timeout};
use crate::connection::{Connection, field, text};
use crate::connector::{Backend, start_time};
use crate::fault::Fault;
use crate::inbox::{self, Inbox};
use crate::pool::{Pool, Purpose};
use crate::session_settings::{self, Session};
use crate::values::parameter;
use crate::wire::Parameter;

/// The statements that fix the text format of values, regardless of the server's defaults.
///
/// They use `SET LOCAL`, because settings must not outlast the transaction when a connection pooler
/// is in use. `set_config` would cost the server more than twice as much.
const FORMATS: [&str; 5] = [
    "SET LOCAL client_encoding = 'UTF8'",
    "SET LOCAL DateStyle = 'ISO'",
    "SET LOCAL IntervalStyle = 'postgres'",
    "SET LOCAL extra_float_digits = 1",
    ARRAY_NULLS,
];

/// The statement that keeps a NULL in an array from becoming the text "NULL".
pub(super) const ARRAY_NULLS: &str = "SET LOCAL array_nulls = on";

/// The last query in the setup of a transaction. It does three things:
///
/// - Reads the session's identity and settings.
/// - Reads the file path of the table of handled messages (`$1`), to detect a replaced table. The
///   transaction's locks prevent a later replacement.
/// - Reseeds `random()` with `$2`, because `DISCARD ALL` does not undo an earlier handler's
///   `setseed`.
///
/// The query avoids casts and operators, which are expensive to parse and plan.
const SESSION: &str = "SELECT pg_backend_pid(), now(), pg_relation_filepath($1),
    current_setting('transaction_read_only'), current_setting('transaction_isolation'),
    current_setting('synchronous_commit'), timestamptz_send(pg_postmaster_start_time()),
    current_user, setseed($2)";

/// The SQLSTATE for a table that does not exist.
const UNDEFINED_TABLE: &str = "42P01";

pub(crate) async fn begin(pool: &Arc<Pool>, begin: &Begin) -> Result<Begun, Fault> {
    let mut transaction = OpenTransaction::new(pool.lease(Purpose::Handler).await?);
    let fault = match transaction.start(begin).await {
        Ok(claimed) => return Ok(transaction.into_begun(claimed)),
        Err(fault) => fault,
    };
    // A pooled connection may have broken, lost its primary, or remember a table that is gone.
    let is_stale = match &fault {
        Fault::Lost(_) | Fault::Timeout(_) | Fault::ReadOnly => true,
        Fault::InboxReplaced | Fault::ServerReplaced | Fault::SessionSetting(_) => true,
        Fault::Server(error) => error.sqlstate == UNDEFINED_TABLE,
        _ => false,
    };
    if !is_stale {
        return Err(fault);
    }
    transaction.lease.close();
    pool.close_idle();
    if !transaction.lease.is_reused {
        return Err(fault);
    }
    let retried = begin_again(pool, begin).await;
    retried.map_err(|second| second.after(&fault))
}

async fn begin_again(pool: &Arc<Pool>, begin: &Begin) -> Result<Begun, Fault> {
    let mut transaction = OpenTransaction::new(pool.lease(Purpose::Handler).await?);
    let claimed = transaction.start(begin).await?;
    Ok(transaction.into_begun(claimed))
}

/// Queues the statements that set a transaction's timeouts and value formats. `statement` is the
/// statement timeout and `idle` is the idle-in-transaction timeout, both in milliseconds.
pub(super) fn queue_settings(
    connection: &mut Connection,
    statement: u64,
    idle: u64,
) -> Result<(), Fault> {
    queue_statement_timeout(connection, statement)?;
    queue_limit(connection, "idle_in_transaction_session_timeout", idle)?;
    FORMATS.iter().try_for_each(|it| connection.command(it))
}

/// Buffers a statement that sets `statement_timeout` to `limit` milliseconds, or to the session's
/// default if that is shorter.
pub(super) fn queue_statement_timeout(
    connection: &mut Connection,
    limit: u64,
) -> Result<(), Fault> {
    let limit = connection.default_timeout.map_or(limit, |it| it.min(limit));
    queue_limit(connection, "statement_timeout", limit)
}

/// Buffers a `SET LOCAL` statement that sets the timeout `name` to `limit` milliseconds.
fn queue_limit(connection: &mut Connection, name: &str, limit: u64) -> Result<(), Fault> {
    // The server's settings are 32-bit numbers, and 0 would turn a limit off.
    let limit = limit.clamp(1, i32::MAX as u64);
    connection.command(&format!("SET LOCAL {name} = {limit}"))
}

/// Returns an unpredictable argument for `setseed`, which accepts numbers from -1 to 1.
pub(super) fn random_seed() -> f64 {
    let bits = getrandom::u64().expect("the operating system gives random bytes");
    bits.cast_signed() as f64 / i64::MAX as f64
}

/// The result of checking which of a new transaction's messages were already processed. See
/// [`Begun`] for the meaning of the fields.
#[derive(Default)]
struct Claimed {
    inbox: String,
    instance: String,
    completed: Vec<InboxKey>,
}

impl OpenTransaction {
    /// Starts the transaction, and reports which messages in `begin.claims` have already been
    /// processed.
    async fn start(&mut self, begin: &Begin) -> Result<Claimed, Fault> {
        let pool = Arc::clone(&self.lease.pool);
        let attributes = &pool.attributes;
        let known = self.lease.connection()?.facts.inbox.clone();
        let inbox = match (&begin.claims, known) {
            (None, _) => None,
            (Some(_), Some(inbox)) => Some(inbox),
            (Some(_), None) => Some(self.lease.prepare_inbox().await?),
        };
        let (mut session, mut results) = self.open("BEGIN", begin, inbox.as_ref()).await?;
        if !pool.sessions.contains(&session) {
            self.check_session(begin).await?;
            (session, results) = (self.open("ROLLBACK AND CHAIN", begin, inbox.as_ref())).await?;
            pool.sessions.insert(session);
        }
        let Some(inbox) = inbox else {
            return Ok(Claimed::default());
        };
        if *field(results.last(), 2)? != inbox.file {
            return Err(Fault::InboxReplaced);
        }
        let keys = begin.claims.as_deref().unwrap_or_default();
        let (claimed, retention) = (results.iter().nth_back(1), attributes.inbox_retention);
        let completed = match keys {
            [] => Vec::new(),
            [_] if claimed.is_some_and(|it| it.affected == 1) => Vec::new(),
            [_] => {
                let connection = self.lease.connection()?;
                inbox::claim(connection, &inbox.table, keys, retention)?;
                let results = connection.run(host_timeout(attributes)).await?;
                inbox::completed(keys, results.last())?
            }
            keys => inbox::completed(keys, claimed)?,
        };
        self.inbox = Some(inbox.table);
        Ok(Claimed {
            inbox: inbox.identity,
            instance: inbox.instance,
            completed,
        })
    }

    /// Starts a transaction by running `command`, and applies the host's settings. If `inbox` is
    /// given, also locks the messages of `begin` in that deduplication table.
    ///
    /// Returns the session's identity and the result of each statement. The result of the locking
    /// statement, if one ran, is second to last.
    async fn open(
        &mut self,
        command: &str,
        begin: &Begin,
        inbox: Option<&Inbox>,
    ) -> Result<(Session, Vec<Rows>), Fault> {
        let attributes = Arc::clone(&self.lease.pool.attributes);
        let connection = self.lease.connection()?;
        connection.command(command)?;
        // A pooler's other client may have left settings, or a temporary table that would hide the
        // real table of that name.
        connection.command("RESET ALL")?;
        queue_settings(connection, attributes.statement_timeout, begin.idle_limit)?;
        connection.command("DISCARD TEMP")?;
        let trigger_step = connection.queued();
        if begin.is_batch {
            connection.query(HAS_DEFERRABLE_TRIGGER, &[], 0)?;
        }
        let retention = attributes.inbox_retention;
        match (inbox, begin.claims.as_deref().unwrap_or_default()) {
            (None, _) | (_, []) => {}
            (Some(inbox), [key]) => inbox::claim_new(connection, &inbox.table, key, retention)?,
            (Some(inbox), keys) => inbox::claim(connection, &inbox.table, keys, retention)?,
        }
        let table = inbox.map_or(Parameter::Null, |it| parameter(&it.table));
        connection.query(SESSION, &[table, parameter(random_seed())], 0)?;
        let (mut reply, timeout) = (Connection::host_reply(), host_timeout(&attributes));
        connection.send(&mut reply, timeout).await?;
        explain_refusal(&reply, begin.is_batch.then_some(trigger_step))?;
        let results = Connection::host_results(reply)?;
        let row = results.last();
        let (Scalar::Integer(process), Scalar::Timestamptz(started)) =
            (field(row, 0)?, field(row, 1)?)
        else {
            return Err(Fault::Unexpected);
        };
        let session = Session {
            server: connection.server,
            process: *process,
            role: text(row, 7)?,
            isolation: text(row, 4)?,
            is_read_only: text(row, 3)?.as_deref() == Some("on"),
        };
        let is_still_standby = session.is_read_only && connection.facts.started.is_none();
        let is_same_server = is_still_standby || start_time(row, 6)? == connection.facts.started;
        self.lease.backend = Some(Backend {
            server: session.server,
            process: session.process,
            started: started.clone(),
        });
        if begin.is_batch {
            let found = field(results.get(trigger_step), 0)?;
            self.batch = Some(Batch {
                idle_limit: begin.idle_limit,
                has_deferrable_trigger: *found == Scalar::Boolean(true),
                needs_reset: false,
            });
        }
        self.is_read_only = session.is_read_only;
        self.has_fixed_snapshot = session.has_fixed_snapshot();
        self.synchronous_commit = text(row, 5)?;
        // A pooler keeps connections open through a failover, but only a new connection checks for
        // lost commits.
        if self.lease.is_reused && !is_same_server {
            return Err(Fault::ServerReplaced);
        }
        Ok((session, results))
    }

    /// Fails if the PostgreSQL session has non-default settings, as can happen behind a connection
    /// pooler.
    ///
    /// The check always rolls back the open transaction and starts a new one.
    async fn check_session(&mut self, begin: &Begin) -> Result<(), Fault> {
        // The transaction began with `RESET ALL`, which hides changed settings, so it must be
        // rolled back. `AND CHAIN` keeps the pooler from switching to another session.
        let timeout = self.lease.pool.attributes.statement_timeout;
        let connection = self.lease.connection()?;
        connection.command("ROLLBACK AND CHAIN")?;
        // The rollback also undoes the encoding, in which the check reads the name of the role.
        queue_settings(connection, timeout, begin.idle_limit)?;
        let checked = session_settings::check_open(connection).await;
        if matches!(checked, Err(Fault::SessionSetting(_))) {
            // Resetting the session would hide the problem.
            self.lease.close();
        }
        checked
    }

    fn into_begun(self, claimed: Claimed) -> Begun {
        Begun {
            transaction: Box::new(self),
            inbox: claimed.inbox,
            instance: claimed.instance,
            completed: claimed.completed,
        }
    }
}
