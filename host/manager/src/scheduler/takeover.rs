//! Refuses a manifest that would take a queue from another process without an operator's consent.
//!
//! A pause, an operator's settings and a plugin's state all belong to a name. Renaming a plugin's
//! files would otherwise drop them silently.

use oncue_core::code::Code;
use oncue_core::definition::{ProcessPatch, QueueDefinition};
use oncue_core::names::QueueName;

use super::catalog::Catalog;
use crate::contract::error::ApiError;

/// Fails if `definition` would move `queue` away from a process that is paused, has an operator's
/// settings, or has key-value state.
pub(super) fn refuse_takeover(
    catalog: &Catalog,
    queue: &QueueName,
    definition: &QueueDefinition,
) -> Result<(), ApiError> {
    let known = catalog.queues.get(queue);
    let old = known.and_then(|entry| entry.attributes.process.as_ref());
    let new = definition.resolve().process;
    let Some((old, new)) = old.zip(new).filter(|(old, new)| *old != new) else {
        return Ok(());
    };
    let process = catalog.processes.get(old);
    let consent = format!("oncue queue alter {queue} process={new}");
    let (loss, command) = if process.is_some_and(|it| it.paused) {
        ("is paused", format!("oncue resume --process {old}"))
    } else if process.is_some_and(|it| *it.definition.overlay != ProcessPatch::default()) {
        (
            "has an operator's settings that this plugin would not get",
            consent,
        )
    } else if !(catalog.shared.store.state_keys(old.as_str(), None, 1)?).is_empty() {
        (
            "has key-value state that this plugin would not get",
            consent,
        )
    } else {
        return Ok(());
    };
    let message = format!(
        "queue \"{queue}\" belongs to process \"{old}\", which {loss}, so this plugin does not \
         take it over. Restore the name \"{old}\", or allow the takeover with \"{command}\". The \
         plugin then starts at the next periodic scan of the plugins directory"
    );
    Err(ApiError::new(Code::PluginRefused, message))
}
