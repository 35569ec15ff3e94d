//! Arguments of `connection` and `consumer`.

use clap::Subcommand;
use oncue_core::names::QueueName;
use oncue_terminal::fields::queue_name;

/// The subcommands of `connection`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConnectionCommand {
    /// List the connections of AMQP clients, with their consumers and unacknowledged messages
    List,
    /// Close a connection; this can delete its exclusive and auto-delete queues
    Close {
        /// Id of the connection, from "oncue connection list"
        #[arg(value_name = "NUMBER")]
        connection: u64,
    },
}

/// The subcommands of `consumer`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConsumerCommand {
    /// List consumers with their prefetch limits and unacknowledged messages
    List {
        /// Only the consumers of this queue
        #[arg(value_name = "QUEUE", value_parser = queue_name)]
        queue: Option<QueueName>,
    },
    /// Stop deliveries to a consumer; it keeps the messages that it already has
    Cancel {
        /// Id of the consumer, from "oncue consumer list"
        #[arg(value_name = "NUMBER")]
        consumer: u64,
    },
}
