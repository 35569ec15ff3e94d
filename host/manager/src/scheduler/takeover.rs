//! Refuses a manifest that would take a queue from another process without an operator's consent.
//!
//! A pause, a rollback, an operator's settings and a plugin's state all belong to a name. Renaming
//! a plugin's files, or moving a queue to another manifest, would otherwise drop them silently.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::definition::{ProcessPatch, QueueDefinition};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::unit_of_work::RecordKind;
use oncue_store::Recovered;

use super::catalog::Catalog;
use super::rows::{delete_row, host_rows, read, row};
use super::staged::Staged;
use crate::contract::error::ApiError;

/// The prefix of the host records that store [`FormerProcesses`]. The queue's name follows it.
const ROW_PREFIX: &str = "former-process/";

/// The last process of each queue that a manifest has stopped listing, until another lists it.
#[derive(Default)]
pub(super) struct FormerProcesses(BTreeMap<QueueName, ProcessName>);

impl FormerProcesses {
    pub(super) fn recover(recovered: &Recovered) -> Result<Self, ApiError> {
        let rows = host_rows(recovered, ROW_PREFIX)
            .map(|(queue, name, bytes)| Ok((queue, read(RecordKind::Host, name, bytes)?)));
        rows.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn contains(&self, queue: &QueueName) -> bool {
        self.0.contains_key(queue)
    }
}

/// Adds to `staged` the record that the manifest of `process` no longer lists the queues in
/// `released`. Deletes the records of the queues in `listed`, and of queues that no longer exist.
pub(super) fn with_former_processes(
    catalog: &Catalog,
    mut staged: Staged<()>,
    process: &ProcessName,
    released: Vec<QueueName>,
    listed: &[QueueName],
) -> Staged<()> {
    let recorded = catalog.former_processes.0.keys();
    let outdated = recorded.filter(|it| listed.contains(it) || catalog.queues.get(it).is_none());
    let outdated = Vec::from_iter(outdated.cloned());
    let name = |queue: &QueueName| format!("{ROW_PREFIX}{queue}");
    let records = &mut staged.unit.records;
    records.extend((outdated.iter()).map(|it| delete_row(RecordKind::Host, name(it))));
    records.extend((released.iter()).map(|it| row(RecordKind::Host, &name(it), process)));
    let process = process.clone();
    staged.after(move |manager, _| {
        let former = &mut manager.cx.catalog.former_processes.0;
        former.retain(|queue, _| !outdated.contains(queue));
        former.extend(released.into_iter().map(|queue| (queue, process.clone())));
    })
}

/// Fails if `definition` would move `queue` away from a process that is paused, has an operator's
/// settings, has key-value state, or gave the queue up during a rollback or rollout.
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
    // For a removed plugin, the plugins directory checks the component against its history.
    let is_pinned = current.is_none() && catalog.shared.plugin_pins.contains(old.as_str());
    let losses = [
        is_pinned.then_some("a rollback or rollout"),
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
    if (was_served || catalog.former_processes.contains(queue))
        && definition.overlay.process == *claimed
    {
        Arc::make_mut(&mut definition.overlay).process = None;
    }
}
