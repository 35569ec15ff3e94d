//! Arguments of `dlq`: the dead letters of a host.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_terminal::fields::queue_name;

use super::values::message_id;

const LIST: &str = "\
Examples:
  oncue dlq list                         the groups: why, from which queue, how many
  oncue dlq list --messages --from orders
  oncue dlq list --queue orders.failed   only this backout queue

The list covers the dead-letter queue and all backout queues. The groups count at most 10 000 \
messages of each. OLDEST is the age of the oldest message, NEWEST the time since the last failure.";

const SHOW: &str = "\
Example:
  oncue dlq show 00c0ffee0000000000000042";

const REDRIVE: &str = "\
Examples:
  oncue dlq redrive 00c0ffee0000000000000042
  oncue dlq redrive --from orders --reason trapped
  oncue dlq redrive --all

Each goes back to the queue it came from, with its attempts at zero. Cure the cause first: \
\"oncue dlq list\" names it. Dead letters that have expired or were resent are skipped, even when \
named by id, unless --include-expired or --include-resent is given.";

const EXPORT: &str = "\
Examples:
  oncue dlq export > dead-letters.ndjson
  oncue dlq export --from orders -O orders.ndjson

Nothing is removed. Each line is a message with its dead-letter record and its body: \"body\" is \
text, \"body-base64\" anything else.";

const IMPORT: &str = "\
Examples:
  oncue dlq import dead-letters.ndjson
  oncue dlq import dead-letters.ndjson --label second-time

They are dead letters again, under new ids; \"oncue dlq redrive\" sends them on. Those that were \
imported before, or whose original is still on the host, are skipped, so a repeat is safe.";

const DISCARD: &str = "\
Examples:
  oncue dlq discard 00c0ffee0000000000000042
  oncue dlq discard --from orders --detail 'not an order' --yes
  oncue dlq discard --all

What is discarded is gone; \"oncue dlq export\" keeps a copy first. Messages that were put there \
by hand have no dead-letter record and stay: \"oncue queue clear\" removes those too. Backout \
queues are included only with ids, --from or --queue.";

/// What to do with dead letters.
#[derive(Debug, Subcommand)]
pub(crate) enum DeadLetterCommand {
    /// List dead letters by groups: why, where they came from, how many
    #[command(after_long_help = LIST)]
    List(ListArgs),
    /// Show a dead letter: its fields, the last log, the backtrace and the body
    #[command(after_long_help = SHOW)]
    Show(ShowArgs),
    /// Put dead letters back to the queues they came from
    #[command(after_long_help = REDRIVE)]
    Redrive(RedriveArgs),
    /// Write dead letters with their bodies as JSON lines; they stay where they are
    #[command(after_long_help = EXPORT)]
    Export(ExportArgs),
    /// Bring exported dead letters back; a repeat doubles none
    #[command(after_long_help = IMPORT)]
    Import(ImportArgs),
    /// Remove dead letters for good
    #[command(after_long_help = DISCARD)]
    Discard(DiscardArgs),
}

/// The queue that holds them.
#[derive(Args, Clone, Debug)]
pub(crate) struct HolderArgs {
    /// Only this dead-letter or backout queue [default: all of them]
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: Option<QueueName>,
}

/// The queue that an import puts to.
#[derive(Args, Debug)]
pub(crate) struct DestinationArgs {
    /// The dead-letter or backout queue
    #[arg(
        long,
        value_name = "QUEUE",
        value_parser = queue_name,
        default_value = "oncue.dead-letter"
    )]
    pub(crate) queue: QueueName,
}

/// Marked dead letters that a redrive takes although it normally skips them.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct IncludeArgs {
    /// Also redrive dead letters that have expired; they do not expire again
    #[arg(long)]
    pub(crate) include_expired: bool,
    /// Also redrive dead letters that were resent, which delivers them a second time
    #[arg(long)]
    pub(crate) include_resent: bool,
}

/// Which dead letters are meant.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct FilterArgs {
    /// Only those that came from this queue
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) from: Option<QueueName>,
    /// Only those with this reason, such as rejected, trapped or hop-limit
    #[arg(long, value_name = "REASON")]
    pub(crate) reason: Option<String>,
    /// Only those whose detail contains this text
    #[arg(long, value_name = "TEXT")]
    pub(crate) detail: Option<String>,
    /// Up to so many
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) max: Option<u32>,
}

impl FilterArgs {
    /// Whether they narrow the dead letters down.
    pub(crate) fn is_some(&self) -> bool {
        self.from.is_some() || self.reason.is_some() || self.detail.is_some()
    }
}

/// Dead letters of a queue, by their ids or by what they have in common.
#[derive(Args, Clone, Debug)]
pub(crate) struct MeantArgs {
    /// Only these messages
    #[arg(id = "ID", value_name = "ID", value_parser = message_id)]
    pub(crate) id: Vec<MessageId>,
    /// Where they are.
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
    /// Which.
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
}

/// Arguments of `dlq list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Where they are.
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
    /// Which.
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// List single messages, not groups; up to 100 without --max
    #[arg(long, short)]
    pub(crate) messages: bool,
    /// List the messages with this text in body, fields or properties, whatever its case
    #[arg(long, value_name = "TEXT")]
    pub(crate) search: Option<String>,
}

/// Arguments of `dlq show`.
#[derive(Args, Debug)]
pub(crate) struct ShowArgs {
    /// The message's id
    #[arg(value_name = "ID", value_parser = message_id)]
    pub(crate) id: MessageId,
    /// Where it is.
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
    /// Print the body alone, byte by byte as it is
    #[arg(long)]
    pub(crate) raw: bool,
}

/// Arguments of `dlq redrive`.
#[derive(Args, Debug)]
pub(crate) struct RedriveArgs {
    /// Which.
    #[command(flatten)]
    pub(crate) meant: MeantArgs,
    /// All of them
    #[arg(long, conflicts_with_all = ["ID", "from", "reason", "detail"])]
    pub(crate) all: bool,
    /// Which marked ones.
    #[command(flatten)]
    pub(crate) include: IncludeArgs,
}

/// Arguments of `dlq export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Which; all of them if nothing is said.
    #[command(flatten)]
    pub(crate) meant: MeantArgs,
    /// Write to this file [default: stdout]
    #[arg(short = 'O', long = "out", value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

/// Arguments of `dlq import`.
#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// What "dlq export" wrote; - is stdin
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Where they go.
    #[command(flatten)]
    pub(crate) holder: DestinationArgs,
    /// Under a new label, what was imported before is imported again
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// Refuse a longer line, or a longer file in UTF-16; the host's body-limit applies too
    #[arg(long, value_name = "SIZE", default_value = super::messages::MAX_INPUT,
        value_parser = super::messages::size)]
    pub(crate) max_size: u64,
}

/// Arguments of `dlq discard`.
#[derive(Args, Debug)]
pub(crate) struct DiscardArgs {
    /// Which.
    #[command(flatten)]
    pub(crate) meant: MeantArgs,
    /// All of them
    #[arg(long, conflicts_with_all = ["ID", "from", "reason", "detail"])]
    pub(crate) all: bool,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
}
