//! The machines that run tasks.

use std::collections::BTreeMap;

use oncue_core::names::{Label, PluginName, ProcessName};
use serde::Serialize;

use crate::ResourcesView;

api_types! {
    /// The machines that run tasks.
    #[derive(Default)]
    pub struct WorkersView as Workers {
        /// The host itself, named `host`; then workers by name, with those that are drained or went
        /// within the hour.
        pub workers: Vec<WorkerView>,
        /// Hosts of a shared store that are drained.
        pub drained_hosts: Vec<String>,
    }

    /// A machine that runs tasks.
    #[derive(Default)]
    pub struct WorkerView as Worker {
        /// Its name.
        pub name: String,
        /// `ready`, `draining`, `drained`, `left` or `lost`.
        pub state: WorkerState as String,
        /// Whether it is there now.
        pub connected: bool,
        /// Of its program.
        pub version: Option<String>,
        /// Whose token it uses.
        pub identity: Option<String>,
        /// Without the built-in ones.
        pub labels: Vec<Label> as Vec<String>,
        /// Tasks that it runs at the same time; more of them take turns.
        pub threads: u32,
        /// All that it has for tasks.
        pub capacity: ResourcesView,
        /// What its tasks hold.
        pub reserved: ResourcesView,
        /// Tasks in process.
        pub running: u64,
        /// The same by process.
        pub processes: BTreeMap<ProcessName, u64> as BTreeMap<String, u64>,
        /// What it was told to load.
        pub components: Vec<WorkerComponent>,
        /// Why it was lost, what it could not load, and starts that fail; up to 20 sentences.
        pub troubles: Vec<String>,
        /// Its requests since it joined.
        pub exchanges: u64,
        /// Calls of handlers that it has reported since it joined.
        pub messages: u64,
        /// Milliseconds since it was heard.
        pub heard_age: Option<u64>,
    }

    /// A version of a plugin on a worker.
    pub struct WorkerComponent {
        /// The plugin.
        pub plugin: PluginName as String,
        /// SHA-256 of the component.
        pub digest: String,
        /// `loading`, `ready` or `refused`.
        pub state: &'static str as String,
    }

    /// An operator's word on a machine, which is durable.
    pub struct Drain {
        /// Its name.
        pub machine: String,
        /// Whether it is taken out.
        pub drain: bool,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerState {
    /// It takes tasks.
    #[default]
    Ready,
    /// It is drained or stopping, and still has tasks.
    Draining,
    /// It has no task and gets none.
    Drained,
    /// It stopped in order.
    Left,
    /// It went without saying so.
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
