//! Arguments of `target`.

use clap::{Args, Subcommand};
use oncue_core::names::TargetName;

pub(super) const EXAMPLES: &str = "\
Examples:
  oncue queue alter payments target.name=bank target.rate=50/s target.breaker=on
  oncue queue alter refunds target.name=bank
  oncue target list
  oncue target probe bank

A target is what handlers call. Queues that name the same one share its limits and its circuit.";

/// What to do with targets.
#[derive(Debug, Subcommand)]
pub(crate) enum TargetCommand {
    /// List the targets with their limits, open circuits first
    List,
    /// Try one message now, instead of after the pause
    Probe(TargetArg),
    /// Close the circuit without a probe: all its queues go on
    Close(TargetArg),
}

/// A target.
#[derive(Args, Debug)]
pub(crate) struct TargetArg {
    /// The target's name
    #[arg(value_name = "TARGET")]
    pub(crate) target: TargetName,
}
