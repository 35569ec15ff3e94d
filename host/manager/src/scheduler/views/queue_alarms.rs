//! Selects the alarms that concern a queue, including those raised for an object that it uses.

use oncue_core::alarm::Alarm;
use oncue_core::queue_table::QueueEntry;

use crate::scheduler::alarms::Subject;
use crate::scheduler::context::Context;

/// The host's alarms that concern every queue in its store.
const STORE_ALARMS: [Alarm; 7] = [
    Alarm::StoreStopped,
    Alarm::StoreDamaged,
    Alarm::DatabaseUnreachable,
    Alarm::DatabaseRefusing,
    Alarm::DatabaseSplit,
    Alarm::DatabaseBloat,
    Alarm::RestartLoop,
];

const PLUGIN_ALARMS: [Alarm; 4] = [
    Alarm::Quarantined,
    Alarm::UnguardedToolchain,
    Alarm::BindingMissing,
    Alarm::RolloutStalled,
];

/// The host's alarms whose description names the affected databases or queues.
const DATABASE_ALARMS: [Alarm; 2] = [Alarm::HandlerDatabaseDown, Alarm::MessagesInDoubt];

/// Returns the names of the active alarms about a queue, its store, its target, and its process's
/// plugin and databases.
pub(super) fn queue_alarms(cx: &Context, entry: &QueueEntry) -> Vec<&'static str> {
    let (store, queue) = (&cx.shared.store, &entry.name);
    // Damage counts as soon as it is found, although only the next sweep raises its alarm.
    let is_damaged = store.damage().is_some() || store.damaged_messages(queue) > 0;
    let of_store = STORE_ALARMS.into_iter().filter(|alarm| {
        (*alarm == Alarm::StoreDamaged && is_damaged)
            || cx.alarms.is_listed(&(Subject::Host, *alarm))
    });
    let target = entry.attributes.target.name_for(queue);
    let circuit = target.map(|name| (Subject::Target(name), Alarm::CircuitOpen));
    let circuit = circuit.filter(|key| cx.alarms.is_listed(key));
    let process = entry.attributes.process.as_ref();
    let plugin = process.and_then(|name| cx.catalog.plugin_of(name));
    let of_plugin = PLUGIN_ALARMS.into_iter().filter(|alarm| {
        let key = plugin.map(|it| (Subject::Plugin(it.name.clone()), *alarm));
        key.is_some_and(|key| cx.alarms.is_listed(&key))
    });
    let of_databases = DATABASE_ALARMS.into_iter().filter(|alarm| {
        let detail = cx.alarms.detail(&(Subject::Host, *alarm));
        detail.is_some_and(|detail| names_queue_or_its_database(cx, entry, detail))
    });
    let inherited = of_store
        .chain(circuit.map(|key| key.1))
        .chain(of_plugin)
        .chain(of_databases);
    let own = cx.alarms.of_queue(queue);
    own.chain(inherited.map(Alarm::as_str)).collect()
}

fn names_queue_or_its_database(cx: &Context, entry: &QueueEntry, detail: &str) -> bool {
    let process = entry.attributes.process.as_ref();
    let process = process.and_then(|name| cx.catalog.processes.get(name));
    detail.contains(&format!("queue \"{}\"", entry.name))
        || process.is_some_and(|it| {
            let mut databases = it.attributes.grants.databases();
            databases.any(|name| detail.contains(&format!("database \"{name}\"")))
        })
}
