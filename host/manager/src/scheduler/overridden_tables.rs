//! Warns when an operator's `config`, `grants.environment` or `schedule` hides entries of a
//! plugin's manifest. An operator who changes one entry overrides the whole table, and may not
//! expect that.

use std::sync::Arc;

use oncue_core::definition::{
    Layered, Patch, ProcessAttributes, ProcessDefinition, QueueAttributes, QueueDefinition, Raw,
    overridden_parts,
};
use oncue_core::names::{ProcessName, QueueName};

/// Returns a warning for each table of a process that hides entries of the manifest.
pub(super) fn of_process(name: &ProcessName, definition: &ProcessDefinition) -> Vec<String> {
    let tables = ["config", "grants.environment"];
    let object = ("process", name.as_str());
    warnings(object, definition, &tables, ProcessAttributes::entries)
}

/// Returns a warning if a queue's schedule hides parts of the manifest's schedule.
pub(super) fn of_queue(name: &QueueName, definition: &QueueDefinition) -> Vec<String> {
    let object = ("queue", name.as_str());
    warnings(object, definition, &["schedule"], QueueAttributes::entries)
}

/// Returns the warnings for all definitions of a plugin that is being loaded.
pub(super) fn of_all(
    processes: &[(ProcessName, ProcessDefinition)],
    queues: &[(QueueName, QueueDefinition)],
) -> Vec<String> {
    let of_processes = processes.iter().flat_map(|(name, it)| of_process(name, it));
    let of_queues = queues.iter().flat_map(|(name, it)| of_queue(name, it));
    of_processes.chain(of_queues).collect()
}

fn warnings<P: Patch>(
    (kind, name): (&str, &str),
    definition: &Layered<P>,
    tables: &[&str],
    entries: fn(&P::Attributes) -> Vec<(&'static str, Raw)>,
) -> Vec<String> {
    let is_overridden = |it: &&str| definition.base.sets(it) && definition.overlay.sets(it);
    if !tables.iter().any(is_overridden) {
        return Vec::new();
    }
    let manifest = Layered {
        base: Arc::clone(&definition.base),
        overlay: Arc::default(),
    };
    let (manifest, effective) = (entries(&manifest.resolve()), entries(&definition.resolve()));
    let warning = |(table, keys)| {
        format!(
            "{kind} \"{name}\" ignores the manifest's values for {keys} in {table}, and any later \
             change to that table, because an operator's value replaces all of it. To follow the \
             manifest again, run \"oncue {kind} alter {name} --reset {table}\""
        )
    };
    Vec::from_iter(
        overridden_parts(&manifest, &effective)
            .into_iter()
            .map(warning),
    )
}
