//! Parts of the views of plugins, described for the OpenAPI document as in [`super::schema`].
#![expect(dead_code, reason = "only describes; the views are the manager's")]

use utoipa::ToSchema;

/// A new version that gets a share of the messages beside the current one.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Rollout {
    /// The version that serves.
    current: RolloutVersion,
    /// The version in the plugin's file.
    next: RolloutVersion,
    /// Messages that the next version failed and the current one then handled.
    regressions: u64,
    /// The last of them.
    last_regression: Option<Regression>,
    /// How long the next version has had a share, in milliseconds.
    time: u64,
    /// What it takes to end the rollout, for people.
    waits_for: String,
}

/// One version of a rollout, with the calls for its own share.
#[derive(ToSchema)]
pub(crate) struct RolloutVersion {
    /// Its digest.
    digest: String,
    /// Percent of the messages.
    share: u8,
    /// Calls that ended ok.
    handled: u64,
    /// Calls that were stopped, or answered retry, reject or defer.
    failed: u64,
    /// Fuel that all calls burnt.
    fuel: u64,
    /// Microseconds that all calls took.
    micros: u64,
}

/// A failure of the next version on a message that the current one then handled.
#[derive(ToSchema)]
pub(crate) struct Regression {
    /// The task whose record says why.
    task: u64,
    /// How the call ended.
    outcome: String,
}

/// A component or manifest whose name no plugin can have.
#[derive(ToSchema)]
pub(crate) struct IgnoredFile {
    /// Its name in the plugins directory.
    file: String,
    /// What is wrong with the name, and what to do.
    reason: String,
}
