//! Arguments of commands about messages.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::quantity::parse_size;
use oncue_terminal::fields::{FieldArgs, queue_name};

use super::dead_letters::FilterArgs;
use super::values::{message_id, millis};

/// The default of `--max-size`: four times the default `body-limit` of a host.
pub(super) const MAX_INPUT: &str = "64MiB";

/// Parses a size such as `64MiB`.
pub(super) fn size(text: &str) -> Result<u64, String> {
    let size = parse_size(text).map_err(|error| format!("it {}", error.fact()))?;
    // JSON may be twice as long as the longest body.
    Ok(size.min(2 * MAX_MESSAGE_LENGTH))
}

const PUT_EXAMPLES: &str = "\
Examples:
  oncue put orders '{\"order\":\"o-1\",\"kind\":\"invoice\",\"amount\":12.5}'
  oncue put orders --file order.json --priority 7 --property region=eu
  oncue put orders --lines < orders.ndjson
  generate | oncue put orders -
  oncue put orders hello --idempotency-key import-1 --count 10

Prints the id of each message on stdout once it is durable; with -o json, each answer of the host \
on a line.";

const GET_EXAMPLES: &str = "\
Examples:
  oncue get invoices                     one message, or exit code 3 at once
  oncue get invoices --wait 5m           wait for one
  oncue get invoices --max 100 -o json   up to 100, as JSON
  oncue get invoices --keep              do not acknowledge; settle it with \"oncue lease\"

A message is acknowledged after it was printed: if this command dies before, the message is \
back on its queue when the lease ends. With --keep a line \"lease TOKEN\" stands before each body. \
A single body goes into a file or pipe byte for byte; with --max each is followed by a line end.";

const RESEND_EXAMPLES: &str = "\
Examples:
  oncue message resend oncue.dead-letter 00c0ffee0000000000000042 --edit
  oncue message resend orders 00c0ffee0000000000000042 --file order.json --to test

The copy has the original's body, fields and properties unless others are given, but not its \
expiry or delay. Its id is printed. The original stays unless --remove is given. A dead letter \
that stays is marked as resent, and a redrive skips it.";

const REDRIVE_EXAMPLES: &str = "\
Examples:
  oncue redrive --all                    all dead letters
  oncue redrive --from orders --detail 'not an order' --max 100";

/// Arguments of `put`.
#[derive(Args, Debug)]
#[command(after_long_help = PUT_EXAMPLES)]
pub(crate) struct PutArgs {
    /// The queue to put to
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// The body; - reads it from stdin
    #[arg(
        value_name = "BODY",
        allow_hyphen_values = true,
        conflicts_with = "file"
    )]
    pub(crate) body: Option<String>,
    /// Read the body from this file
    #[arg(long, short, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// One message for each line, of --file or stdin; empty lines are passed over
    #[arg(long, short)]
    pub(crate) lines: bool,
    /// Put the same message so many times
    #[arg(long, value_name = "NUMBER", conflicts_with = "lines", default_value_t = 1,
        value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub(crate) count: u64,
    /// Its fields.
    #[command(flatten)]
    pub(crate) fields: FieldArgs,
}

/// Arguments of `get`.
#[derive(Args, Debug)]
#[command(after_long_help = GET_EXAMPLES)]
pub(crate) struct GetArgs {
    /// The queue to get from
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Wait so long for a message, such as 20s
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "0s")]
    pub(crate) wait: u64,
    /// Get up to so many
    #[arg(long, value_name = "NUMBER", default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) max: u32,
    /// How long the messages are yours before they must be settled
    #[arg(long, value_name = "TIME", value_parser = millis)]
    pub(crate) lease: Option<u64>,
    /// Only the message of this id
    #[arg(long, value_name = "ID", value_parser = message_id)]
    pub(crate) id: Option<MessageId>,
    /// Only messages of this correlation id
    #[arg(long, value_name = "ID")]
    pub(crate) correlation_id: Option<String>,
    /// Acknowledge each message after it was printed (the default)
    #[arg(long, overrides_with = "keep")]
    pub(crate) ack: bool,
    /// Leave the messages under their leases and print the tokens
    #[arg(long, overrides_with = "ack")]
    pub(crate) keep: bool,
    /// Print bodies byte by byte as they are, with nothing between them
    #[arg(long)]
    pub(crate) raw: bool,
}

/// Arguments of `browse`.
#[derive(Args, Debug)]
pub(crate) struct BrowseArgs {
    /// The queue to look at
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Show up to so many messages
    #[arg(long, value_name = "NUMBER", default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) max: u32,
    /// Go on where an earlier browse ended
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
    /// Only messages that a get would take now
    #[arg(long)]
    pub(crate) ready: bool,
    /// Only messages with this text in body, fields or properties, whatever its case
    #[arg(long, value_name = "TEXT")]
    pub(crate) search: Option<String>,
}

