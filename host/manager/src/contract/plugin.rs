//! Plugins as the manager sees them: what the plugins directory tells, and what becomes of
//! processes and queues.
//!
//! The directory itself (files, compiling, versions) is the runtime's. Here a plugin is a name, a
//! state, and the definitions of its manifest.

use std::collections::BTreeMap;

pub use oncue_api_types::{IgnoredFile, NEXT_VERSION, PINNED, PluginView};
use oncue_core::definition::{ProcessPatch, QueuePatch};
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::process_table::ComponentState;
use tokio::sync::watch;

use super::rollout::{NextVersion, RolloutReport};
use super::task::{ComponentVersion, TaskId};

/// What the plugins directory tells of one plugin. Each update replaces the one before.
#[derive(Clone, Debug)]
pub struct PluginUpdate {
    /// Its name: also that of its process definition.
    pub name: PluginName,
    /// The component's file, for people.
    pub file: String,
    /// What can be run.
    pub state: PluginState,
    /// What its manifest defines, or what stands for one: the process, and the queues bound to it.
    /// `None` leaves the definitions as they are (a bad drop over a good version).
    pub definitions: Option<PluginDefinitions>,
    /// Digests of earlier good versions, newest first, to which a rollback can go.
    pub previous: Vec<String>,
    /// Facts for people: size, imports, exports, compile time.
    pub facts: Vec<(String, String)>,
}

/// The fact of a version whose toolchain needs a guard that does not fit it. Its text is a warning.
pub const UNGUARDED: &str = "unguarded";

/// The same fact of the next version in a rollout.
pub const NEXT_UNGUARDED: &str = "next version unguarded";

impl PluginUpdate {
    /// Returns the warning if a version that gets messages is not guarded against its toolchain.
    #[must_use]
    pub fn unguarded(&self) -> Option<&str> {
        let mut facts = self.facts.iter();
        let found = facts.find(|(name, _)| name == UNGUARDED || name == NEXT_UNGUARDED);
        found.map(|(_, warning)| warning.as_str())
    }

    /// Whether this is only the news that the next version is being found out: what serves is what
    /// served before.
    #[must_use]
    pub fn awaits_next(&self) -> bool {
        self.facts.iter().any(|(name, _)| name == NEXT_VERSION)
    }
}

/// What a manifest defines.
#[derive(Clone, Debug, Default)]
pub struct PluginDefinitions {
    /// The process definition's base.
    pub process: ProcessPatch,
    /// The queues bound to it, with their base definitions.
    pub queues: Vec<(QueueName, QueuePatch)>,
}

/// What can be run of a plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PluginState {
    /// Its first version is being compiled.
    Compiling,
    /// This version serves.
    Ready(ComponentVersion),
    /// This version serves, and the next one gets a share of the messages.
    RollingOut(ComponentVersion, Box<NextVersion>),
    /// The latest drop was refused, for the reason given; the version before it serves on, if there
    /// is one.
    Quarantined {
        /// Why, naming the file.
        reason: String,
        /// What serves on.
        serving: Option<ComponentVersion>,
    },
    /// The manifest is there, the component is not.
    Missing,
    /// The files are gone.
    Removed,
}

impl PluginState {
    /// The version that serves.
    #[must_use]
    pub fn serving(&self) -> Option<&ComponentVersion> {
        match self {
            Self::Ready(version) | Self::RollingOut(version, _) => Some(version),
            Self::Quarantined { serving, .. } => serving.as_ref(),
            Self::Compiling | Self::Missing | Self::Removed => None,
        }
    }

    /// The word for it.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Compiling => "compiling",
            Self::Ready(_) | Self::RollingOut(..) => "ready",
            Self::Quarantined { .. } => "quarantined",
            Self::Missing => "missing",
            Self::Removed => "removed",
        }
    }

    /// What step 62 will find for a process whose component this is.
    #[must_use]
    pub fn component(&self, demand: oncue_core::admission::Demand) -> ComponentState {
        match self {
            Self::Compiling => ComponentState::Compiling,
            Self::Missing | Self::Removed => ComponentState::Missing,
            Self::Quarantined {
                reason,
                serving: None,
            } => ComponentState::Quarantined(reason.clone()),
            Self::Ready(version)
            | Self::RollingOut(version, _)
            | Self::Quarantined {
                serving: Some(version),
                ..
            } => ComponentState::Ready(version.clone(), demand),
        }
    }
}

/// Why the manager does not take a plugin's definitions. The directory quarantines it with this
/// reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PluginRefusal(pub String);

impl From<super::error::ApiError> for PluginRefusal {
    fn from(error: super::error::ApiError) -> Self {
        Self(error.message)
    }
}

impl From<&PluginUpdate> for PluginView {
    fn from(update: &PluginUpdate) -> Self {
        let serving = update.state.serving();
        let reason = match &update.state {
            PluginState::Quarantined { reason, .. } => Some(reason.clone()),
            _ => None,
        };
        Self {
            name: update.name.clone(),
            file: update.file.clone(),
            state: update.state.as_str(),
            reason,
            digest: serving.map(|version| version.digest.clone()),
            style: serving.map(|version| version.style),
            failures: None,
            process: ProcessName::from(&update.name),
            queues: update
                .definitions
                .iter()
                .flat_map(|d| d.queues.iter().map(|(name, _)| name.clone()))
                .collect(),
            previous: update.previous.clone(),
            facts: update.facts.clone(),
            rollout: None,
        }
    }
}

/// Begins the keys of the roster's notes in which a host says what it cannot share.
pub const UNSHARED: &str = "unshared-";

/// How far the files of a plugin are that are neither serving nor refused yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadStage {
    /// One of them has just changed, or is open for writing.
    Writing,
    /// The version is being compiled and tried.
    Compiling,
}

/// The plugins whose files are ahead of what the manager was told.
pub type Loading = BTreeMap<PluginName, LoadStage>;

/// Who would handle a message put on some queues now.
#[derive(Debug, Default)]
pub struct Handlers {
    pub plugins: BTreeMap<PluginName, PluginView>,
    /// A task of a replaced version that may still take one.
    pub outdated: Option<TaskId>,
}

/// What the plugins directory does at an operator's word, or the manager's.
#[derive(Debug)]
pub enum PluginCommand {
    /// Look at the files now; answered with what is loading, from then on.
    Look(super::command::Answer<watch::Receiver<Loading>>),
    /// End a rollout in favour of the next version, if its digest begins so.
    Promote(
        PluginName,
        String,
        super::command::Answer<Result<String, super::error::ApiError>>,
    ),
    /// Keep a rollout's counts, and carry out the verdict.
    Rollout(Box<RolloutReport>),
    /// Serve the version before the present one, until the file changes.
    Rollback(
        PluginName,
        super::command::Answer<Result<String, super::error::ApiError>>,
    ),
}
