//! The messages between the plugins directory and the manager.
//!
//! The runtime crate owns the directory, including its files, compilation and versions. To the
//! manager, a plugin is a name, a state and the definitions in its manifest.

use std::collections::{BTreeMap, BTreeSet};

pub use oncue_api_types::{IgnoredFile, NEXT_VERSION, PINNED, PluginView};
use oncue_core::code::Code;
use oncue_core::definition::{Change, ProcessDefinition, ProcessPatch, QueuePatch};
use oncue_core::exchange::{Binding, ExchangeName};
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::process_table::ComponentState;
use tokio::sync::watch;

use super::rollout::{NextVersion, RolloutReport};
use super::routing::ExchangeAttributes;
use super::task::{ComponentVersion, TaskId};

/// The plugin loader's report of one plugin's current state. Each report replaces the previous one.
#[derive(Clone, Debug)]
pub struct PluginUpdate {
    /// The plugin's name, which is also the name of its process definition.
    pub name: PluginName,
    /// The component's file name, for display.
    pub file: String,
    /// The plugin's state, including the version that can run.
    pub state: PluginState,
    /// The process and queue definitions from the plugin's manifest, or the defaults if it has no
    /// manifest. `None` leaves the current definitions unchanged, for example when the new plugin
    /// file is invalid.
    pub definitions: Option<PluginDefinitions>,
    /// The digests of earlier working versions that are available for rollback, newest first.
    pub previous: Vec<String>,
    /// Details for display, such as size, imports, exports and compile time.
    pub facts: Vec<(String, String)>,
}

/// The key of a warning in the plugin's display details ([`PluginUpdate::facts`]). The warning says
/// that the host could not work around a known compiler toolchain bug in this plugin.
pub const UNGUARDED: &str = "unguarded";

/// Like [`UNGUARDED`], the key of a warning about an unpatched compiler toolchain bug, but for the
/// plugin version that is being rolled out.
pub const NEXT_UNGUARDED: &str = "next version unguarded";

impl PluginUpdate {
    /// Returns a warning if the host could not work around a known bug in the toolchain that built
    /// this plugin.
    ///
    /// The warning may concern the current version of the plugin or a version that is being rolled
    /// out.
    #[must_use]
    pub fn unguarded(&self) -> Option<&str> {
        let mut facts = self.facts.iter();
        let found = facts.find(|(name, _)| name == UNGUARDED || name == NEXT_UNGUARDED);
        found.map(|(_, warning)| warning.as_str())
    }

    /// Returns whether a new version of the plugin is still loading. The active version does not
    /// change until loading has finished.
    #[must_use]
    pub fn awaits_next(&self) -> bool {
        self.facts.iter().any(|(name, _)| name == NEXT_VERSION)
    }
}

/// The definitions in a plugin's manifest.
#[derive(Clone, Debug, Default)]
pub struct PluginDefinitions {
    /// The manifest's attributes for the process definition. An operator can override them.
    pub process: ProcessPatch,
    /// The queues that the plugin's handler consumes from, each with the attributes that the
    /// plugin's manifest sets.
    pub queues: Vec<(QueueName, QueuePatch)>,
    /// The exchanges that the plugin defines, and the bindings to its queues.
    pub routing: PluginRouting,
}

/// Checks a plugin's manifest for accidental loops, in which the handler would consume its own
/// output or failed messages. Returns a warning for each affected queue.
#[must_use]
pub fn consumed_outputs<'a>(
    plugin: &PluginName,
    process: &ProcessPatch,
    queues: &'a [(QueueName, QueuePatch)],
) -> BTreeMap<&'a QueueName, String> {
    // By default, a handler consumes from every queue in its manifest. A queue that sets `trigger`
    // explicitly gets no warning, because the author chose that behavior.
    //
    // The only queue of a manifest is the handler's input, so it needs stronger evidence. It gets a
    // warning if it is also the `output`, or if it is not named after the plugin and `grants.put`
    // lists its exact name.
    let mut warnings = BTreeMap::new();
    let process = ProcessDefinition::from_manifest(process.clone()).resolve();
    let mut backouts = BTreeSet::<&QueueName>::new();
    for (_, patch) in queues {
        if let Some(Change::Set(Some(backout))) = &patch.backout_queue {
            backouts.insert(backout);
        }
    }
    for (queue, patch) in queues {
        if patch.trigger.is_some() {
            continue;
        }
        let is_output = process.output.as_ref() == Some(queue);
        let is_named = || {
            process
                .grants
                .put
                .iter()
                .any(|it| it.as_str() == queue.as_str())
        };
        let keep = "set trigger = \"none\" on the queue";
        let (messages, fix) = match queues.len() {
            1 if is_output => (
                "messages that it puts on this queue",
                "set output to another queue",
            ),
            1 if is_named() && queue.as_str() != plugin.as_str() => (
                "messages that it puts on this queue",
                "add the handler's input queue to the manifest and set trigger = \"none\" on this \
                 queue",
            ),
            1 => continue,
            _ if is_output || process.grants.may_put(queue) => {
                ("messages that it puts on this queue", keep)
            }
            _ if backouts.contains(queue) => ("failed messages that are moved there", keep),
            _ => continue,
        };
        let warning = format!(
            "queue \"{queue}\" triggers the plugin's handler, as every queue in the manifest does \
             by default. Once deployed, the handler consumes the {messages}. If this is intended, \
             set trigger = \"first\" (the default) explicitly to silence this warning. Otherwise, \
             {fix}"
        );
        warnings.insert(queue, warning);
    }
    warnings
}

