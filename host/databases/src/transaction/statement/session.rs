//! Keeps the settings of one nested transaction or handler call from affecting another.
//!
//! To the handler, these look like separate transactions, but PostgreSQL sees only one.

use oncue_core::sql::SqlError;
use oncue_manager::contract::database::CallSavepoint;

use super::super::{Failure, OpenTransaction};
use crate::connection::text;
use crate::guard::{self, Refusal, SessionChange};
use crate::savepoints::Owner;
use crate::values::parameter;

/// The query for the name of a deferrable trigger on a table to which this transaction has written.
/// The internal triggers of foreign keys and unique constraints do not depend on settings.
const DEFERRED_TRIGGER: &str = "SELECT pg_catalog.min(tgname::pg_catalog.text)
    FROM pg_catalog.pg_trigger WHERE tgdeferrable AND NOT tgisinternal AND tgenabled <> 'D'
    AND tgrelid IN (SELECT relation FROM pg_catalog.pg_locks
        WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock')";

/// The query for the name of a temporary table that a real commit would have dropped or emptied.
///
/// The catalog does not record a table's `ON COMMIT` action, so the query looks for a stored
/// function that contains both that clause and the table's name. A function with dynamic SQL need
/// not contain the name, unless `$1` reports that the handler may have created the table itself.
const STALE_TABLE: &str = "SELECT pg_catalog.min(relname::pg_catalog.text) FROM pg_catalog.pg_class
    WHERE pg_catalog.pg_my_temp_schema() <> 0 AND relnamespace = pg_catalog.pg_my_temp_schema()
    AND relkind IN ('r', 'p') AND EXISTS (SELECT FROM pg_catalog.pg_proc p WHERE p.oid >= 16384
        AND prosrc ~* 'on[[:space:]]+commit[[:space:]]+(drop|delete)'
        AND (NOT $1 AND prosrc ~* 'execute' OR prosrc ~* pg_catalog.concat('[^[:alnum:]_]',
            pg_catalog.regexp_replace(relname, '[^[:alnum:]_]', '.', 'g'), '[^[:alnum:]_]'))
        OFFSET 0)";

/// The largest size of the result of [`DEFERRED_TRIGGER`] or [`STALE_TABLE`], in bytes.
const NAME_BYTES: usize = 128;

impl OpenTransaction {
    /// Records how a statement changes the session, or refuses the statement if a setting would
    /// apply to other work than it does in separate transactions.
    pub(super) async fn check_settings(&mut self, statement: &str) -> Result<(), Failure> {
        self.refuse_if_aborted()?;
        // The old value cannot be restored, because deferred triggers may still read the setting.
        if self.savepoints.has_stale_setting() {
            return Err(refused(&Refusal::AfterLocalSetting));
        }
        if self.session.needs_table_check
            && self.session.has_statements
            && let Some(refusal) = self.unfinished_commit().await?
        {
            return Err(refused(&refusal));
        }
        self.session.needs_table_check = false;
        self.session.has_statements = true;
        let Some(change) = guard::session_change(statement) else {
            return Ok(());
        };
        self.session.is_changed = true;
        self.session.has_own_objects |= change == SessionChange::Other;
        if change == SessionChange::Setting
            && self.session.has_finished_work
            && let Some(trigger) = self.deferred_trigger().await?
        {
            return Err(refused(&Refusal::BeforeDeferredTrigger(trigger)));
        }
        if self.savepoints.find(&Owner::Nested).is_some() && guard::makes_local_setting(statement) {
            self.savepoints.note_local_setting();
        }
        Ok(())
    }

    /// Returns a refusal if a real commit would have done more than the nested one did, by dropping
    /// or emptying a temporary table or by running a deferred trigger.
    async fn unfinished_commit(&mut self) -> Result<Option<Refusal>, Failure> {
        let has_own_objects = parameter(self.session.has_own_objects);
        let connection = self.for_call()?;
        let earlier = connection.queued();
        let query = format!("SELECT ({STALE_TABLE}), ({DEFERRED_TRIGGER})");
        connection.query(&query, &[has_own_objects], 0)?;
        let reply = self.exchange(earlier, 2 * NAME_BYTES).await?;
        let table = text(reply.results.last(), 0)?.map(Refusal::AfterTemporaryTable);
        let trigger = text(reply.results.last(), 1)?.map(Refusal::AfterDeferredTrigger);
        Ok(table.or(trigger))
    }

    /// Returns the name of a trigger that may be waiting to run at the commit.
    async fn deferred_trigger(&mut self) -> Result<Option<String>, Failure> {
        let connection = self.for_call()?;
        let earlier = connection.queued();
        connection.query(DEFERRED_TRIGGER, &[], 0)?;
        let reply = self.exchange(earlier, NAME_BYTES).await?;
        Ok(text(reply.results.last(), 0)?)
    }
}

/// The facts about a transaction's earlier statements that later statements are checked against.
#[derive(Default)]
pub(in crate::transaction) struct SessionHistory {
    /// Whether a statement has changed a setting or created a temporary object.
    pub(in crate::transaction) is_changed: bool,
    /// Whether a nested transaction has committed, or an earlier call of the batch has succeeded.
    pub(super) has_finished_work: bool,
    /// Whether an outermost nested transaction has committed since the call's last statement.
    pub(super) needs_table_check: bool,
    /// Whether a statement's own text may have created a temporary object.
    has_own_objects: bool,
    has_statements: bool,
}

impl SessionHistory {
    /// Records that a handler call has begun or ended.
    pub(in crate::transaction) fn note_call(&mut self, change: CallSavepoint) {
        self.has_finished_work = self.has_statements;
        self.needs_table_check = false;
        // On a host, such a call is the last of its transaction. Handler tests continue in the same
        // transaction, and their next call must be checked as if it had a new one.
        if change == CallSavepoint::Release && self.is_changed {
            *self = Self::default();
        }
    }
}

fn refused(refusal: &Refusal) -> Failure {
    SqlError::Refused(refusal.to_string()).into()
}
