//! Converts between the names in methods and the manager's names.

use std::borrow::Cow;

use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;

use super::Result;
use super::refusal::precondition_failed;

/// The pseudo-queue that a requester consumes from, and names as `reply-to`, in order to receive
/// replies without declaring a queue.
pub(super) const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";

pub(super) fn queue(name: &str) -> Result<QueueName> {
    QueueName::from_amqp(name).map_err(precondition_failed)
}

pub(super) fn exchange(name: &str) -> Result<ExchangeName> {
    ExchangeName::new(name).map_err(precondition_failed)
}

/// Removes line breaks from a name, as RabbitMQ does when it declares, binds or deletes.
pub(super) fn without_line_breaks(name: &str) -> Cow<'_, str> {
    match name.contains(['\r', '\n']) {
        true => name.replace(['\r', '\n'], "").into(),
        false => name.into(),
    }
}