/// The exchanges and bindings in a plugin's manifest.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PluginRouting {
    /// The exchanges to create if they do not exist.
    pub exchanges: Vec<(ExchangeName, ExchangeAttributes)>,
    /// The bindings to the plugin's own queues.
    pub bindings: Vec<Binding>,
    /// Whether to keep the plugin's existing bindings.
    ///
    /// This is `true` if the plugin's manifest is missing or blank. The file may have been lost or
    /// not yet copied, so its absence must not remove bindings.
    pub keeps_bindings: bool,
    /// Whether these definitions stand in for a manifest that is missing, blank or deleted.
    ///
    /// If so, the manager refuses them if they differ in any way from the stored manifest's
    /// definitions.
    pub manifest_is_lost: bool,
}

impl PluginRouting {
    /// Returns whether the manifest lists no exchange and no binding.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.exchanges.is_empty() && self.bindings.is_empty()
    }
}

/// The state of a plugin, including the version that handles messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PluginState {
    /// The plugin's first version is being compiled.
    Compiling,
    /// The given version handles all messages.
    Ready(ComponentVersion),
    /// The current version handles messages, and the next version gets a share of them.
    RollingOut(ComponentVersion, Box<NextVersion>),
    /// The newest file was rejected. The previous version, if any, continues to handle messages.
    Quarantined {
        /// The reason for the rejection, including the file name.
        reason: String,
        /// The previous version, which continues to handle messages.
        serving: Option<ComponentVersion>,
    },
    /// The manifest exists, but the component file does not.
    Missing,
    /// The plugin's files were deleted.
    Removed,
}

impl PluginState {
    /// Returns the version that currently handles messages.
    #[must_use]
    pub fn serving(&self) -> Option<&ComponentVersion> {
        match self {
            Self::Ready(version) | Self::RollingOut(version, _) => Some(version),
            Self::Quarantined { serving, .. } => serving.as_ref(),
            Self::Compiling | Self::Missing | Self::Removed => None,
        }
    }

    /// Returns the name of the state.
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

    /// Returns whether and how the plugin's WebAssembly component can be run, in the form that the
    /// scheduler needs to start a task.
    ///
    /// If the component is ready, the result carries `demand`, the memory and fuel that the
    /// scheduler must reserve per task.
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

/// The reason why the queue manager rejected the definitions in a plugin's manifest. The plugin
/// loader then quarantines the plugin and reports this reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PluginRefusal {
    pub message: String,
    /// The error code, if any. The same code appears at the end of `message`.
    pub code: Option<Code>,
}

impl From<super::error::ApiError> for PluginRefusal {
    fn from(error: super::error::ApiError) -> Self {
        Self {
            message: error.message,
            code: Some(error.code),
        }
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

/// The prefix of the keys under which a host reports that it cannot synchronize files, such as
/// plugins, with the other hosts.
pub const UNSHARED: &str = "unshared-";

/// The stage that a plugin has reached while it is being loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadStage {
    /// A file has just changed or is still open for writing.
    Writing,
    /// The component is being compiled and validated.
    Compiling,
}

/// The progress of each plugin that is currently being loaded. The queue manager has not received
/// these plugin changes yet.
pub type Loading = BTreeMap<PluginName, LoadStage>;

/// The result of a scan of the plugins directory.
#[derive(Debug)]
pub struct Scanned {
    /// A watch channel that reports which plugins are still loading.
    pub loading: watch::Receiver<Loading>,
    /// The reason why the directory could not be read, if the scan failed.
    pub error: Option<String>,
}

/// The plugins that currently serve a set of queues.
#[derive(Debug, Default)]
pub struct Handlers {
    pub plugins: BTreeMap<PluginName, PluginView>,
    /// One task that still runs an old plugin version and could take another message from the
    /// queried queues. `None` if there is no such task.
    pub outdated: Option<TaskId>,
}

/// A command from an operator or the manager to the plugin loader, which watches the plugins
/// directory.
#[derive(Debug)]
pub enum PluginCommand {
    /// Scans the directory now.
    Look(super::command::Answer<Scanned>),
    /// Ends a rollout by promoting the next version, if its digest starts with the given prefix.
    Promote(
        PluginName,
        String,
        super::command::Answer<Result<String, super::error::ApiError>>,
    ),
    /// Reports the progress of a new plugin version's gradual rollout. The loader saves the
    /// statistics. If the report includes a decision, the loader also promotes or withdraws the new
    /// version.
    Rollout(Box<RolloutReport>),
    /// Switches to the previous version until the plugin's file changes again.
    Rollback(
        PluginName,
        super::command::Answer<Result<String, super::error::ApiError>>,
    ),
}
