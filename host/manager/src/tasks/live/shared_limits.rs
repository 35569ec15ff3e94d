//! Handles the limits that several messages share. The calls in a batch share the limits of one
//! unit of work, and a task's units share its `task-deadline`. A failure does not count against a
//! message if earlier messages used up the limit.

use std::sync::atomic::Ordering;

use oncue_core::outcome::Outcome;

use super::session::LiveSession;
use crate::contract::task::CallReport;
use crate::tasks::state::MAX_KEYS;

/// The total size of puts and key-value writes at which a batch of handler calls is committed
/// early, in bytes.
const BATCH_BYTES: u64 = 16 << 20;

/// Returns whether the open unit of work lacks room for the output of another handler call, based
/// on the average of the `calls` made so far.
pub(super) fn is_batch_full(session: &LiveSession, calls: usize) -> bool {
    let unit = session.unit.lock();
    let would_pass = |used: usize, max: usize| used + used / calls > max;
    unit.output_bytes >= BATCH_BYTES
        || would_pass(unit.puts.len(), session.spec.attributes.max_puts as usize)
        || would_pass(unit.reads.len() + unit.writes.len(), MAX_KEYS)
}

/// Returns a reason if the handler call at `index` may have failed only because earlier calls used
/// up the task's deadline or the batch's size limit. The message is then retried as the first
/// message of a new task. Call this before the failed call is rolled back.
#[cold]
pub(super) fn limit_used_by_earlier_calls(
    session: &LiveSession,
    index: usize,
    report: &CallReport,
) -> Option<&'static str> {
    let outcome = session.outcome(&report.end);
    if outcome == Outcome::PastDeadline
        && (index > 0 || session.pipeline.served.load(Ordering::Relaxed) > 0)
        && session.shared.now().since(session.started) >= session.spec.attributes.task_deadline
    {
        return Some(
            "the task reached its task-deadline during a handler call; no failed attempt is \
             counted",
        );
    }
    let unit = session.unit.lock();
    let is_at_a_limit =
        outcome == Outcome::OutputLimit || unit.reads.len() + unit.writes.len() >= MAX_KEYS;
    (index > 0 && is_at_a_limit).then_some(
        "the batch reached a unit of work's limit on puts or state, so this message is retried in \
         a new task; no failed attempt is counted",
    )
}
