//! Reads the argument tables of declarations, bindings and consumers.

use oncue_core::amqp::{FieldTable, FieldValue};
use oncue_core::declared::Declaration;
use oncue_core::exchange::{Arguments, ExchangeName};

use super::refusal::precondition_failed;
use super::{Result, names};
use crate::codec::RawTable;
use crate::codec::methods::QueueDeclare;
use crate::{Exception, ReplyCode};

fn decode(arguments: &RawTable) -> Result<FieldTable> {
    FieldTable::decode(&arguments.0).map_err(|error| {
        Exception::new(
            ReplyCode::FrameError,
            format_args!("invalid arguments: {error}"),
        )
    })
}

pub(super) fn of_queue(method: &QueueDeclare) -> Result<Declaration> {
    let table = decode(&method.arguments)?;
    Declaration::from_table(method.durable, method.exclusive, method.auto_delete, &table)
        .map_err(precondition_failed)
}

pub(super) fn of_binding(arguments: &RawTable) -> Result<Arguments> {
    Ok(Arguments::of_table(&decode(arguments)?))
}

pub(super) fn alternate_exchange(arguments: &RawTable) -> Result<Option<ExchangeName>> {
    match decode(arguments)?.get("alternate-exchange") {
        None => Ok(None),
        Some(FieldValue::Text(name)) if name.is_empty() => Ok(None),
        Some(FieldValue::Text(name)) => names::exchange(name).map(Some),
        Some(_) => Err(precondition_failed(
            "invalid arg 'alternate-exchange': give a string",
        )),
    }
}

/// Checks a consumer's arguments, and returns its priority.
pub(super) fn consumer_priority(arguments: &RawTable) -> Result<i32> {
    let table = decode(arguments)?;
    if let Some(name) = table.0.keys().find(|name| name.starts_with("x-stream-")) {
        return Err(precondition_failed(format_args!(
            "invalid arg '{name}': streams are not supported"
        )));
    }
    if table.get("x-consumer-timeout").is_some() {
        return Err(precondition_failed(
            "invalid arg 'x-consumer-timeout': consumer timeouts are not supported; omit it",
        ));
    }
    match table.get("x-priority") {
        None => Ok(0),
        Some(value) => {
            let priority = value.as_int().and_then(|it| it.try_into().ok());
            priority.ok_or_else(|| {
                precondition_failed("invalid arg 'x-priority': give a 32-bit integer")
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_timeout_is_refused() {
        let arguments = RawTable(b"\x12x-consumer-timeoutI\0\0\x03\xe8".to_vec().into());
        let refusal = consumer_priority(&arguments).expect_err("a refusal");
        assert_eq!(refusal.code, ReplyCode::PreconditionFailed);
    }
}
