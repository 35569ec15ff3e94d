//! The host's status, resources and alarms.

use std::collections::BTreeMap;

use oncue_core::names::{QueueName, TargetName};
use oncue_core::time::Timestamp;

api_types! {
    /// The host in numbers.
    pub struct StatusView as Status {
        /// The queue manager's name.
        pub name: String,
        /// This program's version.
        pub version: &'static str as String,
        /// What it was built from.
        pub build: BuildView,
        /// `running` or `draining`.
        pub phase: &'static str as String,
        /// An operator paused the host.
        pub paused: bool,
        /// When it started.
        pub started: Timestamp as u64,
        /// The time now.
        pub now: Timestamp as u64,
        /// Queues defined.
        pub queues: u64,
        /// Messages on all of them.
        pub depth: u64,
        /// Tasks in process.
        pub running: u64,
        /// Triggers fired since the start.
        pub triggers: u64,
        /// How often the trigger rule was asked since the start.
        pub asked: u64,
        /// Tasks ended since the start, by outcome.
        pub outcomes: BTreeMap<&'static str, u64> as BTreeMap<String, u64>,
        /// Queues that are failing.
        pub failing_queues: u64,
        /// Messages in the dead-letter queue.
        pub dead_letters: u64,
        /// Alarms that are raised now.
        pub alarms: u64,
        /// `ok`, or why the store does not write.
        pub store: &'static str as String,
        /// Who owns the store and who could take over, in a line.
        pub hosts: String,
        /// Bytes on disk.
        pub disk_used: u64,
        /// Bytes free on that disk.
        pub disk_free: Option<u64>,
        /// Commits since the start.
        pub commits: u64,
        /// Syncs since the start.
        pub syncs: u64,
    }

    /// What the program was built from.
    #[derive(Default)]
    pub struct BuildView as Build {
        /// The source's revision, if whoever built it said so.
        pub revision: Option<String>,
        /// Processor and system.
        pub target: String,
        /// The version of the sandbox's engine.
        pub wasmtime: String,
    }

    /// What the host may run, and what it runs.
    pub struct LedgerView as Ledger {
        /// All there is.
        pub capacity: ResourcesView,
        /// Reserved by running tasks.
        pub reserved: ResourcesView,
        /// Starts refused for want of resources, since the start of the host.
        pub refused: u64,
        /// The same, by what was wanting.
        pub refusals: RefusalsView,
        /// Reserved by each process definition.
        pub by_process: BTreeMap<String, ResourcesView>,
        /// Queues held for want of resources now, longest first.
        pub waiting: Vec<QueueName> as Vec<String>,
    }

    /// Starts refused, by what was wanting.
    #[derive(Copy, Default, PartialEq, Eq)]
    pub struct RefusalsView as Refusals {
        /// Task slots.
        pub slots: u64,
        /// Memory in the ledger.
        pub memory: u64,
        /// Fuel.
        pub fuel: u64,
        /// Free memory of the machine, whatever the ledger says.
        pub headroom: u64,
    }

    /// Slots, memory and fuel.
    #[derive(Copy, Default, PartialEq, Eq)]
    pub struct ResourcesView as Resources {
        /// Task slots.
        pub slots: u64,
        /// Bytes.
        pub memory: u64,
        /// Units of fuel.
        pub fuel: u64,
    }

    /// All raised alarms.
    pub struct AlarmsView as Alarms {
        /// How many there are, those included that are not listed.
        pub active: u64,
        /// The newest first, up to 10 000.
        pub alarms: Vec<AlarmView>,
    }

    /// An alarm that is raised.
    pub struct AlarmView as Alarm {
        /// Its permanent name, such as `oldest-waiting`.
        pub alarm: &'static str as String,
        /// The queue that it is about, if it is about one.
        pub queue: Option<QueueName> as Option<String>,
        /// The plugin, if it is about one.
        pub plugin: Option<String>,
        /// The target, if it is about one.
        pub target: Option<TargetName> as Option<String>,
        /// When it was raised.
        pub since: Timestamp as u64,
        /// What is now, in a sentence.
        pub detail: String,
        /// What to do.
        pub cure: String,
        /// It does not end by itself.
        pub needs_a_person: bool,
    }
}
