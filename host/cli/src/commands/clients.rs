//! The `connection` and `consumer` commands, which list and disconnect AMQP clients.

use std::collections::BTreeSet;

use oncue_api_types::client::{
    ConnectionView, ConnectionsPage, ConsumerJson, ConsumersPage, QueuesPage,
};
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

/// Closes a connection, and names the queues that it consumes from and that are deleted with it.
fn close(context: &Context, id: u64) -> Result<(), Failure> {
    // A caller that may not list consumers and queues can still close the connection.
    let doomed = doomed_queues(context, id).unwrap_or_default();
    context.perform(
        Request::delete(&["connections", &id.to_string()]),
        &format!(
            "connection {id} is closing; its exclusive queues, and auto-delete queues that lose \
             their last consumer, are deleted with their messages; on other queues, its \
             unacknowledged messages are requeued, subject to x-delivery-limit and length limits"
        ),
    )?;
    for warning in doomed {
        context.screen.say(&warning);
    }
    Ok(())
}

/// Returns a warning for each queue that a connection consumes from and that its closing deletes.
fn doomed_queues(context: &Context, id: u64) -> Result<Vec<String>, Failure> {
    let page: ConsumersPage = decode(&context.client.list("consumers", &[], None)?)?;
    let (own, others): (Vec<_>, Vec<_>) = page.consumers.iter().partition(|it| it.connection == id);
    let mut only_own = BTreeSet::from_iter(own.iter().map(|it| it.queue.as_str()));
    for consumer in others {
        only_own.remove(consumer.queue.as_str());
    }
    if only_own.is_empty() {
        return Ok(Vec::new());
    }
    let page: QueuesPage = decode(&context.client.list("queues", &[], None)?)?;
    let warnings = page.queues.iter().filter_map(|queue| {
        let name = only_own.get(queue.name.as_str())?;
        let declaration = queue.declaration.as_ref()?;
        // A plugin counts as a consumer, so it keeps an auto-delete queue.
        let has_plugin = (queue.attributes["process"].as_str()).is_some_and(|it| !it.is_empty());
        let (kind, hint) = if declaration.exclusive {
            ("exclusive", "")
        } else if declaration.auto_delete && !has_plugin {
            let hint = "; to keep such a queue, run \"oncue consumer cancel\" before closing";
            ("auto-delete", hint)
        } else {
            return None;
        };
        Some(format!(
            "warning: {kind} queue \"{name}\" is deleted with {}{hint}",
            number_of(queue.depth, "message")
        ))
    });
    Ok(warnings.collect())
}

pub(super) fn consumer(context: &Context, command: &ConsumerCommand) -> Result<(), Failure> {
    match command {
        ConsumerCommand::List { queue } => {
            let query = [("queue", queue.as_ref().map(QueueName::as_str))];
            let answer = context.client.list("consumers", &query, None)?;
            context.present(&answer, |page: ConsumersPage| {
                if page.consumers.is_empty() {
                    dangling::warn_of_unknown_queue(context, queue.as_ref());
                }
                let none = "no consumer that you may see is subscribed";
                context.screen.table(&consumers(&page.consumers), none)
            })
        }
        ConsumerCommand::Cancel { consumer: id } => context.perform(
            Request::delete(&["consumers", &id.to_string()]),
            &format!(
                "consumer {id} is cancelled; it keeps its unacknowledged messages until its \
                 connection closes, which also deletes that connection's exclusive queues and can \
                 delete the auto-delete queues of its other consumers"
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
