//! Homes on the loop. Every step of a move is an order, so it is checked against all before it and
//! is finished even if whoever asked has left. The rules are [`oncue_core::home`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::alarm::Alarm;
use oncue_core::definition::Change;
use oncue_core::home::{Move, Safeguards};
use oncue_core::message::Sequence;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Recovered;
use serde::{Deserialize, Serialize};

use super::main_loop::Manager;
use super::orders::answering;
use super::rows::row;
use super::staged::Staged;
use crate::contract::error::ApiError;
use crate::contract::home::{HomeOrder, Shipped};
use crate::queues::homes::Moving;
use crate::queues::own_name;

mod arriving;
mod claims;
mod holds;
mod leaving;
mod mover;
mod safeguards;
mod strays;

pub(crate) use mover::call;

const ROW_PREFIX: &str = "move/";

/// Moves of one manager at a time. Each has a part in memory.
const MAX_MOVES: usize = 64;

/// A move that does not get on for so long raises an alarm.
const STALLED: Millis = 60_000;

/// What is kept of a queue that moves or has moved.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct MoveRow {
    current: Option<Move>,
    /// Moves to this manager that have ended.
    turn: u64,
    /// The last part that has arrived, while the sender may still have it too.
    last: Vec<Shipped>,
    /// Where the last move went, if it was one from here.
    shipped_to: Option<ManagerName>,
    /// Those that the queue had when its last move from here began.
    safeguards: Safeguards,
}

#[derive(Default)]
pub(crate) struct HomeTable {
    rows: BTreeMap<QueueName, MoveRow>,
    /// Of a queue whose move waits for a channel: all that it waits for has a lower sequence.
    flush_ends: BTreeMap<QueueName, Sequence>,
    claims: claims::Claims,
    /// The store has been asked to keep this manager's name.
    is_name_kept: bool,
}

impl HomeTable {
    fn row(&self, queue: &QueueName) -> MoveRow {
        self.rows.get(queue).cloned().unwrap_or_default()
    }

    /// What goes with a queue that is deleted.
    pub(crate) fn deletion(&self, queue: &QueueName) -> Option<RecordChange> {
        self.rows.contains_key(queue).then(|| RecordChange {
            kind: RecordKind::Host,
            name: format!("{ROW_PREFIX}{queue}"),
            value: None,
        })
    }
}

fn at_once<T: Send + 'static>(value: T) -> Staged<T> {
    Staged::nothing().then(|_, _| Ok(value))
}

impl Manager {
    pub(super) fn home_order(&mut self, order: HomeOrder, now: Timestamp) -> Staged<()> {
        match order {
            HomeOrder::Move(queue, order, agreement, answer) => {
                answering(self.order_move(&queue, order, agreement, now), answer)
            }
            HomeOrder::Users(queue, answer) => {
                answering(self.wait_before_step(&queue).map(at_once), answer)
            }
            HomeOrder::Advance(queue, before, part, phase, answer) => {
                answering(self.advance_move(&queue, before, part, phase, now), answer)
            }
            HomeOrder::Check(queue, from, needs, answer) => answering(
                Ok(at_once(self.check_arrival(&queue, &from, &needs))),
                answer,
            ),
            HomeOrder::Step(queue, theirs, step, answer) => {
                answering(Ok(self.arrival_step(&queue, theirs, step, now)), answer)
            }
            HomeOrder::Disputed(by, queues) => {
                self.note_disputes(by, queues, now);
                Staged::nothing()
            }
        }
    }

    /// Writes a queue's row, together with another home if one is given.
    fn stage_move(
        &mut self,
        queue: &QueueName,
        new: MoveRow,
        home: Option<ManagerName>,
        now: Timestamp,
    ) -> Staged<()> {
        let altered = self.queues.get(queue).zip(home).map(|(entry, home)| {
            let mut definition = entry.definition.clone();
            Arc::make_mut(&mut definition.overlay).home = Some(Change::Set(Some(home)));
            (queue.clone(), definition)
        });
        let mut staged = self.stage_definitions(Vec::new(), Vec::from_iter(altered), now);
        staged
            .rows
            .push(row(RecordKind::Host, &format!("{ROW_PREFIX}{queue}"), &new));
        let queue = queue.clone();
        staged.then(move |manager, now| {
            manager.move_in_force(&queue, new, now);
            Ok(())
        })
    }

