//! Finds the queues that a message reaches, following bindings between exchanges and alternate
//! exchanges. Each exchange is visited once, so cycles are harmless.

use std::collections::BTreeSet;

use super::{Binding, Destination, ExchangeName, ExchangeTable, Headers};
use crate::names::QueueName;

/// One step of a message's way from its exchange to its queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hop<'a> {
    /// The binding matched.
    Binding(&'a Binding),
    /// No binding of `from` matched, so the message went to its alternate exchange.
    Alternate {
        from: &'a ExchangeName,
        to: &'a ExchangeName,
    },
}

/// The destinations of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// The queues of the matching bindings, sorted by name and without duplicates.
    pub queues: Vec<QueueName>,
    /// Whether the message was published to the default exchange. If so, it goes to the queues that
    /// its routing keys name.
    pub default_exchange: bool,
}

impl ExchangeTable {
    /// Returns the destinations of a message that is published to `exchange`, and reports each step
    /// to `trace`. An exchange that does not exist routes nothing.
    pub fn resolve<'a>(
        &'a self,
        exchange: &'a ExchangeName,
        keys: &[&str],
        headers: &dyn Headers,
        trace: &mut dyn FnMut(Hop<'a>),
    ) -> Reached {
        let mut reached = Reached {
            queues: Vec::new(),
            default_exchange: exchange.is_default(),
        };
        // Neither collection allocates unless the message passes to a second exchange.
        let (mut visited, mut waiting) = (BTreeSet::new(), Vec::new());
        let mut next = Some(exchange);
        while let Some(name) = next {
            let mut forward = |to: &'a ExchangeName| {
                if to != exchange && visited.insert(to) {
                    waiting.push(to);
                }
            };
            if let Some(source) = self.get(name) {
                let mut has_match = false;
                source.matching(keys, headers, &mut |binding| {
                    has_match = true;
                    trace(Hop::Binding(binding));
                    match &binding.destination {
                        Destination::Queue(queue) => reached.queues.push(queue.clone()),
                        Destination::Exchange(to) => forward(to),
                    }
                });
                if let (false, Some(to)) = (has_match, &source.entry.definition.alternate) {
                    trace(Hop::Alternate { from: name, to });
                    forward(to);
                }
            }
            next = waiting.pop();
        }
        reached.queues.sort_unstable();
        reached.queues.dedup();
        reached
    }
}
