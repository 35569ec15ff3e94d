//! Opens connections to a database's servers, and ends sessions that the host has given up.

use std::sync::Arc;

use oncue_core::definition::DatabaseAttributes;
use oncue_core::sql::{Rows, Scalar};
use oncue_postgres::{ConnectError, Endpoint};

use crate::Passwords;
use crate::connection::{Connection, Facts, HOST_TIMEOUT, field, text};
use crate::fault::{Fault, VERSION_MIN};
use crate::session_settings;
use crate::values::parameter;

/// The query that reads a server's version, read-only mode, start time and default statement
/// timeout after each login.
///
/// It gets the default timeout from `set_config(.., NULL, ..)`. The current timeout is unreliable,
/// because another client of a connection pooler may have changed it.
const FACTS: &str = "SELECT current_setting('server_version'),
    current_setting('server_version_num')::integer / 10000,
    current_setting('transaction_read_only')::boolean,
    CASE WHEN NOT pg_is_in_recovery() THEN timestamptz_send(pg_postmaster_start_time()) END,
    (extract(epoch FROM set_config('statement_timeout', NULL, true)::interval) * 1000)::bigint";

/// The statement that terminates an abandoned PostgreSQL session. Its first result column says
/// whether the session was still executing a statement.
///
/// `$1` is the session's process id. `$2` is the start time of its transaction, so that a later
/// transaction is not affected.
///
/// A session whose commit is waiting for a standby is spared. Terminating it would make
/// unreplicated changes visible.
const TERMINATE: &str = "SELECT state = 'active' AND wait_event_type IS DISTINCT FROM 'Client',
    pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE pid = $1 AND xact_start = $2
    AND wait_event IS DISTINCT FROM 'SyncRep'";

/// The query that returns whether a transaction's commit is waiting for a synchronous standby.
const WAITS_FOR_STANDBY: &str = "SELECT EXISTS (SELECT FROM pg_stat_activity
    WHERE pid = $1 AND xact_start = $2 AND wait_event = 'SyncRep')";

/// Identifies the PostgreSQL server session that runs one transaction, even behind a connection
/// pooler.
#[derive(Clone, Debug)]
pub(crate) struct Backend {
    pub(crate) server: usize,
    pub(crate) process: i64,
    /// The start time of the transaction that this session is running, as text to compare with
    /// `pg_stat_activity.xact_start`.
    pub(crate) started: String,
}

#[derive(Clone)]
pub(crate) struct Connector {
    endpoint: Result<Endpoint, String>,
    secret: Arc<str>,
    passwords: Passwords,
}

impl Connector {
    pub(crate) fn new(attributes: &DatabaseAttributes, passwords: Passwords) -> Self {
        Self {
            endpoint: Endpoint::parse(&attributes.url).map_err(|error| error.to_string()),
            secret: attributes.password_secret.as_str().into(),
            passwords,
        }
    }

    /// Connects to the first server in the URL that accepts writes. If the URL lists only one
    /// server, connects to it even if it is read-only.
    pub(crate) async fn connect(self) -> Result<Connection, Fault> {
        let count = self.endpoint.clone().map_err(Fault::Url)?.servers().len();
        let mut fault = Fault::ReadOnly;
        for server in 0..count {
            match self.open(server).await {
                Ok((_, true)) if count > 1 => {}
                Ok((mut connection, _)) => {
                    session_settings::check_new(&mut connection).await?;
                    return Ok(connection);
                }
                Err(failed) => fault = failed,
            }
        }
        Err(fault)
    }

    /// Connects to one server, and also returns whether it is read-only.
    async fn open(&self, server: usize) -> Result<(Connection, bool), Fault> {
        let endpoint = self.endpoint.clone().map_err(Fault::Url)?;
        let password = (!self.secret.is_empty()).then(|| (self.passwords)(&self.secret));
        let password = password.transpose().map_err(Fault::Secret)?;
        let login = endpoint.log_in(server, password.as_deref());
        let login = tokio::time::timeout(HOST_TIMEOUT, login).await;
        let login = login.unwrap_or_else(|_| Err(ConnectError::Network("timed out".to_owned())));
        let login = login.map_err(|error| Fault::Connect {
            server: endpoint
                .servers()
                .nth(server)
                .unwrap_or_default()
                .to_owned(),
            error,
        })?;
        let mut connection = Connection::new(login, server);
        connection.query(FACTS, &[], 0)?;
        let results = connection.run(HOST_TIMEOUT).await?;
        let facts = results.first();
        let version = text(facts, 0)?.unwrap_or_default();
        if !matches!(field(facts, 1)?, Scalar::Integer(VERSION_MIN..)) {
            return Err(Fault::TooOld(version));
        }
        if let Scalar::Integer(limit @ 1..) = field(facts, 4)? {
            connection.default_timeout = Some(limit.unsigned_abs());
        }
        connection.facts = Facts {
            version,
            started: start_time(facts, 3)?,
            ..Facts::default()
        };
        Ok((connection, *field(facts, 2)? == Scalar::Boolean(true)))
    }

    /// Terminates a server session whose connection the host has closed or lost. The session would
    /// otherwise keep its locks until the server notices the disconnect. Returns whether a
    /// statement was still running.
    pub(crate) async fn terminate(self, backend: Backend) -> Result<bool, Fault> {
        self.ask_about(backend, TERMINATE).await
    }

    /// Returns whether the commit of a server session is waiting for a synchronous standby.
    pub(crate) async fn waits_for_standby(self, backend: Backend) -> Result<bool, Fault> {
        self.ask_about(backend, WAITS_FOR_STANDBY).await
    }

    /// Runs a boolean `query` about the PostgreSQL session `backend`, using a new connection. The
    /// query's parameters are the session's process id and the start time of its transaction.
    async fn ask_about(self, backend: Backend, query: &'static str) -> Result<bool, Fault> {
        let (mut connection, _) = self.open(backend.server).await?;
        let parameters = [parameter(backend.process), parameter(&backend.started)];
        connection.query(query, &parameters, 0)?;
        let results = connection.run(HOST_TIMEOUT).await?;
        Ok(matches!(
            field(results.first(), 0),
            Ok(Scalar::Boolean(true))
        ))
    }
}

/// Returns the server's start time from `column` as an opaque string, or `None` if it is NULL. The
/// column holds the timestamp's binary form, which does not depend on `DateStyle` or `TimeZone`.
pub(crate) fn start_time(result: Option<&Rows>, column: usize) -> Result<Option<String>, Fault> {
    match field(result, column)? {
        Scalar::Bytes(time) => Ok(Some(format!("{time:x}"))),
        Scalar::Null => Ok(None),
        _ => Err(Fault::Unexpected),
    }
}
