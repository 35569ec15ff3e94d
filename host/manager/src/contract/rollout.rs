//! What the plugins directory and the manager tell each other of a rollout, and its view.
//!
//! The directory begins and ends it, and keeps it over a restart. The manager counts and judges.

use oncue_core::definition::Style;
use oncue_core::names::PluginName;
use oncue_core::rollout::{Calls, Regression, Tally, Verdict};
use oncue_core::time::Millis;
use serde::Serialize;

/// The version that is being rolled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextVersion {
    pub digest: String,
    /// How it is called, or why it cannot run beside the current version.
    pub style: Result<Style, String>,
    /// Where counting goes on, if the manager does not know this rollout yet.
    pub tally: Tally,
}

/// How a rollout stands, for the directory to keep and act on.
#[derive(Debug)]
pub struct RolloutReport {
    pub plugin: PluginName,
    /// Of the next version: a late report must not decide about another one.
    pub digest: String,
    pub tally: Tally,
    pub verdict: Verdict,
}

/// A rollout for people.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RolloutView {
    pub current: VersionView,
    pub next: VersionView,
    /// Messages that the next version failed and the current one then handled.
    pub regressions: u64,
    pub last_regression: Option<Regression>,
    /// How long the next version has had a share, in milliseconds.
    pub time: Millis,
    /// What it takes to end it.
    pub waits_for: String,
}

/// One version of a rollout.
#[derive(Clone, Debug, Serialize)]
pub struct VersionView {
    pub digest: String,
    /// Percent of the messages.
    pub share: u8,
    #[serde(flatten)]
    pub calls: Calls,
}
