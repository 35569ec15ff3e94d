//! Queues, their processes, and why they trigger.

use std::collections::BTreeMap;

use utoipa::ToSchema;

use super::{ProcessAttributesSchema, QueueAttributesSchema};
use crate::wire::failures::FailuresSchema;

/// A queue.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Queue)]
pub(crate) struct QueueSchema {
    /// Its name.
    name: String,
    /// All committed messages.
    depth: u64,
    /// Messages that applications and handlers put since the host started.
    puts: u64,
    /// Messages that count for the trigger rule.
    counted: u64,
    /// Tasks in process.
    running: u32,
    /// Starts that the rule still owes.
    owed: u64,
    /// `fire` or `hold`.
    verdict: String,
    /// The code of the reason to hold.
    reason: Option<String>,
    /// The reason in a sentence.
    reason_text: Option<String>,
    /// `on`, `off by operator` or `off by depth`.
    control: String,
    /// A depth trigger owes a start.
    start_owed: bool,
    /// An operator paused this queue.
    paused: bool,
    /// Unselective gets that wait now.
    waiting_inputs: u32,
    /// Age of the oldest ready message, in milliseconds.
    oldest_age: Option<u64>,
    /// For how many milliseconds it has had work without completing a message.
    stalled_for: Option<u64>,
    /// The names of its raised alarms.
    alarms: Vec<String>,
    /// When the queue manager itself puts the next message.
    next_scheduled: Option<u64>,
    /// The same on the clocks of the schedule's zone, for people.
    next_scheduled_local: Option<String>,
    /// What failed lately, and its dead letters; null if there is neither.
    failures: Option<FailuresSchema>,
    /// Messages by state.
    counts: CountsSchema,
    /// The attributes that hold.
    attributes: QueueAttributesSchema,
    /// What is accepted and probably not meant, such as a schedule that no process serves.
    warnings: Vec<String>,
    /// Where each attribute's value comes from, when it is not the default.
    origins: BTreeMap<String, String>,
}

/// Messages of one queue by state.
#[derive(ToSchema)]
#[schema(as = Counts, rename_all = "kebab-case")]
pub(crate) struct CountsSchema {
    /// Free to take, by priority from 0 to 9.
    ready: Vec<i64>,
    /// In a task's open unit of work.
    in_unit: i64,
    /// Under a lease.
    leased: i64,
    /// Those of `leased` that an unselective get took.
    leased_open: i64,
    /// Put with a delay that has not passed.
    delayed: i64,
    /// Failed, waiting to be retried.
    retrying: i64,
    /// Deferred by a handler.
    deferred: i64,
    /// Waiting for another member of the group.
    group_held: i64,
    /// Set aside; an operator must act.
    parked: i64,
    /// Bytes of all bodies.
    bytes: i64,
}

/// A process definition.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Process)]
pub(crate) struct ProcessSchema {
    /// Its name.
    name: String,
    /// `ready`, `compiling`, `quarantined` or `missing`.
    component: String,
    /// Why, when not ready.
    component_reason: Option<String>,
    /// Digest of the version that serves.
    digest: Option<String>,
    /// An operator paused it.
    paused: bool,
    /// Tasks in process.
    running: u32,
    /// Queues that name it.
    queues: Vec<String>,
    /// The attributes that hold.
    attributes: ProcessAttributesSchema,
    /// Where each attribute's value comes from, when it is not the default.
    origins: BTreeMap<String, String>,
    /// Values that are accepted and probably not meant.
    warnings: Vec<String>,
}

/// Why a queue does or does not trigger.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Explanation)]
pub(crate) struct ExplanationSchema {
    /// Which queue.
    queue: String,
    /// `fire` or `hold`.
    verdict: String,
    /// The code of the one reason that holds it.
    reason: Option<String>,
    /// The verdict in a sentence.
    sentence: String,
    /// Every condition with its present value, in the order in which they are asked.
    conditions: Vec<ConditionSchema>,
    /// Steps of the last trigger, as numbers.
    last_trace: Vec<u8>,
    /// When it last fired.
    last_fired: Option<u64>,
    /// When the queue is looked at again by itself.
    next_check: Option<u64>,
    /// When the queue manager itself puts the next message.
    next_scheduled: Option<u64>,
    /// The same on the clocks of the schedule's zone, for people.
    next_scheduled_local: Option<String>,
    /// When this was true.
    now: u64,
}

/// One condition of the trigger rule.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Condition)]
pub(crate) struct ConditionSchema {
    /// What is asked.
    name: String,
    /// It lets the trigger pass.
    holds: bool,
    /// It is the one that decides.
    decides: bool,
    /// Its present value.
    value: String,
    /// Where the value comes from.
    source: String,
}
