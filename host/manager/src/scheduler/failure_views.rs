//! Adds failure summaries to the views of queues and plugins, and ranks queues by severity.

use std::collections::BTreeMap;

use oncue_core::names::PluginName;
use oncue_core::queue_table::QueueEntry;

use super::catalog::Catalog;
use crate::contract::failures::FailuresView;
use crate::contract::plugin::PluginView;
use crate::queues::ManagerState;

/// How urgently a queue needs an operator's attention, from least to most urgent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    None,
    FailedLately,
    DeadLetters,
    Stuck,
    Failing,
}

/// Returns whether the queue's messages are waiting because a handler, channel or worker is
/// unavailable.
pub(super) fn is_stuck(entry: &QueueEntry) -> bool {
    entry.counts.depth() > 0
        && match entry.reason {
            Some("no-channel" | "channel-stopped" | "channel-retrying") => true,
            Some("no-process") => entry.attributes.process.is_some(),
            Some(
                "component-missing" | "component-quarantined" | "start-failed" | "circuit-open",
            ) => true,
            Some("no-worker" | "database-unavailable") => true,
            _ => entry.counts.parked > 0,
        }
}

pub(super) fn urgency(shared: &ManagerState, entry: &QueueEntry) -> Urgency {
    match shared.failures_of(&entry.name, &entry.counts) {
        Some(failures) if failures.failing => Urgency::Failing,
        _ if is_stuck(entry) => Urgency::Stuck,
        Some(failures) if failures.dead_letters > 0 => Urgency::DeadLetters,
        Some(_) => Urgency::FailedLately,
        None => Urgency::None,
    }
}

/// Returns each queue that has recent failed attempts or dead letters, with a summary of them.
pub(super) fn queue_failures(
    catalog: &Catalog,
) -> impl Iterator<Item = (&QueueEntry, FailuresView)> {
    let queues = catalog.shared.failing.queues();
    queues.into_iter().filter_map(|queue| {
        let entry = catalog.queues.get(&queue)?;
        Some((entry, catalog.shared.failures_of(&queue, &entry.counts)?))
    })
}

/// Returns a function that fills in the `failures` field of a `PluginView` with the combined
/// failures of all queues that the plugin handles.
pub(super) fn with_failures(catalog: &Catalog) -> impl FnMut(PluginView) -> PluginView {
    let mut sums: BTreeMap<PluginName, FailuresView> = BTreeMap::new();
    for (entry, failures) in queue_failures(catalog) {
        let process = entry.attributes.process.as_ref();
        if let Some(plugin) = process.and_then(|process| catalog.plugin_of(process)) {
            let earlier = sums.remove(&plugin.name).into_iter();
            let sum = earlier.fold(failures, FailuresView::and);
            sums.insert(plugin.name.clone(), sum);
        }
    }
    move |view| PluginView {
        failures: sums.remove(&view.name),
        ..view
    }
}
