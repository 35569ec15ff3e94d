//! Warns when a plugin's manifest stops setting an attribute, which then returns to its default.
//!
//! If the manifest file goes missing, this removes safeguards such as a circuit breaker or a rate
//! limit. No alarm is raised, because the change may be intended.

use oncue_core::definition::{
    Layered, Origin, Patch, ProcessAttributes, ProcessDefinition, QueueAttributes, QueueDefinition,
    Raw,
};
use oncue_core::names::{ProcessName, QueueName};

use super::catalog::Catalog;

/// The attributes that are not reported. A removed schedule has a warning of its own.
const UNREPORTED: [&str; 2] = ["description", "schedule"];

/// The name and value of each attribute of a queue or process.
type Entries = Vec<(&'static str, Raw)>;

/// Returns a warning for each process and queue that loses settings when its current definition is
/// replaced with the given one.
pub(super) fn lost_settings(
    catalog: &Catalog,
    processes: &[(ProcessName, ProcessDefinition)],
    queues: &[(QueueName, QueueDefinition)],
) -> Vec<String> {
    let of_processes = processes.iter().filter_map(|(name, new)| {
        let old = &catalog.processes.get(name)?.definition;
        let lost = lost_attributes(old, new, ProcessAttributes::entries)?;
        Some(warning("process", name.as_str(), &lost))
    });
    let of_queues = queues.iter().filter_map(|(name, new)| {
        let old = &catalog.queues.get(name)?.definition;
        let lost = lost_attributes(old, new, QueueAttributes::entries)?;
        Some(warning("queue", name.as_str(), &lost))
    });
    of_processes.chain(of_queues).collect()
}

/// Lists the attributes whose values change because the manifest no longer sets them. Returns
/// `None` if there are none. The values are omitted, because they may be confidential.
fn lost_attributes<P: Patch + PartialEq>(
    old: &Layered<P>,
    new: &Layered<P>,
    entries: fn(&P::Attributes) -> Entries,
) -> Option<String> {
    if old.base == new.base {
        return None;
    }
    let (before, after) = (entries(&old.resolve()), entries(&new.resolve()));
    let mut lost = Vec::new();
    for ((name, was), (_, is)) in before.into_iter().zip(after) {
        if was != is && new.origin(name) == Origin::Default && !UNREPORTED.contains(&name) {
            lost.push(name);
        }
    }
    (!lost.is_empty()).then(|| lost.join(", "))
}

fn warning(kind: &str, name: &str, lost: &str) -> String {
    format!(
        "{kind} \"{name}\" now uses the default for {lost}, which the plugin's manifest no longer \
         sets; if that was not intended, restore the manifest"
    )
}
