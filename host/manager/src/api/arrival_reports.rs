//! Commits a received batch, and reports its effects even if the sender disconnects meanwhile.

use oncue_core::unit_of_work::Unit;
use oncue_store::CommitError;

use super::arrivals::Arrivals;
use crate::queues::ManagerState;
use crate::scheduler::dead_letter_alarms::ReceivedDeadLetters;

/// Reports a batch when it is dropped.
struct Report<'a> {
    shared: &'a ManagerState,
    batch: Option<(Arrivals<'a>, ReceivedDeadLetters)>,
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        if let Some((arrivals, dead_letters)) = self.batch.take() {
            arrivals.count();
            dead_letters.report(self.shared);
        }
    }
}

/// Commits `unit`, and updates the metrics, log and alarms for `arrivals` unless the commit fails.
pub(super) async fn commit_and_report(
    shared: &ManagerState,
    mut unit: Unit,
    arrivals: Arrivals<'_>,
) -> Result<(), CommitError> {
    let dead_letters = ReceivedDeadLetters::record(shared, &mut unit);
    unit.writes.extend(arrivals.report_late());
    // Cancelling the request does not cancel the commit, and a resent batch is not examined again.
    let batch = Some((arrivals, dead_letters));
    let mut report = Report { shared, batch };
    let result = shared.store.commit(unit).await;
    report.batch.take_if(|_| result.is_err());
    result.map(drop)
}
