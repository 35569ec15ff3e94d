//! What the plugins directory and the manager tell each other of a rollout, and its view.
//!
//! The directory begins and ends it, and keeps it over a restart. The manager counts and judges.

pub use oncue_api_types::{RolloutView, VersionView};
use oncue_core::definition::Style;
use oncue_core::names::PluginName;
use oncue_core::rollout::{Tally, Verdict};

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
