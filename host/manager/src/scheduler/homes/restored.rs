//! Holds the queues of which a restored or repaired store claims to be the home.
//!
//! The store may lack the record that such a queue has moved away. Its messages are then copies.
//! The hold begins at the first start, because handlers would consume the copies before any
//! comparison could end. It lasts until no other manager claims the queue, or an operator forces a
//! home. Puts and removals stay possible.

use oncue_core::alarm::Alarm;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::RecordKind;

use super::claims::is_claimed;
use super::{HomeTable, ROW_PREFIX, STALLED};
use crate::queues::homes::unconfirmed;
use crate::scheduler::context::Context;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::row;
use crate::scheduler::staged::Staged;

impl Manager {
    /// Prepares a commit that suspends queues until the other managers confirm that this manager
    /// still owns them. Does nothing if there is no other manager.
    ///
    /// Call this after a restore or a loss of commits, because the store may have forgotten that a
    /// queue moved away.
    pub(crate) fn stage_unconfirmed_homes(&self) -> Staged<()> {
        // Only queues whose `home` attribute names this manager are suspended.
        let channels = self.shared.channels.all();
        if channels
            .iter()
            .all(|it| it.name.as_str() == self.shared.name)
        {
            return Staged::nothing();
        }
        let queues = self.cx.catalog.queues.iter();
        let claimed = queues.filter(|entry| is_claimed(&self.shared, entry));
        self.stage_holds(claimed.map(|entry| entry.name.clone()).collect(), true)
    }

    /// Prepares a commit that resumes the queues that were suspended after a restore from a backup.
    ///
    /// A queue may have moved to another manager since the backup was taken. It therefore resumes
    /// only after all other managers have responded and none disputes its ownership.
    pub(super) fn stage_confirmed_homes(&self) -> Staged<()> {
        let claims = &self.homes.claims;
        let mut queues = Vec::from_iter(self.shared.homes.unconfirmed.read().iter().cloned());
        if queues.is_empty() || claims.silent_manager(&self.shared).is_some() {
            return Staged::nothing();
        }
        queues.retain(|queue| !claims.is_disputed(queue));
        self.stage_holds(queues, false)
    }

    fn stage_holds(&self, queues: Vec<QueueName>, is_held: bool) -> Staged<()> {
        let (mut records, mut rows) = (Vec::new(), Vec::new());
        for queue in queues {
            let mut new = self.homes.row(&queue);
            new.is_unconfirmed = is_held;
            records.push(row(RecordKind::Host, &format!("{ROW_PREFIX}{queue}"), &new));
            rows.push((queue, new));
        }
        Staged::write(records).after(move |manager, now| {
            for (queue, new) in rows {
                manager.install_move(&queue, new, now);
            }
        })
    }

    /// Suspends `queue` in memory if `is_held` is true, and resumes it otherwise. Call this after
    /// the new state has been committed.
    ///
    /// This suspension follows a restore from a backup. It lasts until the other managers confirm
    /// that this manager still owns the queue.
    pub(super) fn install_hold(&mut self, queue: &QueueName, is_held: bool, now: Timestamp) {
        let held = &self.shared.homes.unconfirmed;
        if is_held {
            held.write().insert(queue.clone());
            self.homes.claims.check_now(now);
            return;
        }
        let was_held = held.write().remove(queue);
        if was_held {
            self.cx
                .set_queue_alarm(queue, Alarm::HomeDisputed, None, now);
            self.evaluate_all();
        }
    }
}

impl HomeTable {
    /// Raises an alarm for each queue that has been suspended for too long after a restore. Such a
    /// queue is waiting for the other managers to confirm that it has not moved away.
    pub(super) fn check_unconfirmed(&mut self, cx: &mut Context, now: Timestamp) {
        let queues = Vec::from_iter(cx.shared.homes.unconfirmed.read().iter().cloned());
        if queues.is_empty() {
            return;
        }
        self.claims.check_soon(now);
        if now.since(*self.unconfirmed_since.get_or_insert(now)) < STALLED {
            return;
        }
        let silent = self.claims.silent_manager(&cx.shared);
        let cause = silent.map(|it| format!("queue manager \"{it}\" has not responded, and "));
        let cause = cause.unwrap_or_default();
        for queue in queues.iter().filter(|it| !self.claims.is_disputed(it)) {
            let text = format!("{cause}{}", unconfirmed(queue).message);
            cx.set_queue_alarm(queue, Alarm::HomeDisputed, Some(text), now);
        }
    }
}
