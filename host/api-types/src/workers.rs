//! The machines that run tasks.

use std::collections::BTreeMap;

use oncue_core::names::{Label, PluginName, ProcessName};
use serde::Serialize;

use crate::ResourcesView;

api_types! {
    /// The machines that run tasks.
    #[derive(Default)]
    pub struct WorkersView as Workers {
        /// The host itself, named `host`, followed by the workers sorted by name. The list includes
        /// drained workers, and workers that disconnected within the last hour.
        pub workers: Vec<WorkerView>,
        /// The names of the hosts that an operator has drained (taken out of service), when several
        /// hosts share a store.
        pub drained_hosts: Vec<String>,
    }

    /// A machine that runs tasks.
    #[derive(Default)]
    pub struct WorkerView as Worker {
        /// The machine's name.
        pub name: String,
        /// The machine's state: `ready`, `draining`, `drained`, `left` or `lost`.
        pub state: WorkerState as String,
        /// Whether the machine is currently connected.
        pub connected: bool,
        /// The version of oncue that the machine runs.
        pub version: Option<String>,
        /// The name of the token that the worker uses.
        pub identity: Option<String>,
        /// The machine's labels, excluding the built-in ones.
        pub labels: Vec<Label> as Vec<String>,
        /// The number of threads that run tasks. If there are more tasks than threads, the tasks
        /// share the threads.
        pub threads: u32,
        /// The total resources that the machine offers for tasks.
        pub capacity: ResourcesView,
        /// The resources reserved by the machine's running tasks.
        pub reserved: ResourcesView,
        /// The number of running tasks.
        pub running: u64,
        /// The number of running tasks for each process definition.
        pub processes: BTreeMap<ProcessName, u64> as BTreeMap<String, u64>,
        /// The plugin versions that the host has told the worker to load.
        pub components: Vec<WorkerComponent>,
        /// Up to 20 descriptions of the worker's problems, such as a lost connection, a plugin that
        /// failed to load, or tasks that fail to start.
        pub troubles: Vec<String>,
        /// The number of requests that the worker has made since it joined.
        pub exchanges: u64,
        /// The number of handler calls that the worker has reported since it joined.
        pub messages: u64,
        /// The time since the worker last contacted the host, in milliseconds.
        pub heard_age: Option<u64>,
    }

    /// A version of a plugin on a worker.
    pub struct WorkerComponent {
        /// The plugin's name.
        pub plugin: PluginName as String,
        /// SHA-256 of the component.
        pub digest: String,
        /// The version's state on the worker: `loading`, `ready` or `refused`.
        pub state: &'static str as String,
    }

    /// Whether an operator has drained a machine, which stops it from receiving new tasks. The
    /// setting survives restarts.
    pub struct Drain {
        /// The machine's name.
        pub machine: String,
        /// Whether the machine is taken out of service.
        pub drain: bool,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerState {
    /// The worker accepts tasks.
    #[default]
    Ready,
    /// The worker receives no new tasks and is finishing its running ones, because it was drained
    /// or is shutting down.
    Draining,
    /// The worker has no tasks and receives no new ones.
    Drained,
    /// The worker shut down cleanly.
    Left,
    /// The worker stopped responding without shutting down.
    Lost,
}

impl WorkerState {
    pub const ALL: [Self; 5] = [
        Self::Ready,
        Self::Draining,
        Self::Drained,
        Self::Left,
        Self::Lost,
    ];

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Left => "left",
            Self::Lost => "lost",
        }
    }
}
