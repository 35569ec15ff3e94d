//! Queues that clients declare. This file has the helpers that declare and inspect them.

mod damage;
mod dead_letters;
mod deletion;
mod drops;
mod expiry;
mod handlers;
mod interruptions;
mod length;
mod lifetime;
mod limits;
mod redrive_order;
mod redrives;
mod repairs;
mod replies;
mod warnings;

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{self, Text};
use oncue_core::declared::Declaration;
use oncue_core::exchange::{Binding, Creator, Destination, ExchangeName};
use oncue_manager::ApiError;
use oncue_manager::contract::declared::{Connection, DeleteIf, NewQueue, Quota};
use oncue_manager::contract::port::GetOptions;
use oncue_manager::contract::routing::RoutingChange;

use crate::rig::Rig;
use crate::values::name;

type Arguments<'a> = &'a [(&'a str, ArgumentValue<'a>)];

const TO_DEFAULT: (&str, ArgumentValue<'_>) = ("x-dead-letter-exchange", Text(""));

fn dead_letters_to(queue: &str) -> (&str, ArgumentValue<'_>) {
    ("x-dead-letter-routing-key", Text(queue))
}

fn durable(arguments: Arguments<'_>) -> Declaration {
    Declaration::new(true, false, false, arguments.iter().copied()).unwrap()
}

fn exclusive() -> Declaration {
    Declaration::new(true, true, false, []).unwrap()
}

pub(crate) fn new_queue(
    queue: &str,
    declaration: Declaration,
    connection: &Connection,
) -> NewQueue {
    NewQueue {
        name: name(queue),
        declaration,
        token: "app".to_owned(),
        connection: connection.clone(),
        quota: Quota {
            total: 100,
            share: std::convert::identity,
        },
    }
}

pub(crate) fn create(rig: &mut Rig, queue: NewQueue) -> Result<bool, ApiError> {
    let handle = rig.handle.clone();
    rig.ask(async move { handle.declared().create(queue).await })
}

pub(crate) fn declare(rig: &mut Rig, queue: &str, arguments: Arguments<'_>) {
    let queue = new_queue(queue, durable(arguments), &Connection::default());
    assert!(create(rig, queue).unwrap());
}

/// Declares an exclusive queue, and returns the connection that owns it.
pub(crate) fn declare_exclusive(rig: &mut Rig, queue: &str) -> Connection {
    let (mut declaration, owner) = (durable(&[]), Connection::default());
    (declaration.exclusive, declaration.durable) = (true, false);
    assert!(create(rig, new_queue(queue, declaration, &owner)).unwrap());
    owner
}

pub(crate) fn delete(rig: &mut Rig, queue: &str, only_if: DeleteIf) -> Result<u64, Code> {
    let (handle, queue, by) = (rig.handle.clone(), name(queue), Connection::default());
    let deleted = rig.ask(async move { handle.declared().delete(&queue, only_if, &by).await });
    deleted.map(|it| it.ready).map_err(|error| error.code)
}

fn is_stored(rig: &Rig, queue: &str) -> bool {
    let flows = rig.handle.queues().flows();
    flows.iter().any(|flow| flow.queue.as_str() == queue)
}

/// Returns the numbers of a queue's dead-lettered and dropped messages.
fn discarded(rig: &mut Rig, queue: &str) -> (u64, u64) {
    let view = rig.queue(queue).declaration.unwrap();
    (view.dead_lettered, view.dropped)
}

fn get_from(queue: &str) -> GetOptions {
    GetOptions {
        queue: Some(name(queue)),
        ..GetOptions::default()
    }
}

fn bind_to_fanout(rig: &mut Rig, queue: &str) {
    let exchange = ExchangeName::new("amq.fanout").unwrap();
    let binding = Binding::new(exchange, Destination::Queue(name(queue)), "");
    let (handle, bind) = (rig.handle.clone(), RoutingChange::Bind(binding));
    let bound = rig.ask(async move { handle.exchanges().change(bind, Creator::Host).await });
    assert!(bound.unwrap());
}

/// Returns the description of the alarm `messages-dropped`, after the next periodic check.
fn loss(rig: &mut Rig) -> Option<String> {
    rig.advance(2_000);
    rig.alarm("messages-dropped").map(|it| it.detail)
}
