//! Workers: what they are told, and how people see them. What they say is core's [`Offer`].

pub use oncue_api_types::{WorkerComponent, WorkerState, WorkerView, WorkersView};
pub use oncue_core::placement::{MAX_COMPONENTS, Offer, WorkerRights};
use serde::{Deserialize, Serialize};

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
