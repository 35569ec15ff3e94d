//! Handles the results of a task's commits, and passes unfinished commits to the scheduler.

use oncue_core::canary::canary;
use oncue_core::unit_of_work::Receipt;
use oncue_store::CommitError;

use super::Pipeline;
use crate::queues::event::Event;
use crate::queues::pending::Pending;
use crate::tasks::live::settle::Oversized;
use crate::tasks::live::submitted::{Submitted, leave_in_doubt};
use crate::tasks::open_unit::TakenMessage;
use crate::tasks::task::Task;

impl Pipeline {
    /// Handles the result of committing a unit of work to the store.
    ///
    /// On success, updates the metrics and the history. On failure, returns the unit's messages to
    /// their queues and saves the error.
    pub(super) fn complete(
        &self,
        task: &Task,
        mut submitted: Submitted,
        answer: Result<Receipt, CommitError>,
    ) {
        // If the handler's database transaction has already committed, a failed unit cannot be
        // rolled back. It is handed to the scheduler, which applies it later.
        if answer.is_err()
            && let Some(doubts) = submitted.doubts.take()
        {
            task.stop_at_boundary();
            task.progress.lock().has_progressed = true;
            submitted.count_publishes(task);
            return leave_in_doubt(task, submitted.owner, &submitted.taken, doubts.into());
        }
        for taken in &submitted.taken {
            task.shared.in_flight.clear(taken.in_flight);
        }
        task.memory.return_borrowed(&task.shared);
        match answer {
            Ok(receipt) => {
                submitted.remember(task, &receipt);
                submitted.emit_traces(task);
                submitted.count_publishes(task);
                submitted.count_discards(task);
                *self.exclusive.lock() = None;
                submitted.settle(task);
            }
            Err(error) => {
                task.shared.note_refusal(&error);
                match error {
                    CommitError::Conflict(_) => task.progress.lock().retract_failures(),
                    _ => task.progress.lock().confirm_failures(),
                }
                let places: Vec<_> = submitted.taken.iter().map(TakenMessage::place).collect();
                if !canary("refused-unit-stays-held") {
                    task.shared.store.release(submitted.owner, &places);
                }
                let mut state = self.state.lock();
                if state.refusal.is_none() && matches!(error, CommitError::TooLarge { .. }) {
                    let handled = submitted
                        .taken
                        .iter()
                        .filter(|it| it.is_done && !it.is_reply);
                    state.oversized = handled.map(Oversized::from).collect();
                }
                state.refusal.get_or_insert(error);
            }
        }
    }

    /// Transfers the task's pending commits to the scheduler. Call this when a task is dropped
    /// before it finishes.
    ///
    /// The scheduler waits for each commit. If a commit fails, the scheduler returns its input
    /// messages to their queues.
    pub(crate) fn hand_over(&self, task: &Task) {
        let mut state = self.state.lock();
        let submitted = std::mem::take(&mut state.submitted);
        state.bytes = 0;
        drop(state);
        let mut orphans = Vec::with_capacity(submitted.len());
        for mut unit in submitted {
            unit.count_publishes(task);
            unit.count_discards(task);
            if let Some(doubts) = unit.doubts {
                leave_in_doubt(task, unit.owner, &unit.taken, doubts.into());
                continue;
            }
            let mut places = Vec::new();
            let mut not_tried = Vec::new();
            for taken in &unit.taken {
                task.shared.in_flight.clear(taken.in_flight);
                match taken.disposition {
                    Some(_) => places.push(taken.place()),
                    None => not_tried.push(taken.place()),
                }
            }
            task.shared.store.release(unit.owner, &not_tried);
            orphans.push(Pending {
                commit: unit.commit,
                held: Some((unit.owner, places)),
                spans: Vec::new(),
            });
        }
        if !orphans.is_empty() {
            task.shared.inbox.push(Event::Orphaned(orphans));
        }
    }
}