    fn move_in_force(&mut self, queue: &QueueName, new: MoveRow, now: Timestamp) {
        let current = new.current.clone();
        self.note_shipment(queue, new.shipped_to.clone());
        self.homes.rows.insert(queue.clone(), new);
        let mut moves = self.shared.homes.moves.write();
        let mut before = moves.remove(queue);
        if let Some(record) = current.clone() {
            let askers = before.as_mut().map(|it| std::mem::take(&mut it.askers));
            let moving = Moving {
                record,
                hindrance: None,
                since: now,
                askers: askers.unwrap_or_default(),
            };
            moves.insert(queue.clone(), moving);
        }
        drop(moves);
        self.turn_alarm(queue, Alarm::MoveStalled, None, now);
        let phase = current.as_ref().map(|it| it.phase);
        if phase == before.as_ref().map(|it| it.record.phase) {
            return;
        }
        self.homes.flush_ends.remove(queue);
        self.stop_tasks(|task| phase.is_some_and(|phase| holds::uses(task, queue, phase)));
        self.ask_all();
        self.ready.push(queue);
        self.shared.homes.changed.notify_waiters();
        if let Some(state) = self.shared.queue_state(queue) {
            state.arrivals.notify_waiters();
            tracing::info!(%queue, "{}", self.shared.home_view(&state).sentence);
        }
        match current {
            Some(new) if before.is_none() && !new.phase.is_arriving() => {
                mover::spawn(&self.shared, queue, new.id);
            }
            Some(_) => {}
            None => self.defined("queue", queue.as_str(), now),
        }
    }

    fn note_shipment(&self, queue: &QueueName, to: Option<ManagerName>) {
        let mut shipped_to = self.shared.homes.shipped_to.write();
        match to {
            Some(to) => shipped_to.insert(queue.clone(), to),
            None => shipped_to.remove(queue),
        };
    }

    pub(super) fn recover_moves(&mut self, recovered: &Recovered) -> Result<(), ApiError> {
        for (kind, name, bytes) in &recovered.records {
            if *kind == RecordKind::Host
                && let Some(Ok(queue)) = name.strip_prefix(ROW_PREFIX).map(QueueName::new)
            {
                let stored = super::recovery::read(*kind, name, bytes)?;
                self.move_in_force(&queue, stored, self.started);
            }
        }
        Ok(())
    }

    /// A queue was defined, altered or deleted.
    pub(super) fn update_home_of(&mut self, queue: &QueueName, now: Timestamp) {
        match self.queues.get(queue) {
            None if self.homes.rows.remove(queue).is_some() => self.note_shipment(queue, None),
            Some(entry) if entry.attributes.home.is_some() => {
                self.shared.homes.used.store(true, Ordering::Release);
                self.homes.claims.look_soon(now);
                if entry.attributes.home_elsewhere(&self.shared.name).is_none() {
                    self.keep_name();
                }
            }
            _ => {}
        }
    }

    /// Under another name this manager would take the messages of its own queues for strays.
    fn keep_name(&mut self) {
        if !std::mem::replace(&mut self.homes.is_name_kept, true)
            && let Some(write) = own_name::keep(&self.shared)
        {
            let writes = vec![write];
            self.submit(
                Unit {
                    writes,
                    ..Unit::default()
                },
                None,
            );
        }
    }

    pub(super) fn sweep_homes(&mut self, now: Timestamp) {
        if !self.shared.homes.is_used() || self.host.draining {
            return;
        }
        self.compare_claims(now);
        let moves = self.shared.homes.moves.read().clone();
        for (queue, moving) in moves {
            let state = self
                .shared
                .queue_state(&queue)
                .filter(|_| now.since(moving.since) >= STALLED);
            let view = state.map(|state| self.shared.home_view(&state));
            let text = view.map(|view| format!("queue \"{queue}\" is stalled: {}", view.sentence));
            self.turn_alarm(&queue, Alarm::MoveStalled, text, now);
        }
    }
}
