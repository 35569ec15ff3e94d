//! Records what happened to each message, such as a commit, a retry or a move, in the message's
//! history.

use oncue_core::lineage::{Event, EventKind};
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::time::Skew;
use oncue_core::trigger::TaskId;
use oncue_core::unit_of_work::Disposition;

use super::ManagerState;

/// The party that decided a message's outcome.
#[derive(Clone, Copy)]
pub(crate) enum Settler {
    /// A handler's task.
    ///
    /// The task's copy of the message has wall-clock timestamps, and the [`Skew`] converts them
    /// back to monotonic time.
    Task(TaskId, Skew),
    Consumer,
    Operator,
    /// The scheduler settled the message, because its delay, lease or time to live ended.
    Timer,
}

impl ManagerState {
    /// Adds a message's outcome to its history. If the message became a dead letter, also notifies
    /// the scheduler.
    pub(crate) fn remember(
        &self,
        queue: &QueueName,
        message: &Message,
        disposition: &Disposition,
        by: Settler,
    ) {
        if let Disposition::Move {
            to,
            record: Some(record),
            ..
        } = disposition
        {
            for origin in record.origins() {
                self.failing.new_dead_letters.add(to, origin);
            }
        }
        let (removal, task, skew) = match by {
            Settler::Task(task, skew) => (EventKind::Handled, Some(task), skew),
            Settler::Consumer => (EventKind::Acknowledged, None, Skew(0)),
            Settler::Operator => (EventKind::Removed, None, Skew(0)),
            Settler::Timer => (EventKind::Expired, None, Skew(0)),
        };
        if let Some(kind) = EventKind::of(disposition, message.attempts.backout_count, removal) {
            self.history
                .note(queue, message, skew, Event::once(kind, self.now(), task));
        }
    }
}
