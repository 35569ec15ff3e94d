//! Plugins and their rollouts.

use oncue_core::definition::Style;
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::rollout::{Calls, Regression};

use crate::FailuresView;

api_types! {
    /// A plugin.
    pub struct PluginView as Plugin {
        /// Its name.
        pub name: PluginName as String,
        /// The component's file.
        pub file: String,
        /// `compiling`, `ready`, `quarantined` or `missing`.
        pub state: &'static str as String,
        /// Why it is quarantined.
        pub reason: Option<String>,
        /// Digest of the version that serves.
        pub digest: Option<String>,
        /// How it is called: `message`, `trigger`, `command` or another word of the attribute
        /// `style`.
        pub style: Option<Style> as Option<String>,
        /// What failed lately on the queues that it serves.
        pub failures: Option<FailuresView>,
        /// Its process definition.
        pub process: ProcessName as String,
        /// Queues bound to it by its manifest.
        pub queues: Vec<QueueName> as Vec<String>,
        /// Digests of earlier good versions, newest first.
        pub previous: Vec<String>,
        /// Size, imports, exports, compile time: pairs of a name and a text.
        pub facts: Vec<(String, String)> as Vec<Vec<String>>,
        /// Both versions, while a new one gets a share of the messages.
        pub rollout: Option<RolloutView>,
    }

    /// A page of the plugins.
    pub struct PluginsPage {
        /// The plugins, by name.
        pub plugins: Vec<PluginView>,
        /// Files whose names no plugin can have, at most 100, on every page; absent if there is
        /// none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub ignored: Vec<IgnoredFile>,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// A component or manifest whose name no plugin can have.
    #[derive(PartialEq, Eq)]
    pub struct IgnoredFile {
        /// Its name in the plugins directory.
        pub file: String,
        /// What is wrong with the name, and what to do.
        pub reason: String,
    }

    /// A new version that gets a share of the messages beside the current one.
    pub struct RolloutView as Rollout {
        /// The version that serves.
        pub current: VersionView,
        /// The version in the plugin's file.
        pub next: VersionView,
        /// Messages that the next version failed and the current one then handled.
        pub regressions: u64,
        /// The last of them.
        pub last_regression: Option<Regression> as Option<RegressionView>,
        /// How long the next version has had a share, in milliseconds.
        pub time: u64,
        /// What it takes to end the rollout, for people.
        pub waits_for: String,
    }

    /// One version of a rollout, with the calls for its own share.
    pub struct VersionView as RolloutVersion {
        /// Its digest.
        pub digest: String,
        /// Percent of the messages.
        pub share: u8,
        /// Calls that ended ok.
        pub handled: u64,
        /// Calls that were stopped, or answered retry, reject or defer.
        pub failed: u64,
        /// Fuel that all calls burnt.
        pub fuel: u64,
        /// Microseconds that all calls took.
        pub micros: u64,
    }

    /// A failure of the next version on a message that the current one then handled.
    pub struct RegressionView as Regression {
        /// The task whose record says why.
        pub task: u64,
        /// How the call ended.
        pub outcome: String,
    }

    /// What serves after a rollback.
    pub struct RolledBack {
        /// Digest of the version that serves now, until the plugin's file changes.
        pub digest: String,
    }

    /// What serves after a promotion.
    pub struct Promoted {
        /// Digest of the version that gets all messages now.
        pub digest: String,
    }
}

/// The fact of a plugin that serves while its next version is being read and compiled.
pub const NEXT_VERSION: &str = "next version";

/// The fact of a plugin that a rollback holds at a version.
pub const PINNED: &str = "pinned";

impl VersionView {
    #[must_use]
    pub fn new(digest: &str, share: u8, calls: Calls) -> Self {
        Self {
            digest: digest.to_owned(),
            share,
            handled: calls.handled,
            failed: calls.failed,
            fuel: calls.fuel,
            micros: calls.micros,
        }
    }
}

impl PluginView {
    /// Returns whether the plugin serves while its next version is being read and compiled.
    #[must_use]
    pub fn awaits_next(&self) -> bool {
        self.facts.iter().any(|(name, _)| name == NEXT_VERSION)
    }
}