/// What to do with one message.
#[derive(Debug, Subcommand)]
pub(crate) enum MessageCommand {
    /// Print a message's fields and body
    Show(ShowMessageArgs),
    /// Show a message, on whichever queue it is
    Find(IdArg),
    /// Search the messages of all queues for a text
    Search(SearchArgs),
    /// Show a message's way from queue to queue: what led to it, what came of it
    Lineage(IdArg),
    /// Put an edited copy of a message
    #[command(after_long_help = RESEND_EXAMPLES)]
    Resend(Box<ResendArgs>),
    /// Remove a message from its queue
    Remove(RemoveMessageArgs),
    /// Free a parked message: it is tried again
    Release(MessageArgs),
}

/// Arguments of `message search`.
#[derive(Args, Debug)]
pub(crate) struct SearchArgs {
    /// The text to find in bodies, fields and properties, ignoring case
    #[arg(value_name = "TEXT")]
    pub(crate) text: String,
    /// Show up to so many messages
    #[arg(long, value_name = "NUMBER", default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) max: u32,
    /// Continue where an earlier search ended
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
}

/// One message of a queue.
#[derive(Args, Debug)]
pub(crate) struct MessageArgs {
    /// The queue it is on
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// The message's id
    #[arg(value_name = "ID", value_parser = message_id)]
    pub(crate) id: MessageId,
}

/// A message on any queue.
#[derive(Args, Debug)]
pub(crate) struct IdArg {
    /// The message's id
    #[arg(value_name = "ID", value_parser = message_id)]
    pub(crate) id: MessageId,
}

/// Arguments of `message resend`.
#[derive(Args, Debug)]
pub(crate) struct ResendArgs {
    /// The original.
    #[command(flatten)]
    pub(crate) message: MessageArgs,
    /// The new body
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["file", "edit"])]
    pub(crate) body: Option<String>,
    /// Read the new body from this file; - is stdin
    #[arg(long, short, value_name = "FILE", conflicts_with = "edit")]
    pub(crate) file: Option<PathBuf>,
    /// Change the body in $VISUAL or $EDITOR
    #[arg(long)]
    pub(crate) edit: bool,
    /// Refuse a longer file; the host's body-limit applies too
    #[arg(long, value_name = "SIZE", default_value = MAX_INPUT, value_parser = size)]
    pub(crate) max_size: u64,
    /// The queue for the copy [default: where a dead letter came from, else the same]
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) to: Option<QueueName>,
    /// Leave this property out; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) unset: Vec<String>,
    /// Remove the original in the same commit
    #[arg(long)]
    pub(crate) remove: bool,
    /// Fields that differ.
    #[command(flatten)]
    pub(crate) fields: FieldArgs,
}

/// Arguments of `message show`.
#[derive(Args, Debug)]
pub(crate) struct ShowMessageArgs {
    /// Which message.
    #[command(flatten)]
    pub(crate) message: MessageArgs,
    /// Print the body alone, byte by byte as it is
    #[arg(long)]
    pub(crate) raw: bool,
}

/// Arguments of `message remove`.
#[derive(Args, Debug)]
pub(crate) struct RemoveMessageArgs {
    /// Which message.
    #[command(flatten)]
    pub(crate) message: MessageArgs,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
}

/// What to do with a lease.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// The messages are handled: remove them
    Ack(TokenArgs),
    /// Give messages back; this counts as a failed attempt
    Nack(NackArgs),
    /// Keep messages for longer
    Extend(ExtendArgs),
}

/// Leases by their tokens.
#[derive(Args, Debug)]
pub(crate) struct TokenArgs {
    /// The tokens that "get --keep" printed
    #[arg(value_name = "TOKEN", required = true)]
    pub(crate) token: Vec<String>,
}

/// Arguments of `lease nack`.
#[derive(Args, Debug)]
pub(crate) struct NackArgs {
    /// Which leases.
    #[command(flatten)]
    pub(crate) tokens: TokenArgs,
    /// Why, for the record
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Try again after so long, such as 10s
    #[arg(long, value_name = "TIME", value_parser = millis)]
    pub(crate) delay: Option<u64>,
}

/// Arguments of `lease extend`.
#[derive(Args, Debug)]
pub(crate) struct ExtendArgs {
    /// Which leases.
    #[command(flatten)]
    pub(crate) tokens: TokenArgs,
    /// How long from now, such as 1m
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "30s")]
    pub(crate) lease: u64,
}

/// Arguments of `redrive`.
#[derive(Args, Debug)]
#[command(after_long_help = REDRIVE_EXAMPLES)]
pub(crate) struct RedriveArgs {
    /// The queue that holds the dead letters [default: the dead-letter and all backout queues]
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: Option<QueueName>,
    /// Only this message; may be repeated
    #[arg(long, value_name = "ID", value_parser = message_id)]
    pub(crate) id: Vec<MessageId>,
    /// Which.
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// All of them
    #[arg(long, conflicts_with_all = ["id", "from", "reason", "detail"])]
    pub(crate) all: bool,
    /// Which marked ones.
    #[command(flatten)]
    pub(crate) include: super::dead_letters::IncludeArgs,
}
