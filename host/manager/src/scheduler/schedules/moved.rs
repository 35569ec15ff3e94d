//! Hands a schedule's progress to the new home of a queue that moves.
//!
//! Away from the home, a manager skips each run by its own clock. If that clock is ahead, it may
//! have skipped a run that the old home has not made yet.

use oncue_core::names::QueueName;
use oncue_core::schedule::Position;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::RecordKind;

use super::Schedules;
use super::stored::row_name;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::row;
use crate::scheduler::staged::Staged;

impl Schedules {
    /// Returns the time up to which the runs of the queue's schedule are complete.
    pub(crate) fn done_until(&self, queue: &QueueName) -> Option<Timestamp> {
        self.entries.get(queue).map(|entry| entry.position.last)
    }
}

impl Manager {
    /// Continues the schedule of an arriving queue after `last`, which its old home has reported.
    pub(in crate::scheduler) fn adopt_schedule(
        &self,
        queue: QueueName,
        last: Timestamp,
    ) -> Staged<()> {
        let record = self.shared.homes.move_of(&queue);
        let is_arriving = record.is_some_and(|it| it.phase.is_arriving());
        if !is_arriving || self.schedules.done_until(&queue).is_none() {
            return Staged::nothing();
        }
        let position = Position::at(last);
        let rows = vec![row(RecordKind::Host, &row_name(&queue), &position)];
        Staged::write(rows).after(move |manager, _| {
            let entry = manager.cx.catalog.queues.get(&queue);
            if let Some(schedule) = entry.and_then(|it| it.attributes.schedule.as_deref()) {
                let wall = manager.shared.wall();
                manager.schedules.restore(&queue, schedule, position, wall);
            }
        })
    }
}
