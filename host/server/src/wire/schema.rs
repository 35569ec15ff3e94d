//! Descriptions of what the manager's views look like as JSON, for the OpenAPI document.
//!
//! The views serialise themselves; these types are never made. A test compares the two. Those
//! of the host as a whole and of its plugins stand here.
#![expect(dead_code, reason = "only describes; the views are the manager's")]

mod attributes;
pub(crate) mod channels;
mod dead_letters;
mod queues;
mod tasks;

use std::collections::BTreeMap;

use utoipa::ToSchema;

pub(crate) use self::attributes::{
    ChannelAttributesSchema, ProcessAttributesSchema, QueueAttributesSchema,
};
pub(crate) use self::dead_letters::DeadLettersSchema;
pub(crate) use self::queues::{ExplanationSchema, ProcessSchema, QueueSchema};
pub(crate) use self::tasks::TaskSchema;
use super::failures::FailuresSchema;

/// What the host may run, and what it runs.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Ledger)]
pub(crate) struct LedgerSchema {
    /// All there is.
    capacity: ResourcesSchema,
    /// Reserved by running tasks.
    reserved: ResourcesSchema,
    /// Starts refused for want of resources, since the start of the host.
    refused: u64,
    /// The same, by what was wanting.
    refusals: RefusalsSchema,
    /// Reserved by each process definition.
    by_process: BTreeMap<String, ResourcesSchema>,
    /// Queues held for want of resources now, longest first.
    waiting: Vec<String>,
}

/// Starts refused, by what was wanting.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Refusals)]
pub(crate) struct RefusalsSchema {
    /// Task slots.
    slots: u64,
    /// Memory in the ledger.
    memory: u64,
    /// Fuel.
    fuel: u64,
    /// Free memory of the machine, whatever the ledger says.
    headroom: u64,
}

/// Slots, memory and fuel.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Resources)]
pub(crate) struct ResourcesSchema {
    /// Task slots.
    slots: u64,
    /// Bytes.
    memory: u64,
    /// Units of fuel.
    fuel: u64,
}

/// The host in numbers.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Status)]
pub(crate) struct StatusSchema {
    /// The queue manager's name.
    name: String,
    /// This program's version.
    version: String,
    /// What it was built from.
    build: BuildSchema,
    /// `running` or `draining`.
    phase: String,
    /// An operator paused the host.
    paused: bool,
    /// When it started.
    started: u64,
    /// The time now.
    now: u64,
    /// Queues defined.
    queues: u64,
    /// Messages on all of them.
    depth: u64,
    /// Tasks in process.
    running: u64,
    /// Triggers fired since the start.
    triggers: u64,
    /// How often the trigger rule was asked since the start.
    asked: u64,
    /// Tasks ended since the start, by outcome.
    outcomes: BTreeMap<String, u64>,
    /// Messages in the dead-letter queue.
    dead_letters: u64,
    /// Queues that are failing.
    failing_queues: u64,
    /// Alarms that are raised now.
    alarms: u64,
    /// `ok`, or why the store does not write.
    store: String,
    /// Who owns the store and who could take over, in a line.
    hosts: String,
    /// Bytes on disk.
    disk_used: u64,
    /// Bytes free on that disk.
    disk_free: Option<u64>,
    /// Commits since the start.
    commits: u64,
    /// Syncs since the start.
    syncs: u64,
}

/// All raised alarms.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Alarms)]
pub(crate) struct AlarmsSchema {
    /// How many there are, those included that are not listed.
    active: u64,
    /// The newest first, up to 10 000.
    alarms: Vec<AlarmSchema>,
}

/// An alarm that is raised.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Alarm)]
pub(crate) struct AlarmSchema {
    /// Its permanent name, such as `oldest-waiting`.
    alarm: String,
    /// The queue that it is about, if it is about one.
    queue: Option<String>,
    /// The plugin, if it is about one.
    plugin: Option<String>,
    /// The target, if it is about one.
    target: Option<String>,
    /// When it was raised.
    since: u64,
    /// What is now, in a sentence.
    detail: String,
    /// What to do.
    cure: String,
    /// It does not end by itself.
    needs_a_person: bool,
}

/// A plugin.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Plugin)]
pub(crate) struct PluginSchema {
    /// Its name.
    name: String,
    /// The component's file.
    file: String,
    /// `compiling`, `ready`, `quarantined` or `missing`.
    state: String,
    /// Why it is quarantined.
    reason: Option<String>,
    /// Digest of the version that serves.
    digest: Option<String>,
    /// How it is called: `message`, `trigger`, `command` or another word of the attribute `style`.
    style: Option<String>,
    /// What failed lately on the queues that it serves.
    failures: Option<FailuresSchema>,
    /// Its process definition.
    process: String,
    /// Queues bound to it by its manifest.
    queues: Vec<String>,
    /// Digests of earlier good versions, newest first.
    previous: Vec<String>,
    /// Size, imports, exports, compile time: pairs of a name and a text.
    facts: Vec<Vec<String>>,
    /// Both versions, while a new one gets a share of the messages.
    rollout: Option<super::plugin_schema::Rollout>,
}

/// What the program was built from.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Build)]
pub(crate) struct BuildSchema {
    /// The source's revision, if whoever built it said so.
    revision: Option<String>,
    /// Processor and system.
    target: String,
    /// The version of the sandbox's engine.
    wasmtime: String,
}
