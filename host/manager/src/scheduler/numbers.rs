//! The queue manager as a monitoring system sees it: one look at its state and its counts.
//!
//! Two looks, so that the first costs the same however many queues there are: sums over all queues
//! ([`MetricsView`]), and some queues one by one ([`QueuesView`]). The loop answers from memory;
//! what only the store knows (ages) is asked outside of it.

use std::collections::BTreeMap;

use oncue_core::queue::Counts;

use super::main_loop::Manager;
use crate::contract::numbers::{
    LoopView, MAX_QUEUES, QueueNumbers, QueuesView, QueuesWanted, TRIGGER_TYPES,
};
use crate::contract::status::StatusView;

impl Manager {
    /// The loop's part of [`MetricsView`].
    pub(crate) fn loop_view(&self, status: StatusView) -> LoopView {
        let mut view = LoopView {
            status,
            ledger: self.ledger_view(),
            workers: self.workers_view(self.now()).workers,
            targets: self.targets_view(self.now()).targets,
            refused: self.refusals(),
            counts: Counts::NOTHING,
            counted: 0,
            owed: 0,
            pending: 0,
            starting: 0,
            waiting_inputs: 0,
            held: BTreeMap::new(),
            fired: std::array::from_fn(|place| {
                let name = TRIGGER_TYPES.get(place).copied().unwrap_or_default();
                (name, self.counts.fired.get(place).copied().unwrap_or(0))
            }),
            suppressed: self.counts.held.clone(),
            processes: self.counts.processes(),
            plugins: BTreeMap::new(),
            rollouts: self.rollouts.views(),
            ready: Vec::new(),
        };
        for entry in self.queues.iter() {
            view.waiting_inputs += u64::from(entry.waiting_inputs);
            if !entry.is_idle() {
                view.add(entry);
            }
        }
        for plugin in self.plugins.values() {
            *view.plugins.entry(plugin.state.as_str()).or_default() += 1;
        }
        view
    }

    /// Some queues one by one; their ages are asked for later.
    pub(crate) fn queues_view(&self, wanted: &QueuesWanted) -> QueuesView {
        let mut view = QueuesView::default();
        for entry in self.queues.iter().filter(|entry| wanted.is_wanted(entry)) {
            view.matched += 1;
            if view.queues.len() < wanted.max.min(MAX_QUEUES) {
                view.queues.push(QueueNumbers::new(entry));
            }
        }
        view
    }
}
