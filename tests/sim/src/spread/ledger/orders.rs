//! Operators' orders to pause and to move, and the pauses that must therefore be in effect.

use std::collections::BTreeMap;

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_manager::contract::task::TaskSpec;

use super::{Ledger, Moment};
use crate::plan::{Address, HOMED};

#[derive(Default)]
pub(super) struct Orders {
    /// The last order to pause a queue, and when by its manager's clock it was confirmed.
    pauses: BTreeMap<(Address, QueueName), (Moment, Option<Timestamp>)>,
    /// The manager that was the home of the homed queue when that was paused there.
    home_paused_at: Option<Address>,
    moves: u64,
    /// Orders to move that have no answer yet, by manager.
    open_moves: BTreeMap<Address, u32>,
}

impl Orders {
    pub(super) fn restored(&mut self, manager: Address) {
        self.pauses.retain(|(at, _), _| *at != manager);
        self.home_paused_at = None;
    }
}

impl Ledger {
    pub(crate) fn pause_begins(&mut self, at: Address, queue: &QueueName) -> Moment {
        let order = self.next_moment();
        let pauses = &mut self.orders.pauses;
        pauses.insert((at, queue.clone()), (order, None));
        order
    }

    pub(crate) fn pause_is_confirmed(
        &mut self,
        place: (Address, QueueName),
        order: Moment,
        time: Timestamp,
        is_home: bool,
    ) {
        if self.orders.pauses.get(&place) != Some(&(order, None)) {
            return;
        }
        // An open order to move may have found an earlier pause at the new home.
        if is_home && place.1.as_str() == HOMED && !self.has_open_move_order() {
            self.orders.home_paused_at = Some(place.0);
        }
        self.orders.pauses.insert(place, (order, Some(time)));
    }

    pub(crate) fn resume_begins(&mut self, at: Address, queue: &QueueName) {
        self.orders.pauses.remove(&(at, queue.clone()));
        self.orders
            .home_paused_at
            .take_if(|_| queue.as_str() == HOMED);
    }

    pub(crate) fn home_paused_at(&self) -> Option<Address> {
        self.orders.home_paused_at
    }

    pub(super) fn check_not_paused(&self, machine: Address, spec: &TaskSpec) {
        let place = (self.layout.owner(machine), spec.queue.clone());
        let paused = self.orders.pauses.get(&place).and_then(|(_, since)| *since);
        let is_in_time = paused.is_none_or(|since| spec.trigger.fired_at <= since);
        ensure!(
            self,
            is_in_time,
            Limits,
            "{} is paused, and gets a task",
            spec.queue
        );
    }

    pub(crate) fn move_order_begins(&mut self, at: Address) {
        self.orders.moves += 1;
        self.restores.has_moves = true;
        *self.orders.open_moves.entry(at).or_default() += 1;
    }

    pub(crate) fn move_order_ends(&mut self, at: Address) {
        *self.orders.open_moves.entry(at).or_default() -= 1;
    }

    pub(crate) fn manager_ends(&mut self, at: Address) {
        self.orders.open_moves.remove(&at);
    }

    pub(crate) fn move_orders(&self) -> u64 {
        self.orders.moves
    }

    pub(crate) fn has_open_move_order(&self) -> bool {
        self.orders.open_moves.values().any(|open| *open > 0)
    }
}
