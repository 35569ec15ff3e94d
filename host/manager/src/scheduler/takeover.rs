//! Refuses a manifest that would take a queue from another process without an operator's consent.
//!
//! A pause, an operator's settings and a plugin's state all belong to a name. Renaming a plugin's
//! files would otherwise drop them silently.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::definition::{ProcessPatch, QueueDefinition};
use oncue_core::names::{ProcessName, QueueName};

use super::catalog::Catalog;
use crate::contract::error::ApiError;

/// The last process of each queue that a manifest has stopped listing. It is not stored.
#[derive(Default)]
pub(super) struct FormerProcesses(BTreeMap<QueueName, ProcessName>);

/// Records that the manifest of `process` no longer lists `queues`.
pub(super) fn record_released(
    catalog: &mut Catalog,
    queues: Vec<QueueName>,
    process: &ProcessName,
) {
    let (former, known) = (&mut catalog.former_processes.0, &catalog.queues);
    former.retain(|queue, _| {
        known
            .get(queue)
            .is_some_and(|it| it.attributes.process.is_none())
    });
    former.extend(queues.into_iter().map(|queue| (queue, process.clone())));
}

/// Fails if `definition` would move `queue` away from a process that is paused, has an operator's
/// settings, or has key-value state.
pub(super) fn refuse_takeover(
    catalog: &Catalog,
    queue: &QueueName,
    definition: &QueueDefinition,
) -> Result<(), ApiError> {
    let known = catalog.queues.get(queue);
    let current = known.and_then(|entry| entry.attributes.process.as_ref());
    let old = current.or(known.and(catalog.former_processes.0.get(queue)));
    let new = definition.resolve().process;
    let Some((old, new)) = old.zip(new).filter(|(old, new)| *old != new) else {
        return Ok(());
    };
    let process = catalog.processes.get(old);
    let has_settings = process.is_some_and(|it| *it.definition.overlay != ProcessPatch::default());
    let has_state = !(catalog.shared.store.state_keys(old.as_str(), None, 1)?).is_empty();
    let losses = [
        has_settings.then_some("an operator's settings"),
        has_state.then_some("key-value state"),
    ];
    let losses = Vec::from_iter(losses.into_iter().flatten()).join(" and ");
    let (problem, command) = if process.is_some_and(|it| it.paused) {
        (
            "is paused".to_owned(),
            format!("oncue resume --process {old}"),
        )
    } else if !losses.is_empty() {
        let problem = format!("has {losses} that this plugin would not get");
        (problem, format!("oncue queue alter {queue} process={new}"))
    } else {
        return Ok(());
    };
    let message = format!(
        "queue \"{queue}\" was served by process \"{old}\", which {problem}, so this plugin does \
         not take it over. Give the queue back to \"{old}\", or allow the takeover with \
         \"{command}\". The plugin then starts at the next periodic scan of the plugins directory"
    );
    Err(ApiError::new(Code::PluginRefused, message))
}

/// Removes the override of `process` with which an operator allowed this takeover. It would
/// otherwise keep the queue with this plugin after its manifest has given the queue up.
pub(super) fn end_consent(catalog: &Catalog, queue: &QueueName, definition: &mut QueueDefinition) {
    let claimed = &definition.base.process;
    let known = catalog.queues.get(queue);
    let previous = known.map(|it| &it.definition.base.process);
    let was_served = previous.is_some_and(|it| it.is_some() && it != claimed);
    if (was_served || catalog.former_processes.0.contains_key(queue))
        && definition.overlay.process == *claimed
    {
        Arc::make_mut(&mut definition.overlay).process = None;
    }
}
