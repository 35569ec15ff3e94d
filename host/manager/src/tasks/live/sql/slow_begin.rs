//! Excuses a handler call whose deadline passed while the host was beginning its transaction.
//!
//! An at-least-once transaction begins at the handler's first statement, so a database that does
//! not respond uses up the handler's time. A deadline that passes during a statement is not
//! excused, because the statement itself may be slow.

use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::quantity::format_duration;

use super::SqlWork;
use crate::contract::task::CallReport;
use crate::queues::event::Event;
use crate::tasks::task::Task;

impl SqlWork {
    /// Handles a handler call that timed out while a database transaction was starting. Asks the
    /// scheduler to check the database, and normally changes `report` so that the handler is not
    /// blamed.
    ///
    /// Call this before the failed call is rolled back.
    pub(in crate::tasks::live) async fn excuse_slow_begin(
        &self,
        task: &Task,
        report: &mut CallReport,
    ) {
        let beginning = self.state.lock().await.transactions.beginning.take();
        let is_late = task.outcome(&report.end) == Outcome::PastDeadline;
        let Some((database, since)) = beginning.filter(|_| is_late) else {
            return;
        };
        let (shared, limits) = (&task.shared, &task.spec.attributes);
        shared.inbox.push(Event::DatabaseFailed(database.clone()));
        let waited = shared.now().since(since);
        let input = task.unit.lock().input;
        // A handler that used most of its time itself must not be retried forever.
        if waited >= limits.deadline.min(limits.task_deadline) / 2
            || input.is_none_or(|message| shared.databases.excuse(message))
        {
            let why = format!(
                "database \"{database}\": the handler's deadline passed after it had waited \
                 {waited} for a transaction to begin; check the network, the server and any \
                 connection pooler",
                waited = format_duration(waited)
            );
            super::log_interruption(task, &database, &why);
            report.end = CallEnd::HostFailed(self.interrupted(why).to_string());
        }
    }
}
