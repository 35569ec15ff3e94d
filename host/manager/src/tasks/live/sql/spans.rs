//! Adds a span for each SQL statement to the trace of the handler's call.

use oncue_core::names::DatabaseName;
use oncue_core::sql::{SqlAction, SqlError};

use crate::contract::database::DatabaseError;
use crate::observe::traces::Statement;
use crate::tasks::task::Task;

/// The SQL keywords that may name a statement's trace span. If a statement starts with any other
/// word, that word is not used, because it could be data from a message.
const OPERATIONS: [&str; 7] = [
    "SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "CALL",
];

/// The span of a running statement.
pub(super) struct StatementSpan {
    operation: Option<&'static str>,
    began: u64,
}

impl StatementSpan {
    /// Begins a span, unless tracing is off or the action is not a statement.
    pub(super) fn begin(task: &Task, action: &SqlAction) -> Option<Self> {
        let (Some(_), SqlAction::Query { statement, .. }) = (&task.shared.tracer, action) else {
            return None;
        };
        let word = statement.split_whitespace().next().unwrap_or_default();
        Some(Self {
            operation: (OPERATIONS.into_iter()).find(|known| known.eq_ignore_ascii_case(word)),
            began: task.shared.trace_time(),
        })
    }

    pub(super) fn end(self, task: &Task, database: &DatabaseName, error: Option<&DatabaseError>) {
        let error = error.map(|error| match error {
            DatabaseError::Statement(SqlError::Server(error)) => error.sqlstate.as_str(),
            DatabaseError::Statement(_) => "refused",
            DatabaseError::Conflict(_) => "conflict",
            DatabaseError::Unavailable(_) => "unavailable",
        });
        let statement = Statement {
            database: database.clone(),
            operation: self.operation,
            error: error.map(str::to_owned),
        };
        let ended = task.shared.trace_time();
        if let Some(trace) = &mut task.unit.lock().trace {
            trace.queried(statement, self.began, ended);
        }
    }
}
