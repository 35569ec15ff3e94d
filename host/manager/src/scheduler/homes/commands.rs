//! Executes the commands that move queues between queue managers. Every step of a move is a
//! command, so it is validated against all earlier commands and completes even if its caller has
//! disconnected.

use std::sync::Arc;

use oncue_core::alarm::Alarm;
use oncue_core::definition::Change;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::RecordKind;
use oncue_store::Recovered;

use super::output_homes::output_homes;
use super::{MoveRow, ROW_PREFIX, holds, mover, note_shipment};
use crate::contract::error::ApiError;
use crate::contract::home::HomeOrder;
use crate::queues::homes::Moving;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::{host_rows, read, row};
use crate::scheduler::staged::{Staged, answering, at_once};

impl Manager {
    pub(crate) fn home_command(&mut self, order: HomeOrder, now: Timestamp) -> Staged<()> {
        let (homes, cx, targets) = (&mut self.homes, &mut self.cx, &self.targets);
        match order {
            HomeOrder::Move(queue, order, agreement, answer) => {
                answering(self.order_move(&queue, order, agreement, now), answer)
            }
            HomeOrder::Users(queue, answer) => {
                if let Some(row) = homes.without_lifted_safeguards(&cx.catalog, targets, &queue) {
                    let why = "the move is saving its progress".to_owned();
                    let staged = self.stage_move(&queue, row, None, now);
                    return answering(Ok(staged.then(|_, _| Ok(Some(why)))), answer);
                }
                let wait = homes.wait_before_step(cx, targets, &self.schedules, &queue);
                if matches!(wait, Ok(None))
                    && let Some(row) = homes.with_transfer_begun(&queue)
                {
                    let staged = self.stage_move(&queue, row, None, now);
                    return answering(Ok(staged.then(|_, _| Ok(None))), answer);
                }
                answering(wait.map(at_once), answer)
            }
            HomeOrder::ScheduledUntil(queue, answer) => {
                answering(Ok(at_once(self.schedules.done_until(&queue))), answer)
            }
            HomeOrder::OutputHomes(queue, answer) => {
                let entry = cx.catalog.queue(&queue);
                let homes = entry.and_then(|it| output_homes(&cx.catalog, it));
                answering(homes.map(at_once), answer)
            }
            HomeOrder::AdoptSchedule(queue, last, answer) => {
                answering(Ok(self.adopt_schedule(queue, last)), answer)
            }
            HomeOrder::Advance(queue, before, part, phase, answer) => {
                answering(self.advance_move(&queue, before, part, phase, now), answer)
            }
            HomeOrder::Check(queue, from, needs, answer) => {
                let fits = homes.check_arrival(&cx.catalog, targets, &queue, &from, &needs);
                answering(Ok(at_once(fits)), answer)
            }
            HomeOrder::Step(queue, theirs, step, answer) => {
                answering(Ok(self.arrival_step(&queue, theirs, step, now)), answer)
            }
            HomeOrder::Disputed(by, queues) => {
                homes.note_disputes(cx, by, queues, now);
                self.stage_confirmed_homes()
            }
        }
    }

    /// Prepares the write that stores the progress of a queue's move between managers. If `home` is
    /// given, the same write makes that manager the one that stores the queue.
    pub(super) fn stage_move(
        &mut self,
        queue: &QueueName,
        new: MoveRow,
        home: Option<ManagerName>,
        now: Timestamp,
    ) -> Staged<()> {
        let entry = self.cx.catalog.queues.get(queue);
        let altered = entry.zip(home).map(|(entry, home)| {
            let mut definition = entry.definition.clone();
            Arc::make_mut(&mut definition.overlay).home = Some(Change::Set(Some(home)));
            (queue.clone(), definition)
        });
        let mut staged = self.stage_definitions(Vec::new(), Vec::from_iter(altered), now);
        let name = format!("{ROW_PREFIX}{queue}");
        staged.unit.records.push(row(RecordKind::Host, &name, &new));
        let queue = queue.clone();
        staged.after(move |manager, now| manager.install_move(&queue, new, now))
    }

    pub(super) fn install_move(&mut self, queue: &QueueName, new: MoveRow, now: Timestamp) {
        self.install_hold(queue, new.is_unconfirmed, now);
        if self.homes.claims.inherited.remove(queue) && !new.is_unconfirmed {
            // An operator has chosen a home, and the next comparison checks that choice.
            self.cx
                .set_queue_alarm(queue, Alarm::HomeDisputed, None, now);
        }
        let current = new.current.clone();
        let sent_run = new.settings.as_ref().and_then(|it| it.sent_run);
        note_shipment(
            &self.shared,
            queue,
            new.shipped_to.clone().zip(new.shipment),
        );
        self.homes.rows.insert(queue.clone(), new);
        let mut moves = self.shared.homes.moves.write();
        let mut before = moves.remove(queue);
        if let Some(record) = current.clone() {
            let askers = before.as_mut().map(|it| std::mem::take(&mut it.askers));
            let moving = Moving {
                sent_run: sent_run.filter(|_| !record.phase.is_arriving()),
                record,
                hindrance: None,
                since: now,
                askers: askers.unwrap_or_default(),
            };
            moves.insert(queue.clone(), moving);
        }
        drop(moves);
        self.cx
            .set_queue_alarm(queue, Alarm::MoveStalled, None, now);
        let phase = current.as_ref().map(|it| it.phase);
        if phase == before.as_ref().map(|it| it.record.phase) {
            return;
        }
        self.homes.flush_ends.remove(queue);
        let is_user = |task: &_| phase.is_some_and(|phase| holds::uses(task, queue, phase));
        self.cx.tasks.stop_where(is_user);
        self.evaluate_all();
        self.cx.ready.push(queue);
        self.shared.homes.changed.notify_waiters();
        if let Some(state) = self.shared.queue_state(queue) {
            state.arrivals.notify_waiters();
            tracing::info!(%queue, "{}", self.shared.home_view(&state).sentence);
        }
        match current {
            Some(new) if before.is_none() && !new.phase.is_arriving() => {
                let entry = self.cx.catalog.queues.get(queue);
                let has_consumers = entry.is_some_and(|it| self.cx.consumed.contains(it));
                mover::spawn(&self.shared, queue, new.id, has_consumers);
            }
            Some(_) => {}
            None => {
                self.homes.restarted.remove(queue);
                self.cx.announce("queue", queue.as_str(), now);
            }
        }
    }

    pub(crate) fn recover_moves(&mut self, recovered: &Recovered) -> Result<(), ApiError> {
        for (queue, name, bytes) in host_rows::<QueueName>(recovered, ROW_PREFIX) {
            let mut stored: MoveRow = read(RecordKind::Host, name, bytes)?;
            if let Some(record) = &stored.current {
                self.homes.restarted.insert(queue.clone(), record);
                if record.messages > 0 && record.phase.is_arriving() {
                    // An earlier release did not record the time of a part.
                    let by_now = (record.other.clone(), self.shared.now());
                    stored.received.get_or_insert(by_now);
                }
            }
            self.install_move(&queue, stored, self.stats.started);
        }
        Ok(())
    }
}
