//! Failures in the loop's views: of a queue, of a plugin, and which queue is listed first.

use std::collections::BTreeMap;

use oncue_core::names::PluginName;
use oncue_core::queue_table::QueueEntry;

use super::main_loop::Manager;
use crate::contract::failures::FailuresView;
use crate::contract::plugin::PluginView;

/// How much a queue needs a person, least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    None,
    FailedLately,
    DeadLetters,
    Stuck,
    Failing,
}

/// Whether messages wait for something that is broken.
fn is_stuck(entry: &QueueEntry) -> bool {
    entry.counts.depth() > 0
        && match entry.reason {
            Some("no-channel" | "channel-stopped" | "channel-retrying") => true,
            Some("no-process") => entry.attributes.process.is_some(),
            Some(
                "component-missing" | "component-quarantined" | "start-failed" | "circuit-open",
            ) => true,
            Some("no-worker") => true,
            _ => entry.counts.parked > 0,
        }
}

impl Manager {
    pub(super) fn urgency(&self, entry: &QueueEntry) -> Urgency {
        match self.shared.failures_of(&entry.name, &entry.counts) {
            Some(failures) if failures.failing => Urgency::Failing,
            _ if is_stuck(entry) => Urgency::Stuck,
            Some(failures) if failures.dead_letters > 0 => Urgency::DeadLetters,
            Some(_) => Urgency::FailedLately,
            None => Urgency::None,
        }
    }

    /// Every queue that has failures to show.
    pub(super) fn queue_failures(&self) -> impl Iterator<Item = (&QueueEntry, FailuresView)> {
        self.shared
            .failing
            .queues()
            .into_iter()
            .filter_map(|queue| {
                let entry = self.queues.get(&queue)?;
                Some((entry, self.shared.failures_of(&queue, &entry.counts)?))
            })
    }

    /// What adds to a plugin's view the failures of the queues that it serves.
    pub(super) fn with_failures(&self) -> impl FnMut(PluginView) -> PluginView {
        let mut sums: BTreeMap<PluginName, FailuresView> = BTreeMap::new();
        for (entry, failures) in self.queue_failures() {
            let process = entry.attributes.process.as_ref();
            if let Some(plugin) = process.and_then(|process| self.plugin_of(process)) {
                let sum = sums
                    .remove(&plugin.name)
                    .into_iter()
                    .fold(failures, FailuresView::and);
                sums.insert(plugin.name.clone(), sum);
            }
        }
        move |view| PluginView {
            failures: sums.remove(&view.name),
            ..view
        }
    }
}
