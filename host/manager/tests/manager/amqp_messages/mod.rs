//! A message keeps its exchange, routing key and AMQP properties wherever it goes. This file has
//! the helpers that the tests share.

mod copies;
mod format_marker;
mod imports;
mod properties;
mod replies;

use oncue_core::amqp::{FieldTable, FieldValue, Properties, Publication, TableRef};
use oncue_core::message::Header;
use oncue_core::outcome::CallEnd;
use oncue_manager::ApiError;
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::port::{Got, PutOptions};
use oncue_manager::contract::task::Delivered;
use oncue_manager::tasks::TaskSession;

use crate::rig::Rig;

/// A 16-bit integer, an array and a string.
const HEADERS: &[u8] = b"\x01ns\0\x05\x01aA\0\0\0\x01V\x06regionS\0\0\0\x02eu";

/// Returns the options of a publish with typed headers and a binary correlation id.
pub(crate) fn published(reply_to: Option<&str>) -> PutOptions {
    options(&Properties {
        headers: Some(TableRef::new(HEADERS).unwrap()),
        delivery_mode: Some(2),
        correlation_id: Some(b"\xff\x01"),
        reply_to: reply_to.map(str::as_bytes),
        user_id: Some(b"shop"),
        ..Properties::default()
    })
    .unwrap()
}

fn options(properties: &Properties<'_>) -> Result<PutOptions, ApiError> {
    options_of(Publication::new("shop", "order.new", &properties.encode()).unwrap())
}

fn with_headers(headers: &[(&str, FieldValue)]) -> Result<PutOptions, ApiError> {
    let table = FieldTable::from_iter(headers.iter().cloned()).encode();
    options(&Properties {
        headers: Some(TableRef::new(&table).unwrap()),
        ..Properties::default()
    })
}

pub(crate) fn only_header(rig: &Rig, queue: &str) -> Header {
    let mut found = rig.browse(queue);
    assert_eq!(found.len(), 1, "{queue}");
    found.remove(0).message.header
}

/// Runs the task of the queue `rpc` for one message.
fn handle<T>(rig: &mut Rig, act: impl FnOnce(&TaskSession, &Delivered) -> T) -> T {
    let task = rig.task_of("rpc");
    let Got::Message(message) = rig.get(&task) else {
        panic!("the queue has a message");
    };
    let result = act(&task, &message);
    rig.end(&task, CallEnd::Ok);
    result
}
