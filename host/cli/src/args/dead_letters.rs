//! Arguments of `dlq`, which manages dead letters.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_terminal::fields::queue_name;

use super::values::message_id;

const LIST: &str = "\
Examples:
  oncue dlq list                        # count dead letters by reason and original queue
  oncue dlq list --messages --from orders
  oncue dlq list --queue orders.failed  # count only those on this backout queue

The list covers the dead-letter queue and all backout queues. The grouped counts cover at most \
10000 messages of each queue. OLDEST is the time since the oldest message was put, and \
LAST-FAILED is the time since the last failure.

The options --max and --detail need --messages or --search.";

const SHOW: &str = "\
Example:
  oncue dlq show 00c0ffee0000000000000042";

const REDRIVE: &str = "\
Examples:
  oncue dlq redrive 00c0ffee0000000000000042
  oncue dlq redrive --from orders --reason trapped
  oncue dlq redrive --all

Each message returns to its original queue with its attempt count reset to zero. Fix the cause \
first; \"oncue dlq list\" shows it. Dead letters that have expired or were resent are skipped, \
even when named by id, unless --include-expired or --include-resent is given.

The exit code is 4 if a selected message stays on its queue. Expired and resent messages affect \
the exit code only if they were named by id.";

const EXPORT: &str = "\
Examples:
  oncue dlq export > dead-letters.ndjson
  oncue dlq export --from orders -O orders.ndjson

Nothing is removed. Each line is a message with its dead-letter record and its body. A text body \
is in \"body\", and a binary body is in \"body-base64\".";

const IMPORT: &str = "\
Examples:
  oncue dlq import dead-letters.ndjson
  oncue dlq import dead-letters.ndjson --label second-time  # import the same messages again

Imported messages become dead letters with new ids; use \"oncue dlq redrive\" to deliver them. A \
message is skipped if it was already imported, or if its original is still on the host. If the \
original was handled after the export, the message is still imported, so a redrive would deliver \
it a second time.";

const DISCARD: &str = "\
Examples:
  oncue dlq discard 00c0ffee0000000000000042
  oncue dlq discard --from orders --detail 'not an order' --yes
  oncue dlq discard --all

Discarded messages cannot be recovered. To keep a copy, run \"oncue dlq export\", then discard by \
the exported ids. A filter or --all also deletes dead letters that arrived after the export.

Messages that were put directly on the queue have no dead-letter record and are not discarded; \
\"oncue queue clear\" removes those too. Backout queues are included only if you give ids, --from \
or --queue.";

/// The subcommands of `dlq`.
#[derive(Debug, Subcommand)]
pub(crate) enum DeadLetterCommand {
    /// List dead letters, grouped by reason or individually
    #[command(after_long_help = LIST)]
    List(ListArgs),
    /// Show a dead letter with its failure details and body
    #[command(after_long_help = SHOW)]
    Show(ShowArgs),
    /// Move dead letters back to their original queues
    #[command(after_long_help = REDRIVE)]
    Redrive(RedriveArgs),
    /// Export dead letters and their bodies as JSON lines, without removing them
    #[command(after_long_help = EXPORT)]
    Export(ExportArgs),
    /// Import exported dead letters, skipping those already imported or still on the host
    #[command(after_long_help = IMPORT)]
    Import(ImportArgs),
    /// Permanently delete dead letters
    #[command(after_long_help = DISCARD)]
    Discard(DiscardArgs),
}

/// The option that restricts a command to one dead-letter or backout queue.
#[derive(Args, Clone, Debug)]
pub(crate) struct HolderArgs {
    /// Use only the dead letters stored on this queue [default: the dead-letter queue and all
    /// backout queues; for discard without message ids or --from, only the dead-letter queue]
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: Option<QueueName>,
}

/// The option that selects the destination queue of `dlq import`.
#[derive(Args, Debug)]
pub(crate) struct DestinationArgs {
    /// Dead-letter or backout queue to import into
    #[arg(
        long,
        value_name = "QUEUE",
        value_parser = queue_name,
        default_value = "oncue.dead-letter"
    )]
    pub(crate) queue: QueueName,
}

/// Options that include expired or already resent dead letters in a redrive. By default, a redrive
/// skips those dead letters.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct IncludeArgs {
    /// Also redrive dead letters that have expired; they do not expire again
    #[arg(long)]
    pub(crate) include_expired: bool,
    /// Also redrive dead letters that were already copied with "oncue message resend"; their
    /// content is then delivered a second time
    #[arg(long)]
    pub(crate) include_resent: bool,
    /// Also redrive dead letters whose idempotency key the queue may have forgotten; they are
    /// duplicates if their producer has repeated the put
    #[arg(long)]
    pub(crate) include_unchecked: bool,
}

