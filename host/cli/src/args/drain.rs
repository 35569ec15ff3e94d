//! Arguments of `drain`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::values::millis;

pub(crate) const EXAMPLES: &str = "\
Examples:
  oncue drain gpu-3           a worker: returns when its tasks have ended
  oncue drain mq-1            a host of a shared store: returns when another owns the store
  oncue drain host            tasks run on workers only; queues and channels go on
  oncue drain gpu-3 --undo

A drain lasts until it is undone, also over restarts. Exit code 1 when the wait is over first; the \
drain then goes on.";

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    /// A name from "oncue workers", or from "oncue hosts" where the store is shared
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) machine: String,
    /// Take it back in
    #[arg(long)]
    pub(crate) undo: bool,
    /// Wait at most so long
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "10m")]
    #[arg(conflicts_with = "undo")]
    pub(crate) wait: u64,
}
