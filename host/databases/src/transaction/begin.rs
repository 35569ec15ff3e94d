//! Begins a transaction, applies its settings and claims its inbox rows, usually in one round trip.

use std::sync::Arc;

use oncue_core::sql::Scalar;
use oncue_manager::contract::database::{Begin, Begun, InboxKey};

use super::{OpenTransaction, host_timeout};
use crate::connection::{Connection, field, text};
use crate::connector::Backend;
use crate::fault::Fault;
use crate::inbox;
use crate::pool::{Pool, Purpose};
use crate::values::parameter;
use crate::wire::Parameter;

/// The settings that make the text format of values independent of the server's defaults. Like all
/// settings, they apply to one transaction, as a connection pooler requires. Each costs the server
/// less than half as much as a call of `set_config`.
const FORMATS: [&str; 4] = [
    "SET LOCAL client_encoding = 'UTF8'",
    "SET LOCAL DateStyle = 'ISO'",
    "SET LOCAL IntervalStyle = 'postgres'",
    "SET LOCAL extra_float_digits = 1",
];

/// The query that reads the server session's identity and settings, and the inbox table's file
/// path. It runs after the claim, whose lock keeps the table from being replaced. It also
/// reseeds `random()`, because `DISCARD ALL` does not undo an earlier handler's `setseed`, and
/// turns `array_nulls` on, because a NULL in an array would otherwise become the text "NULL".
/// The last column is a hash of the settings that silently change where, as whom or how safely data
/// is written, because a pooler's other clients can change them after the session was checked.
const SESSION: &str = "SELECT pg_backend_pid(), now(), pg_relation_filepath($1),
    current_setting('transaction_read_only'), current_setting('transaction_isolation'),
    current_setting('synchronous_commit'), extract(epoch FROM pg_postmaster_start_time())::text,
    setseed(uuid_hash_extended(gen_random_uuid(), 0) / 2 ^ 63::float8),
    CASE current_setting('array_nulls') WHEN 'off' THEN set_config('array_nulls', 'on', true) END,
    hashtextextended(concat_ws(' ', current_user, current_setting('search_path'),
        current_setting('default_transaction_isolation'), current_setting('synchronous_commit'),
        current_setting('session_replication_role')), 0)";

/// The SQLSTATE for a table that does not exist.
const UNDEFINED_TABLE: &str = "42P01";

pub(crate) async fn begin(pool: &Arc<Pool>, begin: &Begin) -> Result<Begun, Fault> {
    let mut transaction = OpenTransaction::new(pool.lease(Purpose::Handler).await?);
    let fault = match transaction.start(begin).await {
        Ok((inbox, completed)) => return Ok(transaction.into_begun(inbox, completed)),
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
    let mut transaction = OpenTransaction::new(pool.lease(Purpose::Handler).await?);
    let (inbox, completed) = transaction.start(begin).await?;
    Ok(transaction.into_begun(inbox, completed))
}

/// Queues the time limits, in milliseconds, and the other settings of a transaction.
fn queue_settings(connection: &mut Connection, statement: u64, idle: u64) -> Result<(), Fault> {
    for (name, limit) in [
        ("statement_timeout", statement),
        ("idle_in_transaction_session_timeout", idle),
    ] {
        // The server's settings are 32-bit numbers, and 0 would turn a limit off.
        let limit = limit.clamp(1, i32::MAX as u64);
        connection.command(&format!("SET LOCAL {name} = {limit}"))?;
    }
    FORMATS.iter().try_for_each(|it| connection.command(it))
}

type Claimed = (String, Vec<InboxKey>);

impl OpenTransaction {
    /// Starts the transaction. Returns the inbox table's id, and the keys of the requested messages
    /// that the table already records as handled.
    async fn start(&mut self, begin: &Begin) -> Result<Claimed, Fault> {
        let pool = Arc::clone(&self.lease.pool);
        let attributes = &pool.attributes;
        let known = self.lease.connection()?.facts.inbox.clone();
        let inbox = match (&begin.claims, known) {
            (None, _) => None,
            (Some(_), Some(inbox)) => Some(inbox),
            (Some(_), None) => Some(self.lease.prepare_inbox().await?),
        };
        let connection = self.lease.connection()?;
        connection.command("BEGIN")?;
        queue_settings(connection, attributes.statement_timeout, begin.idle_limit)?;
        // A temporary table of a pooler's other client would hide the real table of that name.
        connection.command("DISCARD TEMP")?;
        let keys = begin.claims.as_deref().unwrap_or_default();
        let (claim_step, retention) = (connection.queued(), attributes.inbox_retention);
        match (&inbox, keys) {
            (None, _) | (_, []) => {}
            (Some(inbox), [key]) => inbox::claim_new(connection, &inbox.table, key, retention)?,
            (Some(inbox), keys) => inbox::claim(connection, &inbox.table, keys, retention)?,
        }
        let table = (inbox.as_ref()).map_or(Parameter::Null, |it| parameter(&it.table));
        connection.query(SESSION, &[table], 0)?;
        let results = connection.run(host_timeout(attributes)).await?;
        let session = results.last();
        let (Scalar::Integer(process), Scalar::Timestamptz(started), Scalar::Integer(settings)) =
            (field(session, 0)?, field(session, 1)?, field(session, 9)?)
        else {
            return Err(Fault::Unexpected);
        };
        let backend = Backend {
            server: connection.server,
            process: *process,
            started: started.clone(),
        };
        self.lease.backend = Some(backend.clone());
        self.is_read_only = text(session, 3)?.as_deref() == Some("on");
        self.is_serializable = text(session, 4)?.as_deref() == Some("serializable");
        self.synchronous_commit = text(session, 5)?;
        let server_started = text(session, 6)?;
        (self.check_session(&backend, server_started, *settings)).await?;
        let Some(inbox) = inbox else {
            return Ok((String::new(), Vec::new()));
        };
        if *field(session, 2)? != inbox.file {
            return Err(Fault::InboxReplaced);
        }
        let claimed = results.get(claim_step);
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
        Ok((inbox.identity, completed))
    }

    /// Fails if a pooler has put an unsuitable session behind the connection. `started` is the
    /// start time of the session's server, and `settings` is the hash that [`SESSION`] returns.
    async fn check_session(
        &mut self,
        backend: &Backend,
        started: Option<String>,
        settings: i64,
    ) -> Result<(), Fault> {
        let (pool, is_reused) = (Arc::clone(&self.lease.pool), self.lease.is_reused);
        let connection = self.lease.connection()?;
        // A pooler keeps connections open through a failover, but only a new connection checks for
        // lost commits.
        let is_still_standby = self.is_read_only && connection.facts.started.is_none();
        if is_reused && !is_still_standby && started != connection.facts.started {
            return Err(Fault::ServerReplaced);
        }
        let checked = pool.sessions.check(connection, backend, settings).await;
        if matches!(checked, Err(Fault::SessionSetting(_))) {
            // Resetting the session would hide the problem.
            self.lease.close();
        }
        checked
    }

    fn into_begun(self, inbox: String, completed: Vec<InboxKey>) -> Begun {
        Begun {
            transaction: Box::new(self),
            inbox,
            completed,
        }
    }
}
