//! Checks the messages that a client publishes, and converts them for the manager.

use bytes::Bytes;
use oncue_core::amqp::{Properties, Publication};
use oncue_core::names::QueueName;
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::routing;

use super::refusal::{self, precondition_failed};
use super::{Result, names};
use crate::codec::methods::{BasicPublish, BasicReturn};
use crate::link::{Client, Held, Outbox, Publish};
use crate::{Exception, ReplyCode};

/// The details of a published message that the channel keeps until the message is stored or
/// refused.
pub(super) struct Receipt {
    /// The size of the body and the properties.
    pub(super) size: usize,
    /// A copy of the message, if it was published as `mandatory`. It is sent back to the client if
    /// the message cannot be routed to any queue.
    pub(super) returnable: Option<Box<Returnable>>,
    _held: Held,
}

/// A copy of a message published with the `mandatory` flag, kept so that it can be sent back to the
/// client if it reaches no queue.
pub(super) struct Returnable {
    method: BasicPublish,
    properties: Bytes,
    body: Bytes,
}

impl Returnable {
    /// Returns the message to the client as unroutable.
    pub(super) fn send_back(&self, outbox: &Outbox) {
        let method = BasicReturn {
            reply_code: ReplyCode::NoRoute as u16,
            reply_text: ReplyCode::NoRoute.name().into(),
            exchange: self.method.exchange.clone(),
            routing_key: self.method.routing_key.clone(),
        };
        outbox.send_content(&method.into(), &self.properties, &self.body);
    }
}

/// Validates a client's `basic.publish`, and returns the message to route. Also returns a
/// [`Receipt`], which the caller must keep until the message is stored or refused.
///
/// `reply_queue` is the channel's queue for direct reply-to. Its name replaces
/// `amq.rabbitmq.reply-to` in the message's `reply-to` property.
pub(super) fn accept(
    client: &Client,
    publish: Publish,
    reply_queue: Option<&QueueName>,
) -> Result<(routing::Publish, Receipt)> {
    let Publish {
        method,
        properties,
        body,
        held,
        ..
    } = publish;
    if method.immediate {
        return Err(Exception::new(ReplyCode::NotImplemented, "immediate=true"));
    }
    let publication = Publication::new(&method.exchange, &method.routing_key, &properties);
    let publication = publication.map_err(|error| {
        Exception::new(
            ReplyCode::FrameError,
            format_args!("invalid message properties: {error}"),
        )
    })?;
    let fields = publication.properties();
    check_user_id(client, fields.user_id)?;
    let publication = if fields.reply_to == Some(names::DIRECT_REPLY_TO.as_bytes()) {
        let missing = || {
            precondition_failed(
                "fast reply consumer does not exist; consume from \
            amq.rabbitmq.reply-to on this channel before publishing with that reply-to \
            address",
            )
        };
        let address = reply_queue.ok_or_else(missing)?.to_amqp();
        let reply_to = Some(address.as_bytes());
        publication.with_properties(&Properties { reply_to, ..fields })
    } else {
        publication
    };
    let message = routing::Publish {
        exchange: names::exchange(&method.exchange)?,
        key: method.routing_key.as_str().to_owned(),
        body: body.clone(),
        options: options_of(publication).map_err(|error| refusal::exception(&error))?,
    };
    let receipt = Receipt {
        size: body.len() + properties.len(),
        returnable: method.mandatory.then(|| {
            Box::new(Returnable {
                method,
                properties,
                body,
            })
        }),
        _held: held,
    };
    Ok((message, receipt))
}

fn check_user_id(client: &Client, claimed: Option<&[u8]>) -> Result {
    match claimed {
        Some(claimed) if claimed != client.user.as_bytes() => {
            Err(precondition_failed(format_args!(
                "user_id property set to '{claimed}' but authenticated user was '{user}'",
                claimed = String::from_utf8_lossy(claimed),
                user = client.user
            )))
        }
        _ => Ok(()),
    }
}
