//! Arguments of `verify` and `repair`.

use clap::Args;

use super::token::DataArgs;

const VERIFY: &str = "\
Examples:
  oncue verify --data-dir ./data    with the host stopped, as its user

Reads every file, row and message, and compares the queues' counts with them. Exits with 1 if the \
store is damaged.";

const REPAIR: &str = "\
Examples:
  oncue repair --data-dir ./data                  says what is damaged, and changes nothing
  oncue repair --data-dir ./data --accept-loss    keeps all that can be read

What unreadable commits put is gone afterwards, and what they removed may be back. The damaged \
files, a report and a list of the lost messages, idempotency keys and definitions stay in \
store/damaged-N. A damaged keyspace is copied, which needs as much room again.";

/// Arguments of `verify`.
#[derive(Args, Debug)]
#[command(after_long_help = VERIFY)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    pub(crate) data: DataArgs,
}

/// Arguments of `repair`.
#[derive(Args, Debug)]
#[command(after_long_help = REPAIR)]
pub(crate) struct RepairArgs {
    #[command(flatten)]
    pub(crate) data: DataArgs,
    /// Give up what cannot be read
    #[arg(long)]
    pub(crate) accept_loss: bool,
}
