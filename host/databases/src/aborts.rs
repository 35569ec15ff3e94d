//! The rules for which actions abort a transaction and which make it usable again. The playback of
//! recorded SQL applies them too, so that a handler's test fails where production would.

use oncue_core::sql::SqlAction;

use crate::guard::{self, Statement};

/// Returns whether a failure of the action aborts the transaction.
///
/// It does not for a bare `BEGIN` or `COMMIT`, or for ending a nested transaction that was never
/// begun. These actions would not fail in PostgreSQL, and refusing them loses no work.
#[must_use]
pub fn aborts_on_failure(action: &SqlAction) -> bool {
    match action {
        SqlAction::Begin => true,
        SqlAction::Commit | SqlAction::Rollback => false,
        SqlAction::Query { statement, .. } => {
            let word = statement.trim().trim_end_matches(';');
            !word.eq_ignore_ascii_case("BEGIN") && !word.eq_ignore_ascii_case("COMMIT")
        }
    }
}

/// Returns whether the action rolls back to a savepoint. An aborted transaction accepts no other.
#[must_use]
pub fn is_rollback(action: &SqlAction) -> bool {
    match action {
        SqlAction::Rollback => true,
        SqlAction::Begin | SqlAction::Commit => false,
        SqlAction::Query { statement, .. } => {
            matches!(guard::check(statement), Ok(Statement::RollbackTo(_)))
        }
    }
}
