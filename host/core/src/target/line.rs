//! A first-in, first-out list of the queues that are waiting to use a target (an external service).
//! It has no duplicates.

use std::collections::BTreeMap;

use crate::names::QueueName;

#[derive(Debug, Default)]
pub(super) struct Line {
    by_ticket: BTreeMap<u64, QueueName>,
    tickets: BTreeMap<QueueName, u64>,
}

impl Line {
    pub(super) fn join(&mut self, queue: &QueueName) {
        if !self.tickets.contains_key(queue) {
            let ticket = self
                .by_ticket
                .last_key_value()
                .map_or(0, |(last, _)| last + 1);
            self.tickets.insert(queue.clone(), ticket);
            self.by_ticket.insert(ticket, queue.clone());
        }
    }

    pub(super) fn leave(&mut self, queue: &QueueName) {
        if let Some(ticket) = self.tickets.remove(queue) {
            self.by_ticket.remove(&ticket);
        }
    }

    pub(super) fn queues(&self) -> impl ExactSizeIterator<Item = &QueueName> {
        self.by_ticket.values()
    }
}
