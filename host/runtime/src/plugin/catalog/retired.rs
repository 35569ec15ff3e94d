//! Refuses a component that would take over the queues of a removed plugin, if that plugin had
//! replaced the component or rolled it back.
//!
//! Otherwise, a leftover copy of an old version would start when the plugin is removed, and
//! renaming the plugin's file would undo a rollback. The version that ran last may take over the
//! queues, and so may any component that the plugin never ran.

use std::collections::BTreeSet;

use oncue_core::code::Code;
use oncue_core::names::{PluginName, QueueName};

use super::super::archive::Record;
use super::super::bounds::MAX_RETIRED;
use super::super::digest::Digest;
use super::super::refusal::Refusal;
use super::Catalog;

/// Returns the components that the plugin with the history `record` has replaced, rolled back or
/// not yet promoted.
pub(super) fn retired_components(record: &Record) -> Vec<Digest> {
    let pin = record.pin.as_ref();
    let newest = record.versions.first().map(|version| &version.component);
    let current = pin.map(|pin| &pin.component).or(newest);
    // This includes the next version of an open rollout, which a rename must not promote.
    let withheld = pin.map(|pin| &pin.instead_of).into_iter();
    let versions = record.versions.iter().map(|version| &version.component);
    let mut retired = Vec::new();
    for component in withheld.chain(versions).chain(&record.retired) {
        if current != Some(component) && !retired.contains(component) {
            retired.push(component.clone());
        }
    }
    retired.truncate(MAX_RETIRED);
    retired
}

impl Catalog {
    /// Returns an error if one of `queues` was last served by a removed plugin that had replaced
    /// or rolled back the component of `plugin`.
    pub(super) fn retired_conflict(
        &self,
        plugin: &PluginName,
        queues: &BTreeSet<QueueName>,
    ) -> Option<Refusal> {
        let entry = self.entries.get(plugin)?;
        let wanted = entry.wanted.as_ref()?;
        let component = entry.key(plugin)?.component;
        let present = self.entries.iter().map(|(name, it)| (name, &it.record));
        let mut removed = present.filter(|(_, it)| it.removed).chain(&self.records);
        let in_history = removed.find_map(|(owner, record)| {
            let queue = queues.intersection(&record.served).next()?;
            let is_retired = owner != plugin && retired_components(record).contains(&component);
            is_retired.then_some((owner, record.pin.as_ref(), queue))
        });
        // After a restore, only the store knows a queue's owner and that plugin's pin.
        let in_store = queues.iter().find_map(|queue| {
            let owner = self.owners.get(queue).filter(|owner| *owner != plugin)?;
            let pin = self.stored_pins.get(owner)?;
            (pin.instead_of == component).then_some((owner, Some(pin), queue))
        });
        let (owner, pin, queue) = in_history.or(in_store)?;
        let (fate, step) = match pin {
            Some(pin) if pin.instead_of == component && pin.is_open_rollout() => (
                "still being rolled out",
                format!("restore plugin \"{owner}\" and promote it"),
            ),
            Some(pin) if pin.instead_of == component => (
                "rolled back",
                format!("deploy the previous version and then this one as plugin \"{owner}\""),
            ),
            _ => ("replaced", format!("deploy it as plugin \"{owner}\"")),
        };
        let text = format!(
            "\"{file}\" is version {version}, which was {fate} in the removed plugin \"{owner}\", \
             so it does not take over queue \"{queue}\". Restore the files of \"{owner}\", replace \
             \"{file}\" with the version that ran last or a new build, or delete \"{source}\". To \
             run this version on purpose, {step}, and rename the plugin once it is ready",
            file = wanted.file,
            source = wanted.source_name,
            version = component.short()
        );
        Some(Refusal::new(Code::PluginRefused, text))
    }
}
