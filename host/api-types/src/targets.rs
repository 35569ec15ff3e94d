//! Targets: shared limits and circuit breakers.

use oncue_core::names::{QueueName, TargetName};
use oncue_core::time::Timestamp;

api_types! {
    /// All targets.
    pub struct TargetsView as Targets {
        /// How many there are, those included that are not listed.
        pub defined: usize as u64,
        /// Open circuits first, then by name; up to 1 000.
        pub targets: Vec<TargetView>,
    }

    /// What the handlers of some queues call, with the strictest of their limits.
    pub struct TargetView as Target {
        /// Its name.
        pub name: TargetName as String,
        /// Its queues, up to 100.
        pub queues: Vec<QueueName> as Vec<String>,
        /// Tasks in process.
        pub running: u64,
        /// The limit on them, if there is one.
        pub max_tasks: Option<u32>,
        /// The limit on messages, such as `100/s`, if there is one.
        pub rate: Option<String>,
        /// Queues that wait to start a task.
        pub waiting: u64,
        /// `off`, `closed`, `open` or `probing`.
        pub circuit: &'static str as String,
        /// The circuit in words, unless it is off.
        pub detail: Option<String>,
        /// How often it has opened since the host started.
        pub opened: u64,
        /// From when on the next probe may start, while it is open.
        pub next_probe: Option<Timestamp> as Option<u64>,
    }
}

impl TargetView {
    /// Whether its circuit is open, with or without a probe under way.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.next_probe.is_some()
    }
}
