//! The failures that are not a message's fault, and how to recognise them among SQL errors.

use std::io;
use std::time::Duration;

use oncue_core::names::DatabaseName;
use oncue_core::sql::ServerError;
use oncue_manager::contract::database::{DatabaseError, Outage};
use oncue_postgres::ConnectError;

/// The oldest supported major version of PostgreSQL.
pub(crate) const VERSION_MIN: i64 = 14;

/// A failure of the database, the network or the configuration. It never contains the password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error(
        "the database is not defined on this queue manager; define it with \"oncue database \
        define\""
    )]
    Undefined,
    #[error("{0}")]
    Url(String),
    #[error("{0}")]
    Secret(String),
    #[error("cannot connect to {server}: {error}{}", hint(.error))]
    Connect { server: String, error: ConnectError },
    #[error("PostgreSQL {0} is too old; use version {VERSION_MIN} or later")]
    TooOld(String),
    #[error(
        "the server is a standby or read-only. Check that the URL points to the primary server. If \
         it does, turn default_transaction_read_only off for the role and the database"
    )]
    ReadOnly,
    #[error("the connection was lost: {0}")]
    Lost(#[from] io::Error),
    #[error(
        "no response within {:.1} s; check the network, the server and its synchronous standby, \
         and look in pg_locks for a session that has locked a table such as oncue_inbox",
        .0.as_secs_f64()
    )]
    Timeout(Duration),
    #[error(
        "the synchronous standby has not confirmed the commit. PostgreSQL committed the \
         transaction, but its wait for the standby was cancelled. A database failover could undo \
         the commit. Check the standby"
    )]
    Unreplicated,
    #[error(
        "timed out waiting for a connection, because all {0} connections stayed in use; raise \
         pool-size"
    )]
    PoolEmpty(u32),
    #[error("{}", with_hint(.0))]
    Server(Box<ServerError>),
    #[error(
        "the inbox table cannot be used ({cause}). Ask a database administrator to create or fix \
         the table. They must use the same search_path as the host's database user, and run: {fix}"
    )]
    Inbox { cause: String, fix: String },
    #[error(
        "the transaction was not started, because the table oncue_inbox, which records handled \
         messages, has just been replaced. The host will reconnect and use the new table"
    )]
    InboxReplaced,
    #[error(
        "the transaction was not started. The connection now reaches a different database server, \
         probably after a failover. The host will reconnect and check that server for lost commits"
    )]
    ServerReplaced,
    #[error(
        "the host cannot use this database session. The session's {0} was changed outside this \
         host. The host resets sessions after each transaction, which would undo the change. Look \
         for a login trigger, a connection pooler's connect_query, or another client of the \
         pooler. Make the change with ALTER ROLE ... SET instead. Then make the pooler reconnect \
         (RECONNECT in PgBouncer). PgBouncer also needs a RECONNECT after the server's TimeZone \
         changes"
    )]
    SessionSetting(String),
    #[error(
        "the host cannot read pg_catalog.pg_trigger. It must check for deferrable triggers before \
         it handles several messages in one transaction. Grant SELECT on pg_catalog.pg_trigger to \
         the database user, or set batch = 1 on the process"
    )]
    TriggersUnreadable,
    #[error(
        "the database server sent a response that the host did not expect; check that the URL \
        names a PostgreSQL server"
    )]
    Unexpected,
    #[error("the host's database thread cannot run: {0}")]
    Thread(String),
}

fn hint(error: &ConnectError) -> &'static str {
    match error {
        ConnectError::PasswordMissing => {
            ". Store the password in a secret and set the database's password-secret attribute to \
             that secret's name"
        }
        ConnectError::Refused { sqlstate, .. } => match sqlstate.as_str() {
            "28000" | "28P01" => "; check the user, password-secret and the server's pg_hba.conf",
            "3D000" => "; check the database's name in the URL",
            "53300" => "; lower pool-size, or raise the server's max_connections",
            _ => "",
        },
        _ => "",
    }
}

/// Formats a server error, and adds a hint if the statement was cancelled.
fn with_hint(error: &ServerError) -> String {
    if error.sqlstate != QUERY_CANCELED {
        return error.to_string();
    }
    format!(
        "{error}. The statement may have waited for a lock; look in pg_locks for a session that \
         has locked a table such as oncue_inbox. A commit that waits for a missing synchronous \
         standby keeps its locks, so check the standby too"
    )
}

impl From<ServerError> for Fault {
    fn from(error: ServerError) -> Self {
        match error.sqlstate.as_str() {
            READ_ONLY => Self::ReadOnly,
            _ => Self::Server(Box::new(error)),
        }
    }
}

impl Fault {
    /// Returns the fault to report when a retry has failed with `self` after a first attempt failed
    /// with `first`. The times of two timeouts are added, because the caller has waited for both.
    pub(crate) fn after(self, first: &Self) -> Self {
        match (first, self) {
            (Self::Timeout(earlier), Self::Timeout(later)) => Self::Timeout(*earlier + later),
            (_, fault) => fault,
        }
    }

