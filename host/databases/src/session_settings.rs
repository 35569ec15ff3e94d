//! Refuses a server session whose settings `DISCARD ALL` would change.
//!
//! A pooler's `connect_query` creates such sessions. Only the first unit of work would have the
//! settings, and the pooler's other clients would lose them too. PostgreSQL does not list custom
//! settings such as `app.tenant`, so those are not found.

use std::collections::HashSet;

use oncue_core::sql::Rows;
use parking_lot::Mutex;

use crate::connection::{Connection, HOST_TIMEOUT, text};
use crate::connector::Backend;
use crate::fault::Fault;

/// The maximum number of server sessions that are remembered as checked.
const REMEMBERED: usize = 4096;

/// The query for the current role and the name of a changed setting. It leaves out the settings
/// that the host sets in each transaction, and those that poolers set for every client.
const CHANGED: &str = "SELECT current_user::text, min(name) FROM pg_catalog.pg_settings
    WHERE source = 'session' AND setting IS DISTINCT FROM reset_val AND name NOT IN (
        'application_name', 'array_nulls', 'client_encoding', 'client_min_messages', 'DateStyle',
        'extra_float_digits', 'idle_in_transaction_session_timeout', 'IntervalStyle',
        'statement_timeout', 'transaction_deferrable', 'transaction_isolation',
        'transaction_read_only')";

/// The server sessions of one database that have passed the check. A pooler can put a new session
/// behind an open connection at any time, but the check is too slow for every transaction.
#[derive(Default)]
pub(crate) struct CheckedSessions(Mutex<HashSet<(usize, i64)>>);

impl CheckedSessions {
    /// Checks the session of an open transaction, unless it has passed the check before.
    pub(crate) async fn check(
        &self,
        connection: &mut Connection,
        backend: &Backend,
    ) -> Result<(), Fault> {
        let session = (backend.server, backend.process);
        if self.0.lock().contains(&session) {
            return Ok(());
        }
        queue(connection)?;
        judge(&connection.run(HOST_TIMEOUT).await?)?;
        let mut checked = self.0.lock();
        if checked.len() >= REMEMBERED {
            checked.clear();
        }
        checked.insert(session);
        Ok(())
    }
}

/// Checks the session of a new connection. The caller must close the connection if this fails.
pub(crate) async fn check_new(connection: &mut Connection) -> Result<(), Fault> {
    connection.command("BEGIN")?;
    queue(connection)?;
    let results = connection.run(HOST_TIMEOUT).await?;
    // A refused session stays in its transaction, so that a pooler closes the session instead of
    // offering it to the next connection.
    judge(results.get(1..).unwrap_or_default())?;
    connection.command("ROLLBACK")?;
    connection.run(HOST_TIMEOUT).await.map(drop)
}

fn queue(connection: &mut Connection) -> Result<(), Fault> {
    connection.query(CHANGED, &[], 0)?;
    // The role is not listed among the settings.
    connection.command("RESET ROLE")?;
    connection.query("SELECT current_user::text", &[], 0)
}

/// Fails if the results of the statements of [`queue`] show a change.
fn judge(results: &[Rows]) -> Result<(), Fault> {
    if text(results.first(), 0)? != text(results.get(2), 0)? {
        return Err(Fault::SessionSetting("role".to_owned()));
    }
    match text(results.first(), 1)? {
        Some(name) => Err(Fault::SessionSetting(name)),
        None => Ok(()),
    }
}
