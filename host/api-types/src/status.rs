//! The host's status, resources and alarms.

use std::collections::BTreeMap;

use oncue_core::names::{QueueName, TargetName};
use oncue_core::time::Timestamp;

api_types! {
    /// The host's status and main counters.
    pub struct StatusView as Status {
        /// The queue manager's name.
        pub name: String,
        /// The version of oncue that the host runs.
        pub version: &'static str as String,
        /// Details of the host's build.
        pub build: BuildView,
        /// The host's phase: `running`, or `draining` while it shuts down.
        pub phase: &'static str as String,
        /// Whether an operator has paused the host.
        pub paused: bool,
        /// The time at which the host started.
        pub started: Timestamp as u64,
        /// The host's current time.
        pub now: Timestamp as u64,
        /// The number of defined queues.
        pub queues: u64,
        /// The total number of messages on all queues.
        pub depth: u64,
        /// The number of running tasks.
        pub running: u64,
        /// The number of triggers fired since the host started.
        pub triggers: u64,
        /// The number of times since startup that the host has checked whether a queue should start
        /// a task.
        pub asked: u64,
        /// The number of tasks that ended since the host started, by outcome.
        pub outcomes: BTreeMap<&'static str, u64> as BTreeMap<String, u64>,
        /// The number of queues whose messages are currently failing.
        pub failing_queues: u64,
        /// The number of messages on the dead-letter queue.
        pub dead_letters: u64,
        /// The number of dead letters on backout queues, which are used in place of the default
        /// dead-letter queue. Only the first 10 000 messages of each queue are counted.
        pub backout_dead_letters: u64,
        /// The number of active alarms.
        pub alarms: u64,
        /// The store's health: `ok`, `damaged` if it accepts writes but some data is unreadable,
        /// or a code that says why it is not accepting writes.
        pub store: &'static str as String,
        /// A one-line summary of which host owns the store and which hosts could take over.
        pub hosts: String,
        /// The size of the store on disk, in bytes.
        pub disk_used: u64,
        /// The free space on the store's disk, in bytes.
        pub disk_free: Option<u64>,
        /// The number of commits since the host started.
        pub commits: u64,
        /// The number of disk syncs since the host started.
        pub syncs: u64,
    }

    /// Details of how the oncue binary was built.
    #[derive(Default)]
    pub struct BuildView as Build {
        /// The source revision, if it was provided at build time.
        pub revision: Option<String>,
        /// The target CPU architecture and operating system.
        pub target: String,
        /// The version of Wasmtime, which runs the sandbox.
        pub wasmtime: String,
    }

    /// The host's resources for running tasks: the total capacity, and how much of it is reserved.
    pub struct LedgerView as Ledger {
        /// The total resources available for tasks.
        pub capacity: ResourcesView,
        /// The resources reserved by running tasks.
        pub reserved: ResourcesView,
        /// The number of times that a task could not start for lack of resources, since the host
        /// started.
        pub refused: u64,
        /// How often a task could not start, broken down by the resource that was lacking.
        pub refusals: RefusalsView,
        /// The resources reserved by each process definition.
        pub by_process: BTreeMap<String, ResourcesView>,
        /// The queues that are waiting for resources, longest wait first.
        pub waiting: Vec<QueueName> as Vec<String>,
    }

    /// Counts of how often a task could not start, one for each resource that can run out.
    #[derive(Copy, Default, PartialEq, Eq)]
    pub struct RefusalsView as Refusals {
        /// The number of times that a task could not start because the limit on concurrent tasks
        /// was reached.
        pub slots: u64,
        /// The number of times that a task could not start because the memory budget for tasks was
        /// used up.
        pub memory: u64,
        /// The number of times that a task could not start because the fuel (instruction) budget
        /// for tasks was used up.
        pub fuel: u64,
        /// The number of times that a task could not start because the machine itself was low on
        /// memory, regardless of the memory budget.
        pub headroom: u64,
    }

    /// An amount of the resources that tasks need: concurrency slots, memory and fuel (a budget of
    /// WebAssembly instructions).
    #[derive(Copy, Default, PartialEq, Eq)]
    pub struct ResourcesView as Resources {
        /// The number of task slots. Each running task occupies one slot.
        pub slots: u64,
        /// The amount of memory, in bytes.
        pub memory: u64,
        /// The amount of fuel, Wasmtime's measure of executed instructions.
        pub fuel: u64,
    }

    /// The active alarms.
    pub struct AlarmsView as Alarms {
        /// The total number of active alarms, including those that are not listed.
        pub active: u64,
        /// Up to 10 000 alarms, newest first.
        pub alarms: Vec<AlarmView>,
    }

    /// An active alarm.
    pub struct AlarmView as Alarm {
        /// The alarm's stable name, such as `oldest-waiting`.
        pub alarm: &'static str as String,
        /// The queue that the alarm concerns, if any.
        pub queue: Option<QueueName> as Option<String>,
        /// The plugin that the alarm concerns, if any.
        pub plugin: Option<String>,
        /// The target (an external service that handlers call) that the alarm concerns, if any.
        pub target: Option<TargetName> as Option<String>,
        /// The time at which the alarm was raised.
        pub since: Timestamp as u64,
        /// A human-readable description of the problem.
        pub detail: String,
        /// A suggested fix.
        pub cure: String,
        /// Whether only an operator can resolve the problem.
        pub needs_a_person: bool,
    }
}
