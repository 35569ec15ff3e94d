//! Arguments of `queue` and `process`.

use clap::{Args, Subcommand, ValueEnum};
use oncue_core::names::{ProcessName, QueueName};
use oncue_terminal::fields::queue_name;

use super::attributes::{Attributes, OfProcess, OfQueue};
use super::home::{MOVE_QUEUE, MoveQueueArgs};
use super::values::process_name;

const LIST_QUEUES: &str = "\
Examples:
  oncue queue list
  oncue queue list --hide-empty --sort oldest-age --max 20
  oncue queue list --search audit -o json

The host returns the list in pages. Without --max, all pages are fetched.";

const DEFINE_QUEUE: &str = "\
Examples:
  oncue queue define orders
  oncue queue define orders trigger=depth trigger-depth=100 process=route-orders
  oncue queue define orders --max-depth 5000 --backout-queue orders.failed

Defining a queue again with the same attributes changes nothing.";

const ALTER_QUEUE: &str = "\
Examples:
  oncue queue alter orders max-tasks=4
  oncue queue alter orders --reset max-tasks      # revert to the manifest's value
  oncue queue alter report schedule.cron=@daily   # change one field of the schedule
  oncue queue alter report --reset schedule.body  # remove one field of the schedule";

const DEFINE_PROCESS: &str = "\
Examples:
  oncue process define route-orders component=route-orders.wasm fuel='10 G'
  oncue process define route-orders --grants.put 'invoices,audit.*'
  oncue process define route-orders config.region=eu  # set the configuration key region to eu

The attributes \"config\" and \"output\" can only be given as NAME=VALUE.";

const ALTER_PROCESS: &str = "\
Examples:
  oncue process alter route-orders memory='128 MiB'
  oncue process alter route-orders --reset memory             # revert to the manifest's value
  oncue process alter route-orders config.region=eu           # set one key of the configuration
  oncue process alter route-orders grants.environment.TZ=UTC  # set one environment variable

The attributes \"config\" and \"output\" can only be given as NAME=VALUE.";

/// The subcommands of `queue`.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// List queues with their depth and state
    #[command(after_long_help = LIST_QUEUES)]
    List(ListQueuesArgs),
    /// Show a queue's state and attributes, and where each value comes from
    Show(QueueArg),
    /// Define a queue, or set attributes on an existing queue
    #[command(after_long_help = DEFINE_QUEUE)]
    Define(DefineQueueArgs),
    /// Change the attributes of an existing queue
    #[command(after_long_help = ALTER_QUEUE)]
    Alter(AlterQueueArgs),
    /// Delete a queue; requires --force if the queue has messages
    Delete(DeleteQueueArgs),
    /// Remove all messages from a queue, except those in flight
    Clear(ClearQueueArgs),
    /// Immediately retry all messages that are waiting for their next attempt
    Retry(QueueArg),
    /// Show which queue manager holds a queue, and the progress of any move
    Home(QueueArg),
    /// Move a queue and its messages to another queue manager
    #[command(after_long_help = MOVE_QUEUE)]
    Move(MoveQueueArgs),
}

/// The subcommands of `schedule`.
#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleCommand {
    /// List schedules with their next run in the schedule's time zone, local time (TZ) and UTC
    List,
    /// Put a queue's scheduled message now, without changing the next scheduled run
    Run(QueueArg),
}

/// Arguments of `queue list`.
#[derive(Args, Debug)]
pub(crate) struct ListQueuesArgs {
    /// List only queues whose name contains this text, ignoring case
    #[arg(long, value_name = "TEXT")]
    pub(crate) search: Option<String>,
    /// List only queues that have messages
    #[arg(long)]
    pub(crate) hide_empty: bool,
    /// What to sort the queues by [default: failures; with --order or -o json, the default is name]
    #[arg(long, value_enum, value_name = "WORD")]
    pub(crate) sort: Option<QueueSort>,
    /// Sort order [default: ascending for names, descending for numbers]
    #[arg(long, value_enum, value_name = "ORDER")]
    pub(crate) order: Option<SortOrder>,
    /// List at most this many queues [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max: Option<u32>,
}

