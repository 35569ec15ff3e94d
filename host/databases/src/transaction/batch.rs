//! Keeps the settings that a stored function makes from reaching other calls of a batch.
//!
//! The host cannot detect such settings, because PostgreSQL does not list custom ones. It therefore
//! resets all settings between calls.

use super::OpenTransaction;
use super::begin::queue_settings;
use crate::fault::Fault;

/// The query for whether the database has a trigger that can run at the commit. Such a trigger
/// would see the settings of a batch's last call, so each message needs its own transaction.
pub(super) const HAS_DEFERRABLE_TRIGGER: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_trigger
    WHERE tgdeferrable AND NOT tgisinternal AND tgenabled <> 'D')";

/// The state of a transaction that several handler calls may share.
pub(super) struct Batch {
    /// The idle-in-transaction timeout, in milliseconds.
    pub(super) idle_limit: u64,
    pub(super) has_deferrable_trigger: bool,
    /// Whether a call has used the connection since the settings were last reset.
    pub(super) needs_reset: bool,
}

impl OpenTransaction {
    /// Queues the statements that restore the role and settings with which the transaction began.
    /// They must precede the next call's savepoint, or a rollback would undo them.
    pub(super) fn reset_settings(&mut self) -> Result<(), Fault> {
        let Some(batch) = self.batch.as_mut().filter(|it| it.needs_reset) else {
            return Ok(());
        };
        batch.needs_reset = false;
        let timeout = self.lease.pool.attributes.statement_timeout;
        let connection = self.lease.connection()?;
        connection.command("RESET ROLE")?;
        connection.command("RESET ALL")?;
        queue_settings(connection, timeout, batch.idle_limit)
    }
}
