//! Converts PostgreSQL client errors into messages that tell an operator what to do.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use oncue_store::cluster::Rejected;
use tokio_postgres::error::{DbError, Severity, SqlState};
use tokio_rustls::rustls;

use crate::tls::hints;

pub(crate) const POOLER: &str = "this host is connected to a connection pooler, which does not \
     preserve the session timeouts that oncue needs; use the PostgreSQL server's own port in \
     --store";

/// Creates an error that retrying cannot fix, and that needs an operator's action.
pub(crate) fn unsupported(what: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::Unsupported, what.into())
}

pub(crate) fn explain(error: tokio_postgres::Error) -> io::Error {
    if let Some(error) = error.as_db_error() {
        let explained = of_server(error);
        // A fatal error, such as a timeout or a shutdown, can also occur after the commit.
        return match error.parsed_severity() {
            Some(Severity::Error) => {
                io::Error::new(explained.kind(), Rejected(explained.to_string()))
            }
            _ => explained,
        };
    }
    let Some(cause) = error.source() else {
        return io::Error::other(error.to_string());
    };
    let inner = cause
        .downcast_ref::<io::Error>()
        .and_then(io::Error::get_ref);
    let text = cause.to_string();
    let tls = inner.and_then(|it| it.downcast_ref());
    if let Some(hint) = tls.and_then(hints::of_handshake) {
        unsupported(hint)
    } else if let Some(hint) = hints::of_login(&text) {
        unsupported(hint)
    } else if let Some(rustls::Error::InvalidCertificate(_)) = tls {
        unsupported(format!(
            "{text}. If the issuer is unknown, ?sslrootcert=FILE must name the self-signed root of \
             the certificate's chain, not an intermediate authority. Otherwise, check that the \
             server has an X.509 version 3 certificate that, with sslmode=verify-full, is valid \
             for the host name in the URL"
        ))
    } else if text.contains("does not support TLS") {
        unsupported(
            "the server has no TLS; set ssl = on in its postgresql.conf, or change sslmode in \
             --store",
        )
    } else if text.contains("require_auth") {
        unsupported(text)
    } else if text.contains("password missing") {
        unsupported(
            "the server asks for a password; give it in the URL, ?password_file=FILE or PGPASSWORD",
        )
    } else {
        io::Error::other(format!("{error}: {text}"))
    }
}

/// Returns whether a PostgreSQL warning may mean that a commit was not replicated to the
/// synchronous standby.
pub(crate) fn puts_commit_in_doubt(warning: &DbError) -> bool {
    // This warning has no SQLSTATE of its own, and its text depends on the server's locale. It is
    // therefore recognised by the PostgreSQL source file that raised it.
    warning.file().is_none_or(|file| file.contains("syncrep"))
}

/// Logs a warning from the server, at most once a minute, because some warnings come with every
/// transaction.
pub(crate) fn log_warning(warning: &DbError) {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_none_or(|last| last.elapsed() >= Duration::from_secs(60)) {
        *last = Some(Instant::now());
        tracing::warn!("the database warns: {}", warning.message());
    }
}

fn of_server(error: &DbError) -> io::Error {
    let message = error.message();
    let (kind, hint) = match *error.code() {
        SqlState::INVALID_PASSWORD | SqlState::INVALID_AUTHORIZATION_SPECIFICATION => (
            ErrorKind::Unsupported,
            "check user and password in --store, and the server's pg_hba.conf",
        ),
        SqlState::INVALID_CATALOG_NAME => (
            ErrorKind::Unsupported,
            "check the database name in --store, or create the database with CREATE DATABASE name \
             OWNER user",
        ),
        SqlState::INSUFFICIENT_PRIVILEGE => (
            ErrorKind::Unsupported,
            "the user needs the CONNECT privilege and its own schema, which you can create with \
             CREATE SCHEMA oncue AUTHORIZATION <role>",
        ),
        SqlState::DUPLICATE_TABLE => (
            ErrorKind::Unsupported,
            "the schema contains other tables; choose an empty schema with ?schema=NAME",
        ),
        SqlState::DISK_FULL => (
            ErrorKind::StorageFull,
            "free some space on the database's disk",
        ),
        SqlState::READ_ONLY_SQL_TRANSACTION => (
            ErrorKind::Other,
            "turn default_transaction_read_only off, or make --store point to the primary server",
        ),
        SqlState::TOO_MANY_CONNECTIONS => (
            ErrorKind::Other,
            "raise the database's connection limit to allow eight connections for each oncue host",
        ),
        SqlState::UNDEFINED_TABLE => (
            ErrorKind::Other,
            "check that --store names the right database and schema. If both are correct, the \
             store's tables are missing, and only then should you restore the whole store from a \
             backup. First try oncue backup FILE on a running host. If that fails, stop the host \
             with SIGTERM and back up its copy with oncue backup FILE --data-dir DIR",
        ),
        _ => return io::Error::other(message),
    };
    io::Error::new(kind, format!("{message}; {hint}"))
}