/// The sort key of `queue list`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum QueueSort {
    /// Sort by name
    Name,
    /// Sort by number of messages
    Depth,
    /// Sort by the age of the oldest message
    OldestAge,
    /// Sort by number of running tasks
    Running,
    /// List failing queues first, then sort by name
    Failures,
}

impl QueueSort {
    /// Returns the name of this sort key in the HTTP API.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Depth => "depth",
            Self::OldestAge => "oldest-age",
            Self::Running => "running",
            Self::Failures => "failures",
        }
    }
}

/// The sort order of `queue list`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SortOrder {
    /// Smallest value first
    Ascending,
    /// Largest value first
    Descending,
}

impl SortOrder {
    /// Returns the name of this sort order in the HTTP API.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Ascending => "ascending",
            Self::Descending => "descending",
        }
    }
}

/// The argument of commands that act on one queue.
#[derive(Args, Debug)]
pub(crate) struct QueueArg {
    /// Name of the queue
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
}

/// Arguments of `queue define`.
#[derive(Args, Debug)]
pub(crate) struct DefineQueueArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// The queue's attributes.
    #[command(flatten)]
    pub(crate) attributes: Attributes<OfQueue>,
}

/// Arguments of `queue alter`.
#[derive(Args, Debug)]
pub(crate) struct AlterQueueArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// The attributes to change.
    #[command(flatten)]
    pub(crate) attributes: Attributes<OfQueue>,
    /// Reset an attribute to the manifest's value or the default, or remove one key of a table
    #[arg(long, value_name = "NAME")]
    pub(crate) reset: Vec<String>,
}

/// Arguments of `queue delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteQueueArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Delete the queue even if it has messages, and delete the messages too; refused while a
    /// message is leased or otherwise in flight
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Arguments of `queue clear`.
#[derive(Args, Debug)]
pub(crate) struct ClearQueueArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

/// The subcommands of `process`.
#[derive(Debug, Subcommand)]
pub(crate) enum ProcessCommand {
    /// List processes and the state of their components
    List,
    /// Show a process's state and attributes, and where each value comes from
    Show(ProcessArg),
    /// Define a process, or set attributes on an existing process
    #[command(after_long_help = DEFINE_PROCESS)]
    Define(DefineProcessArgs),
    /// Change the attributes of an existing process
    #[command(after_long_help = ALTER_PROCESS)]
    Alter(AlterProcessArgs),
    /// Delete a process definition and stop its tasks, even if queues use it
    Delete(ProcessArg),
}

/// The argument of commands that act on one process.
#[derive(Args, Debug)]
pub(crate) struct ProcessArg {
    /// Name of the process
    #[arg(value_name = "PROCESS", value_parser = process_name)]
    pub(crate) process: ProcessName,
}

/// Arguments of `process define`.
#[derive(Args, Debug)]
pub(crate) struct DefineProcessArgs {
    /// Name of the process
    #[arg(id = "PROCESS", value_name = "PROCESS", value_parser = process_name)]
    pub(crate) process: ProcessName,
    /// The process's attributes.
    #[command(flatten)]
    pub(crate) attributes: Attributes<OfProcess>,
}

/// Arguments of `process alter`.
#[derive(Args, Debug)]
pub(crate) struct AlterProcessArgs {
    /// Name of the process
    #[arg(id = "PROCESS", value_name = "PROCESS", value_parser = process_name)]
    pub(crate) process: ProcessName,
    /// The attributes to change.
    #[command(flatten)]
    pub(crate) attributes: Attributes<OfProcess>,
    /// Reset an attribute to the manifest's value or the default, or remove one key of a table
    #[arg(long, value_name = "NAME")]
    pub(crate) reset: Vec<String>,
}
