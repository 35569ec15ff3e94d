//! Keeps control of a commit, during which PostgreSQL runs the handler's deferred triggers.
//!
//! The triggers must run in the `COMMIT` itself. After `SET CONSTRAINTS ALL IMMEDIATE`, the
//! triggers that their statements queue would fire early, and would see half-finished work.
//!
//! The host's last step is therefore the query of a `WITH HOLD` cursor, which `COMMIT` runs after
//! all deferred triggers. This does not stop a trigger that closes the host's cursor or declares
//! such a cursor of its own.

use std::time::Duration;

use oncue_core::sql::ServerError;

use super::statement::CANCEL_DELAY;
use crate::connection::{Connection, HOST_TIMEOUT, durable_level};
use crate::connector::Backend;
use crate::fault::{Fault, QUERY_CANCELED};
use crate::pool::Pool;
use crate::reply::Reply;
use crate::values::parameter;
use crate::wire::Parameter;

pub(super) const INBOX_CHANGED: &str = "the transaction was rolled back, because a message's row \
    in oncue_inbox was changed; handlers must not write to that table";

const SAVE_ROLE: &str =
    "SELECT pg_catalog.set_config('oncue.role', pg_catalog.current_setting('role'), true)";

/// The query that runs just before `COMMIT` fires the handler's deferred SQL triggers.
///
/// It restores the handler's role for the triggers (see [`SAVE_ROLE`]). It also saves the update
/// count of the table of handled messages (`$1`), so that [`LAST_STEP`] can tell whether a trigger
/// changed that table.
const BEFORE_TRIGGERS: &str = "SELECT pg_catalog.set_config('oncue.inbox_updates',
        pg_catalog.pg_stat_get_xact_tuples_updated($1::pg_catalog.regclass)::pg_catalog.text, true),
    pg_catalog.set_config('role', pg_catalog.current_setting('oncue.role'), true)";

/// The statement that keeps a handler's deferred SQL triggers from tampering with the commit.
///
/// It declares a `WITH HOLD` cursor, because PostgreSQL runs such a cursor's query during `COMMIT`,
/// after the triggers. The query:
///
/// - Reapplies the settings of [`Connection::require_durability`].
/// - Fails the commit if a trigger updated the table of handled messages (`$1`). `$3` is an invalid
///   setting value, which causes the error and appears in its message.
///
/// Updates go undetected if a trigger runs `RESET ALL`, which erases the count saved by
/// [`BEFORE_TRIGGERS`]. The table's own trigger already refuses deletions.
const LAST_STEP: &str = "DECLARE oncue_commit NO SCROLL CURSOR WITH HOLD FOR SELECT
    pg_catalog.set_config('synchronous_commit', $2, true),
    pg_catalog.set_config('client_min_messages',
        CASE WHEN pg_catalog.current_setting('oncue.inbox_updates') NOT IN ('',
            pg_catalog.pg_stat_get_xact_tuples_updated($1::pg_catalog.regclass)::pg_catalog.text)
        THEN $3 ELSE 'warning' END, true)";

/// Buffers statements that switch from the handler's SQL role back to the login role, for the
/// host's own statements. [`queue_commit`] restores the handler's role.
pub(super) fn suspend_role(connection: &mut Connection) -> Result<(), Fault> {
    connection.query(SAVE_ROLE, &[], 0)?;
    connection.command("RESET ROLE")
}

/// Buffers the statements that commit the transaction durably.
///
/// `inbox` names the table of handled messages. The commit fails if a deferred SQL trigger updates
/// that table. `synchronous_commit` is the server's value of that setting.
pub(super) fn queue_commit(
    connection: &mut Connection,
    inbox: Option<&str>,
    synchronous_commit: Option<&str>,
) -> Result<(), Fault> {
    // The commit uses the configured level, or `on` if the level is `off` or unknown. Deferred
    // triggers run with the handler's SQL role.
    let table = || inbox.map_or(Parameter::Null, parameter);
    let level = parameter(durable_level(synchronous_commit));
    // These settings still apply if a trigger closes all cursors.
    connection.require_durability(synchronous_commit)?;
    connection.query(LAST_STEP, &[table(), level, parameter(INBOX_CHANGED)], 0)?;
    connection.query(BEFORE_TRIGGERS, &[table()], 0)?;
    connection.command("COMMIT")?;
    // The commit itself may fail, which must not skip the reset that follows.
    connection.end_group();
    Ok(())
}

/// Returns whether the host failed a commit because a deferred trigger updated the inbox table.
/// That table records processed messages, and only the host may write to it.
pub(super) fn has_changed_inbox(error: &ServerError) -> bool {
    error.message.contains(INBOX_CHANGED)
}

/// Sends the buffered `COMMIT` and reads the response. `backend` is the server session that runs
/// the transaction.
///
/// PostgreSQL does not apply `statement_timeout` to `COMMIT`, so this function cancels a commit
/// that exceeds the timeout. A commit that is waiting for replication to a standby is not
/// cancelled.
pub(super) async fn send_commit(
    pool: &Pool,
    backend: Backend,
    connection: &mut Connection,
    reply: &mut Reply,
) -> Result<(), Fault> {
    let limit = Duration::from_millis(pool.attributes.statement_timeout) + CANCEL_DELAY;
    match connection.send(reply, limit).await {
        Err(Fault::Timeout(_)) => {}
        done => return done,
    }
    // Cancelling the wait would make the commit visible before it is replicated. If the request
    // hits the wait nevertheless, the server's warning puts the commit in doubt.
    let cancels = !pool.waits_for_standby(backend).await;
    if cancels && !connection.cancel().await? {
        return Err(Fault::Timeout(limit));
    }
    if !connection.read_within(reply, HOST_TIMEOUT).await? {
        return Err(Fault::Timeout(limit + HOST_TIMEOUT));
    }
    if let Some(error) = &mut reply.error
        && cancels
        && error.sqlstate == QUERY_CANCELED
    {
        error.message = "the commit and its deferred triggers exceeded the statement-timeout; \
            make the triggers faster, or raise statement-timeout"
            .to_owned();
    }
    Ok(())
}