    /// Converts the fault to the manager's error for the named database.
    pub(crate) fn report(self, database: &DatabaseName) -> DatabaseError {
        let text = format!("database \"{database}\": {self}");
        if let Self::Server(error) = &self
            && let Some(problem) = storage_problem(error)
        {
            // A ping succeeds on such a server, so the summary does not suggest one.
            let sqlstate = &error.sqlstate;
            let summary = format!("database \"{database}\": {problem} (SQLSTATE {sqlstate})");
            return DatabaseError::storage_failed(summary, Some(text));
        }
        let problem = match &self {
            Self::Server(error) if is_conflict(error) => return DatabaseError::Conflict(text),
            Self::Server(error) => format!("the server reported SQLSTATE {}", error.sqlstate),
            Self::Url(_) => "its URL cannot be used".to_owned(),
            Self::Secret(_) => "its password cannot be read".to_owned(),
            Self::Connect { .. } => "the host cannot connect".to_owned(),
            Self::Lost(_) => "the connection was lost".to_owned(),
            Self::Inbox { .. } => "the inbox table, which records handled messages, cannot be \
                used"
                .to_owned(),
            Self::Undefined
            | Self::TooOld(_)
            | Self::ReadOnly
            | Self::Timeout(_)
            | Self::Unreplicated
            | Self::PoolEmpty(_)
            | Self::InboxReplaced
            | Self::ServerReplaced
            | Self::SessionSetting(_)
            | Self::TriggersUnreadable
            | Self::Unexpected
            | Self::Thread(_) => return DatabaseError::unavailable(text),
        };
        DatabaseError::Unavailable(Outage {
            summary: format!(
                "database \"{database}\": {problem} (see \"oncue database ping {database}\")"
            ),
            details: Some(text),
            has_refused_write: false,
            is_storage_failure: false,
        })
    }
}

/// The SQLSTATE of a write in a read-only transaction.
pub(crate) const READ_ONLY: &str = "25006";

/// The SQLSTATE of a statement that timed out or was cancelled.
pub(crate) const QUERY_CANCELED: &str = "57014";

/// Returns whether the error is a serialization failure or a deadlock.
fn is_conflict(error: &ServerError) -> bool {
    matches!(error.sqlstate.as_str(), "40001" | "40P01")
}

/// Describes `error` if it is a failure of the server's disk or files.
///
/// `XX000` (internal error) is excluded, because extensions report invalid input with that code.
/// `58P03` (file name too long) is excluded, because the name comes from the statement.
fn storage_problem(error: &ServerError) -> Option<&'static str> {
    match error.sqlstate.as_str() {
        "53100" => Some("the server's disk is full"),
        "58000" | "58030" => Some("the server reported a system or I/O error"),
        "58P01" => Some("a file is missing on the server"),
        "58P02" => Some("a file that the server must create already exists"),
        "XX001" | "XX002" => Some("a table or an index is corrupted"),
        _ => None,
    }
}

/// Returns whether `error` is temporary, such as a deadlock or a full disk, so that a retry may
/// succeed. A handler can cause these errors too, so the manager limits the uncounted retries.
///
/// Errors that end the session return `false`, because the caller detects those from the closed
/// connection.
pub(crate) fn is_transient(error: &ServerError) -> bool {
    let lacks_resources = matches!(error.sqlstate.as_str(), "53000" | "53200");
    is_conflict(error) || lacks_resources || storage_problem(error).is_some()
}

/// Returns whether a `COMMIT` that failed with `error` may nevertheless have taken effect.
///
/// For example, a connection pooler may report that it has lost the server, without closing the
/// client's connection.
pub(crate) fn hides_outcome(error: &ServerError) -> bool {
    // These are: connection exceptions, shutdowns, and "statement completion unknown".
    let prefixes = ["08", "57P", "40003"];
    prefixes.iter().any(|it| error.sqlstate.starts_with(*it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_that_times_out_too_reports_the_whole_wait() {
        let timeout = |seconds| Fault::Timeout(Duration::from_secs(seconds));
        let text = |first: Fault| timeout(10).after(&first).to_string();
        assert!(text(timeout(40)).contains("within 50.0 s"));
        assert!(text(Fault::ServerReplaced).contains("within 10.0 s"));
    }

    #[test]
    fn a_timeout_names_locks_as_a_cause() {
        let text = Fault::Timeout(Duration::from_secs(10)).to_string();
        assert!(text.contains("pg_locks"), "{text}");
    }

    #[test]
    fn a_cancelled_statement_names_locks_and_the_standby_as_causes() {
        let text = |sqlstate: &str| {
            let fault = Fault::from(ServerError {
                sqlstate: sqlstate.to_owned(),
                ..ServerError::default()
            });
            fault.to_string()
        };
        let cancelled = text(QUERY_CANCELED);
        for part in ["57014", "pg_locks", "synchronous standby"] {
            assert!(cancelled.contains(part), "{cancelled}");
        }
        assert!(!text("42501").contains("pg_locks"));
    }

    #[test]
    fn storage_failures_are_not_blamed_on_the_handler() {
        let error = |sqlstate: &str| ServerError {
            sqlstate: sqlstate.to_owned(),
            ..ServerError::default()
        };
        let name = DatabaseName::new("ledger").expect("a name");
        for sqlstate in "53100 58000 58030 58P01 58P02 XX001 XX002".split(' ') {
            assert!(is_transient(&error(sqlstate)), "{sqlstate}");
            let reported = Fault::from(error(sqlstate)).report(&name);
            assert!(matches!(reported, DatabaseError::Unavailable(it) if it.is_storage_failure));
        }
        for sqlstate in ["XX000", "58P03", "53400", "23505"] {
            assert!(!is_transient(&error(sqlstate)), "{sqlstate}");
        }
    }

    #[test]
    fn only_the_details_of_an_error_quote_the_definition() {
        let connect = Fault::Connect {
            server: "private:5432".to_owned(),
            error: ConnectError::PasswordMissing,
        };
        for fault in [connect, Fault::Secret("/private/file".to_owned())] {
            let error = fault.report(&DatabaseName::new("ledger").expect("a name"));
            assert!(!error.to_string().contains("private"), "{error}");
            assert!(error.with_details().contains("private"));
        }
    }
}
