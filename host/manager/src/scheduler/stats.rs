//! The scheduler's counters, which appear in the host's status and metrics.

use std::collections::BTreeMap;

use oncue_core::definition::TriggerType;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

use super::catalog::Catalog;
use crate::contract::status::BuildView;
use crate::observe::metrics::LoopCounts;

/// The scheduler's counters since it started.
#[derive(Default)]
pub(crate) struct Stats {
    pub(crate) build: BuildView,
    pub(crate) started: Timestamp,
    pub(crate) triggers: u64,
    /// The number of trigger evaluations.
    pub(crate) asked: u64,
    /// The number of finished tasks, by outcome.
    pub(crate) outcomes: BTreeMap<&'static str, u64>,
    pub(crate) counts: LoopCounts,
}

impl Stats {
    /// Counts a trigger that has fired.
    pub(super) fn count_fired(&mut self, catalog: &Catalog, queue: &QueueName) {
        self.triggers += 1;
        let entry = catalog.queues.get(queue);
        let place = match entry.map(|entry| entry.attributes.trigger) {
            Some(TriggerType::Every) => 1,
            Some(TriggerType::Depth) => 2,
            // A trigger of type `none` never fires.
            _ => 0,
        };
        if let Some(count) = self.counts.fired.get_mut(place) {
            *count += 1;
        }
    }
}
