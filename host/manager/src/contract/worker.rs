//! Workers: what they are told, and how people see them. What they say is core's [`Offer`].

use std::collections::BTreeMap;

use oncue_core::names::{Label, PluginName, ProcessName};
pub use oncue_core::placement::{MAX_COMPONENTS, Offer, WorkerRights};
use oncue_core::time::Millis;
use serde::{Deserialize, Serialize, Serializer};

use super::status::ResourcesView;
use super::task::ComponentVersion;

/// Most workers of one manager at a time.
pub const MAX_WORKERS: usize = 256;

/// What the manager wants of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Orders {
    /// What to load, one entry for each digest; at most [`MAX_COMPONENTS`].
    pub components: Vec<ComponentVersion>,
    /// False while plugins are being read or tasks of a replaced version run: unload nothing then.
    pub is_complete: bool,
    /// An operator has taken it out: it gets no tasks.
    pub is_draining: bool,
}

/// The machines that run a manager's tasks.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct WorkersView {
    /// The host itself, named `host`; then workers by name, those that went lately included.
    pub workers: Vec<WorkerView>,
    /// Hosts of a shared store that are drained.
    pub drained_hosts: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

impl Serialize for WorkerState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// One machine.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct WorkerView {
    pub name: String,
    pub state: WorkerState,
    pub connected: bool,
    pub version: Option<String>,
    /// Whose token it uses.
    pub identity: Option<String>,
    /// Without the built-in ones.
    pub labels: Vec<Label>,
    pub threads: u32,
    pub capacity: ResourcesView,
    pub reserved: ResourcesView,
    /// Tasks in process.
    pub running: u64,
    /// The same by process.
    pub processes: BTreeMap<ProcessName, u64>,
    /// What it was told to load.
    pub components: Vec<WorkerComponent>,
    /// Why it went, what it could not load, and starts that fail: a sentence each.
    pub troubles: Vec<String>,
    /// Since it joined.
    pub exchanges: u64,
    /// Calls that it has reported since it joined.
    pub messages: u64,
    /// How long ago it was heard.
    pub heard_age: Option<Millis>,
}

/// A version of a plugin on a worker.
#[derive(Clone, Debug, Serialize)]
pub struct WorkerComponent {
    pub plugin: PluginName,
    pub digest: String,
    /// `loading`, `ready` or `refused`.
    pub state: &'static str,
}
