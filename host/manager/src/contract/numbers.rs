//! The loop's answers to a monitoring system: sums over all queues, and some queues one by one.

use std::collections::BTreeMap;

use oncue_core::admission::RefusalCounts;
use oncue_core::definition::Pattern;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Millis;

use super::rollout::RolloutView;
use super::status::{LedgerView, StatusView};
use super::target::TargetView;
use super::worker::WorkerView;

/// What tasks of one process definition did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessCounts {
    /// Tasks ended.
    pub tasks: u64,
    /// Those that failed.
    pub failed: u64,
    /// Fuel burnt.
    pub fuel: u64,
    /// Microseconds inside guests.
    pub guest_micros: u64,
    /// The largest memory of any instance so far, in bytes.
    pub peak_memory: u64,
}

/// Queues of one look, at most.
pub const MAX_QUEUES: usize = 10_000;

/// Types of triggers, in the order of [`LoopView::fired`].
pub const TRIGGER_TYPES: [&str; 3] = ["first", "every", "depth"];

/// The loop's part of it.
#[derive(Clone, Debug)]
pub struct LoopView {
    /// The host in numbers.
    pub status: StatusView,
    /// What may run, and what runs.
    pub ledger: LedgerView,
    /// The machines that run tasks.
    pub workers: Vec<WorkerView>,
    /// What handlers call.
    pub targets: Vec<TargetView>,
    /// Starts refused, by what they wanted.
    pub refused: RefusalCounts,
    /// Messages of all queues, by state.
    pub counts: Counts,
    /// Messages that count for their queues' triggers.
    pub counted: u64,
    /// Starts that the rules of all queues owe.
    pub owed: u64,
    /// Queues with a trigger between steps 10 and 66.
    pub pending: u64,
    /// Tasks whose first get is not yet answered.
    pub starting: u64,
    /// Unselective gets of applications that wait now.
    pub waiting_inputs: u64,
    /// Queues that hold messages and start nothing, by reason.
    pub held: BTreeMap<&'static str, u64>,
    /// Triggers fired, by type.
    pub fired: [(&'static str, u64); TRIGGER_TYPES.len()],
    /// Questions to the rule that ended in a hold, by reason.
    pub suppressed: Vec<(&'static str, u64)>,
    /// What tasks of each process definition did.
    pub processes: Vec<(String, ProcessCounts)>,
    /// Plugins, by state.
    pub plugins: BTreeMap<&'static str, u64>,
    /// Rollouts under way, by plugin.
    pub rollouts: Vec<(String, RolloutView)>,
    /// Queues with ready messages, for their ages.
    pub(crate) ready: Vec<QueueName>,
}

/// Some queues, one by one.
#[derive(Clone, Debug, Default)]
pub struct QueuesView {
    /// Each of them, by name.
    pub queues: Vec<QueueNumbers>,
    /// How many were asked for; more than there are here when the bound cut some off.
    pub matched: u64,
}

/// A queue in numbers.
#[derive(Clone, Debug)]
pub struct QueueNumbers {
    pub name: QueueName,
    /// The process definition that it is bound to.
    pub process: Option<String>,
    /// The trigger's type.
    pub trigger: &'static str,
    /// The trigger's control.
    pub control: &'static str,
    /// Why it starts nothing, at the last question.
    pub reason: Option<&'static str>,
    /// Messages by state.
    pub counts: Counts,
    /// Messages that count for its trigger.
    pub counted: u64,
    /// Starts that its rule owes.
    pub owed: u64,
    /// A trigger is between steps 10 and 66.
    pub pending: bool,
    /// Tasks in process.
    pub running: u32,
    /// Unselective gets of applications that wait now.
    pub waiting_inputs: u32,
    /// The most messages it takes.
    pub max_depth: u64,
    /// Age of its oldest ready message; see [`crate::api::Metrics::add_queue_ages`].
    pub oldest_age: Option<Millis>,
}

/// Which queues are wanted one by one.
#[derive(Clone, Debug, Default)]
pub struct QueuesWanted {
    /// Their names; all when there is none.
    pub patterns: Vec<Pattern>,
    /// Only those with a message, a task or a waiting get.
    pub busy: bool,
    /// At most so many; [`MAX_QUEUES`] in any case.
    pub max: usize,
}

impl QueuesWanted {
    pub(crate) fn is_wanted(&self, entry: &QueueEntry) -> bool {
        let named = self.patterns.is_empty()
            || self
                .patterns
                .iter()
                .any(|pattern| pattern.matches(&entry.name));
        let busy = || !entry.is_idle() || entry.waiting_inputs > 0;
        named && (!self.busy || busy())
    }
}

fn unsigned(count: i64) -> u64 {
    u64::try_from(count).unwrap_or(0)
}

/// Starts that the rule of a queue owes.
fn owed(entry: &QueueEntry) -> u64 {
    entry
        .counted()
        .saturating_sub(u64::from(entry.gate.starting()))
}

impl LoopView {
    pub(crate) fn add(&mut self, entry: &QueueEntry) {
        self.counts += &*entry.counts;
        self.counted += entry.counted();
        self.owed += owed(entry);
        self.pending += u64::from(entry.gate.is_pending());
        self.starting += u64::from(entry.gate.starting());
        if entry.counts.depth() > 0
            && let Some(reason) = entry.reason
        {
            *self.held.entry(reason).or_default() += 1;
        }
        if entry.counts.ready.iter().any(|count| *count > 0) {
            self.ready.push(entry.name.clone());
        }
    }
}

impl QueueNumbers {
    pub(crate) fn new(entry: &QueueEntry) -> Self {
        Self {
            name: entry.name.clone(),
            process: entry.attributes.process.as_ref().map(ToString::to_string),
            trigger: entry.attributes.trigger.as_str(),
            control: entry.gate.control().as_str(),
            reason: entry.reason,
            counts: *entry.counts,
            counted: entry.counted(),
            owed: owed(entry),
            pending: entry.gate.is_pending(),
            running: entry.gate.running(),
            waiting_inputs: entry.waiting_inputs,
            max_depth: entry.attributes.max_depth,
            oldest_age: None,
        }
    }

    /// Messages that may be taken now.
    #[must_use]
    pub fn ready(&self) -> u64 {
        unsigned(self.counts.ready.iter().sum())
    }
}
