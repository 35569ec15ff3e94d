//! The `connection` and `consumer` commands, which list and disconnect AMQP clients.

use oncue_api_types::client::{ConnectionView, ConnectionsPage, ConsumerJson, ConsumersPage};
use oncue_core::names::QueueName;
use oncue_terminal::cells;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{format_number, format_timestamp, number_of};

use super::{Context, dangling};
use crate::args::clients::{ConnectionCommand, ConsumerCommand};
use crate::client::{Request, decode};

pub(super) fn connection(context: &Context, command: &ConnectionCommand) -> Result<(), Failure> {
    match command {
        ConnectionCommand::List => {
            let answer = context.client.list("connections", &[], None)?;
            context.present(&answer, |page: ConnectionsPage| {
                let table = connections(&page.connections);
                context.screen.table(&table, "no AMQP client is connected")
            })
        }
        ConnectionCommand::Close { connection: id } => close(context, *id),
    }
}

/// Closes the connection `id`, and prints which queues are deleted as a result.
fn close(context: &Context, id: u64) -> Result<(), Failure> {
    // A caller that may not list connections can still close one.
    let doomed = doomed_queues(context, id).unwrap_or_default();
    context.perform(
        Request::delete(&["connections", &id.to_string()]),
        &format!(
            "connection {id} is closing. Its exclusive queues are deleted with their messages. So \
             are auto-delete queues that lose their last consumer. On other queues, the \
             connection's unacknowledged messages are requeued. A length limit or x-delivery-limit \
             can still drop or dead-letter them. Deliveries to a no-ack consumer are lost if the \
             client does not read them in time; the host then logs a warning"
        ),
    )?;
    for warning in doomed {
        context.screen.say(&warning);
    }
    Ok(())
}

/// Returns a warning for each queue that closing a connection deletes.
fn doomed_queues(context: &Context, id: u64) -> Result<Vec<String>, Failure> {
    let page: ConnectionsPage = decode(&context.client.list("connections", &[], None)?)?;
    let connection = page.connections.iter().filter(|it| it.id == id);
    let warnings = connection.flat_map(|it| &it.deleted_on_close).map(|it| {
        let kind = if it.exclusive {
            "exclusive"
        } else {
            "auto-delete"
        };
        let messages = number_of(it.messages, "message");
        format!(
            "warning: {kind} queue \"{}\" is deleted with {messages}",
            it.queue
        )
    });
    Ok(warnings.collect())
}

pub(super) fn consumer(context: &Context, command: &ConsumerCommand) -> Result<(), Failure> {
    match command {
        ConsumerCommand::List { queue } => {
            let query = [("queue", queue.as_ref().map(QueueName::as_str))];
            let answer = context.client.list("consumers", &query, None)?;
            super::away::warn(context, queue.as_ref(), "consumers");
            context.present(&answer, |page: ConsumersPage| {
                if page.consumers.is_empty() {
                    dangling::warn_of_unknown_queue(context, queue.as_ref());
                }
                let none = "no consumer was found (only consumers that you may see are listed)";
                context.screen.table(&consumers(&page.consumers), none)
            })
        }
        ConsumerCommand::Cancel { consumer: id } => context.perform(
            Request::delete(&["consumers", &id.to_string()]),
            &format!(
                "consumer {id} is cancelled. It keeps its unacknowledged messages until its \
                 connection closes. To requeue them, close the connection, which also deletes its \
                 exclusive queues and any auto-delete queues that lose their last consumer. Check \
                 \"oncue consumer list\" first, because some clients subscribe again at once"
            ),
        ),
    }
}

fn connections(connections: &[ConnectionView]) -> Table {
    let mut table = Table::new(&[
        ">CONNECTION",
        "ADDRESS",
        "IDENTITY",
        "STATE",
        ">CHANNELS",
        ">CONSUMERS",
        ">UNACKED",
        "SINCE",
        "CLIENT",
    ]);
    table.set_minor(&["SINCE"]);
    for it in connections {
        let state = match it.blocked {
            true => Cell::new("blocked").tone(Tone::Warn),
            false => Cell::new("open"),
        };
        let mut row = cells![
            it.id.to_string(),
            it.address,
            it.identity,
            state,
            it.channels
        ];
        let client = it.name.clone().or_else(|| it.library.clone());
        row.extend(cells![
            it.consumers,
            it.unacked,
            format_timestamp(it.since),
            client
        ]);
        table.row(row);
    }
    table
}

/// Builds the table of consumers.
pub(super) fn consumers(consumers: &[ConsumerJson]) -> Table {
    let mut table = Table::new(&[
        ">CONSUMER",
        "QUEUE",
        "STATE",
        ">PREFETCH",
        ">UNACKED",
        ">DELIVERED",
        ">CONNECTION",
        "IDENTITY",
        "TAG",
    ]);
    table.set_minor(&["TAG"]);
    for it in consumers {
        let state = match it.state.as_str() {
            "ready" | "standby" => Cell::new(&it.state),
            _ => Cell::new(&it.state).tone(Tone::Warn),
        };
        let prefetch = match it.prefetch {
            _ if it.auto_ack => "auto-ack".to_owned(),
            0 => "unlimited".to_owned(),
            limit => format_number(limit.into()),
        };
        let mut row = cells![it.id.to_string(), it.queue, state, prefetch, it.unacked];
        row.extend(cells![
            it.delivered,
            it.connection.to_string(),
            it.identity,
            it.tag
        ]);
        table.row(row);
    }
    table
}
