//! The calls of a batch share the limits of one unit, and the units of a task its `task-deadline`.
//! No message is charged for what those before it have used.

use std::sync::atomic::Ordering;

use oncue_core::outcome::Outcome;

use super::session::TaskSession;
use super::state::MAX_KEYS;
use crate::contract::task::CallReport;

/// Bytes of puts and state at which a batch is committed early; the rest is taken again.
const BATCH_BYTES: u64 = 16 << 20;

impl TaskSession {
    /// Whether the open unit lacks room for one more call like the `calls` that it holds.
    pub(super) fn is_batch_full(&self, calls: usize) -> bool {
        let unit = self.unit.lock();
        let would_pass = |used: usize, max: usize| used + used / calls > max;
        unit.output_bytes >= BATCH_BYTES
            || would_pass(unit.puts.len(), self.spec.attributes.max_puts as usize)
            || would_pass(unit.reads.len() + unit.writes.len(), MAX_KEYS)
    }

    /// Why the failed call at `index` of its batch may have failed for others. As the first of the
    /// next task it has all limits to itself. Asked before the call is undone.
    #[cold]
    pub(super) fn used_up_by_others(
        &self,
        index: usize,
        report: &CallReport,
    ) -> Option<&'static str> {
        let outcome = self.outcome(&report.end);
        if outcome == Outcome::PastDeadline
            && (index > 0 || self.served.load(Ordering::Relaxed) > 0)
            && self.shared.now().since(self.started) >= self.spec.attributes.task_deadline
        {
            return Some("task-deadline was over in the midst of a call; not charged");
        }
        let unit = self.unit.lock();
        let is_at_a_limit =
            outcome == Outcome::OutputLimit || unit.reads.len() + unit.writes.len() >= MAX_KEYS;
        (index > 0 && is_at_a_limit)
            .then_some("the batch reached a limit of its unit in the midst of a call; not charged")
    }
}