/// Options that filter dead letters.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct FilterArgs {
    /// Select only dead letters that came from this queue
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) from: Option<QueueName>,
    /// Select only dead letters with this reason, such as rejected, trapped or hop-limit
    #[arg(long, value_name = "REASON")]
    pub(crate) reason: Option<String>,
    /// Select only dead letters whose error detail contains this text (case-sensitive)
    #[arg(long, value_name = "TEXT")]
    pub(crate) detail: Option<String>,
    /// Select at most this many dead letters
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) max: Option<u32>,
}

impl FilterArgs {
    /// Returns whether `--from`, `--reason` or `--detail` was given.
    pub(crate) fn is_some(&self) -> bool {
        self.from.is_some() || self.reason.is_some() || self.detail.is_some()
    }
}

/// Parses a message id. If `text` is not an id but is a valid queue name, the error suggests using
/// `--from` or `--queue`.
fn selected_id(text: &str) -> Result<MessageId, String> {
    message_id(text).map_err(|error| match queue_name(text) {
        Ok(queue) => format!(
            "{error}. If you meant a queue, use --from {queue} for the messages that failed on it, \
             or --queue {queue} if it is the backout queue that now stores them"
        ),
        Err(_) => error,
    })
}

/// A selection of dead letters, by message id or by filter.
#[derive(Args, Clone, Debug)]
pub(crate) struct SelectionArgs {
    /// Select only the messages with these ids
    #[arg(id = "ID", value_name = "ID", value_parser = selected_id)]
    pub(crate) id: Vec<MessageId>,
    /// The dead-letter or backout queue to search.
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
    /// The filters that the dead letters must match.
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
}

/// Arguments of `dlq list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// The dead-letter or backout queue to list.
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
    /// The filters that the dead letters must match.
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// List individual messages instead of groups (up to 100 unless --max is given)
    #[arg(long, short)]
    pub(crate) messages: bool,
    /// List messages whose body, fields or properties contain this text, ignoring case
    #[arg(long, value_name = "TEXT")]
    pub(crate) search: Option<String>,
}

/// Arguments of `dlq show`.
#[derive(Args, Debug)]
pub(crate) struct ShowArgs {
    /// Id of the message
    #[arg(value_name = "ID", value_parser = message_id)]
    pub(crate) id: MessageId,
    /// The dead-letter or backout queue to search.
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
    /// Print only the body, as raw bytes
    #[arg(long)]
    pub(crate) raw: bool,
}

/// Arguments of `dlq redrive`.
#[derive(Args, Debug)]
pub(crate) struct RedriveArgs {
    /// The dead letters to redrive.
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Redrive all dead letters
    #[arg(long, conflicts_with_all = ["ID", "from", "reason", "detail"])]
    pub(crate) all: bool,
    /// Whether expired and resent dead letters are included.
    #[command(flatten)]
    pub(crate) include: IncludeArgs,
}

/// Arguments of `dlq export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// The dead letters to export; all of them by default.
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Write to this file [default: stdout]
    #[arg(short = 'O', long = "out", value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

/// Arguments of `dlq import`.
#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// File written by "dlq export", or - for stdin
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// The queue that receives the dead letters.
    #[command(flatten)]
    pub(crate) holder: DestinationArgs,
    /// Name for this import. Dead letters that were already imported are skipped unless you give a
    /// new name
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// Maximum size of one line of the file, or of the whole file if it is in UTF-16. The host's
    /// body-limit setting also applies
    #[arg(long, value_name = "SIZE", default_value = super::messages::MAX_INPUT,
        value_parser = super::messages::size)]
    pub(crate) max_size: u64,
}

/// Arguments of `dlq discard`.
#[derive(Args, Debug)]
pub(crate) struct DiscardArgs {
    /// The dead letters to discard.
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Discard all dead letters on the dead-letter queue, or on the queue given by --queue;
    /// ordinary messages that were put there are kept
    #[arg(long, conflicts_with_all = ["ID", "from", "reason", "detail"])]
    pub(crate) all: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_name_in_place_of_an_id_suggests_from() {
        let error = selected_id("orders").expect_err("not an id");
        assert!(error.contains("--from orders"), "{error}");
    }
}
