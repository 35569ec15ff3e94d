//! Arguments of `drain`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::values::millis;

pub(crate) const EXAMPLES: &str = "\
Examples:
  oncue drain gpu-3           drain a worker and wait for its tasks to finish
  oncue drain mq-1            drain a shared store's host and wait for a new owner
  oncue drain host            run tasks on workers only; queues and channels keep working
  oncue drain gpu-3 --undo

A drain stays in effect, even across restarts, until it is undone. If --wait expires first, the \
command exits with code 1 and the drain continues.";

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    /// Name of a worker from "oncue workers", or of a shared store's host from "oncue hosts"
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) machine: String,
    /// Put the machine back into service
    #[arg(long)]
    pub(crate) undo: bool,
    /// Maximum time to wait for the drain to finish
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "10m")]
    #[arg(conflicts_with = "undo")]
    pub(crate) wait: u64,
}
