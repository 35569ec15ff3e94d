//! The messages about a rollout that the plugins directory and the manager exchange.
//!
//! The directory starts, ends and persists a rollout. The manager counts outcomes and decides the
//! verdict.

pub use oncue_api_types::{RolloutView, VersionView};
use oncue_core::definition::Style;
use oncue_core::names::PluginName;
use oncue_core::rollout::{Tally, Verdict};

/// The version that is being rolled out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextVersion {
    pub digest: String,
    /// The version's handler style, or the reason why it cannot run alongside the current version.
    pub style: Result<Style, String>,
    /// The saved counters from which the manager resumes if it does not know this rollout yet.
    pub tally: Tally,
}

/// A rollout's counters and verdict, for the plugins directory to save and apply.
#[derive(Debug)]
pub struct RolloutReport {
    pub plugin: PluginName,
    /// The digest of the version being rolled out, so that a late report cannot affect a different
    /// version.
    pub digest: String,
    pub tally: Tally,
    pub verdict: Verdict,
}
