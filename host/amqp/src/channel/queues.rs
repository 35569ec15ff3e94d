//! The methods of the class `queue`.

use std::borrow::Cow;

use oncue_core::code::Code;
use oncue_core::exchange::{Binding, Destination};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_service::operations::{DeleteIf, QueueChoice};

use super::refusal::{Subject, access_refused, precondition_failed};
use super::{Context, Result, arguments, exchanges, names};
use crate::codec::methods::{
    QueueBind, QueueDeclare, QueueDeclareOk, QueueDelete, QueueDeleteOk, QueuePurge, QueuePurgeOk,
    QueueUnbind,
};
use crate::codec::{Method, RawTable, ShortStr};
use crate::{Exception, ReplyCode};

/// Declares, binds, purges and deletes queues for one channel.
#[derive(Default)]
pub(super) struct Queues {
    /// The queue that the channel declared last, which an empty name refers to.
    last_declared: ShortStr,
}

impl Queues {
    pub(super) async fn declare(&mut self, context: &Context, method: QueueDeclare) -> Result {
        let name = names::without_line_breaks(&method.queue);
        let response = if name.starts_with(names::DIRECT_REPLY_TO) {
            check_reply_address(context, &name).await?
        } else {
            declare(context, &name, &method).await?
        };
        self.last_declared = response.queue.clone();
        context.reply(method.no_wait, response);
        Ok(())
    }

    pub(super) async fn bind(&self, context: &Context, method: QueueBind) -> Result {
        let fields = [&method.queue, &method.exchange, &method.routing_key];
        let binding = self.binding(context, fields, &method.arguments)?;
        exchanges::add_binding(context, binding).await?;
        context.reply(method.no_wait, Method::QueueBindOk);
        Ok(())
    }

    pub(super) async fn unbind(&self, context: &Context, method: QueueUnbind) -> Result {
        let fields = [&method.queue, &method.exchange, &method.routing_key];
        let binding = self.binding(context, fields, &method.arguments)?;
        exchanges::remove_binding(context, binding).await?;
        context.outbox.send(Method::QueueUnbindOk);
        Ok(())
    }

    fn binding(
        &self,
        context: &Context,
        [queue, exchange, key]: [&ShortStr; 3],
        arguments: &RawTable,
    ) -> Result<Binding> {
        if queue.starts_with(names::DIRECT_REPLY_TO) {
            return Err(access_refused(
                "cannot bind or unbind a direct reply-to queue",
            ));
        }
        let is_implied = queue.is_empty() && key.is_empty();
        let key = if is_implied { &self.last_declared } else { key };
        let queue = self.usable(context, &stripped(queue))?;
        exchanges::binding(exchange, Destination::Queue(queue), key, arguments)
    }

    pub(super) async fn purge(&self, context: &Context, method: QueuePurge) -> Result {
        let queue = self.resolve(&method.queue)?;
        let declared = context.client.session.declared();
        let purged = declared.purge(&queue, &context.shared.owner).await;
        let message_count = count(purged.map_err(|error| refuse(context, &queue, &error))?);
        context.reply(method.no_wait, QueuePurgeOk { message_count });
        Ok(())
    }

    pub(super) async fn delete(&self, context: &Context, method: QueueDelete) -> Result {
        let queue = self.resolve(&stripped(&method.queue))?;
        let condition = DeleteIf {
            unused: method.if_unused,
            empty: method.if_empty,
        };
        let declared = context.client.session.declared();
        let deleted = declared
            .delete(&queue, condition, &context.shared.owner)
            .await;
        let message_count = count(deleted.map_err(|error| match error.code {
            Code::QueueInUse if method.if_unused => {
                let object = context.describe(Subject::Queue(&queue.to_amqp()));
                precondition_failed(format_args!("{object} in use"))
            }
            _ => refuse(context, &queue, &error),
        })?);
        context.reply(method.no_wait, QueueDeleteOk { message_count });
        Ok(())
    }

    /// Resolves a queue name sent by the client. Fails if the queue is exclusive to another
    /// connection.
    pub(super) fn usable(&self, context: &Context, name: &str) -> Result<QueueName> {
        let queue = self.resolve(name)?;
        let declared = context.client.session.declared();
        let access = declared.check_use(&queue, &context.shared.owner);
        access.map_err(|error| refuse(context, &queue, &error))?;
        Ok(queue)
    }

    fn resolve(&self, name: &str) -> Result<QueueName> {
        match (name, self.last_declared.as_str()) {
            ("", "") => Err(Exception::new(
                ReplyCode::NotFound,
                "no previously declared queue",
            )),
            ("", name) | (name, _) => names::queue(name),
        }
    }
}

/// Removes line breaks from a queue name, unless that would leave it empty.
///
/// In AMQP, an empty name means the channel's most recently declared queue. A name such as `"\n"`
/// must not select that queue, so it is left unchanged and matches nothing.
fn stripped(name: &str) -> Cow<'_, str> {
    let rest = names::without_line_breaks(name);
    if rest.is_empty() { name.into() } else { rest }
}

async fn declare(context: &Context, name: &str, method: &QueueDeclare) -> Result<QueueDeclareOk> {
    let (declared, owner) = (context.client.session.declared(), &context.shared.owner);
    let summary = if method.passive {
        if name.is_empty() {
            return Err(not_found(context, name));
        }
        declared.passive(&names::queue(name)?, owner).await
    } else {
        let choice = match name {
            "" => QueueChoice::ServerNamed,
            _ if name.starts_with("amq.") => {
                let detail = format!("queue name '{name}' contains reserved prefix 'amq.*'");
                return Err(access_refused(detail));
            }
            _ => QueueChoice::Named(names::queue(name)?),
        };
        let declaration = arguments::of_queue(method)?;
        declared.declare(choice, declaration, owner).await
    };
    let summary = summary.map_err(|error| context.refuse(Subject::Queue(name), &error))?;
    Ok(QueueDeclareOk {
        queue: ShortStr::new(summary.name.to_amqp()),
        message_count: count(summary.messages),
        consumer_count: summary.consumers,
    })
}

/// Handles a `queue.declare` for a direct reply-to address, without creating a queue.
///
/// An RPC client declares `amq.rabbitmq.reply-to` itself to detect the feature. An RPC server
/// declares a client's reply address to check that the client is still connected.
async fn check_reply_address(context: &Context, name: &str) -> Result<QueueDeclareOk> {
    if name != names::DIRECT_REPLY_TO {
        let (declared, owner) = (context.client.session.declared(), &context.shared.owner);
        let queue = names::queue(name)?;
        let belongs_to_another = declared.check_access(&queue, owner).is_err();
        if !belongs_to_another && declared.passive(&queue, owner).await.is_err() {
            return Err(not_found(context, name));
        }
    }
    Ok(QueueDeclareOk {
        queue: name.into(),
        message_count: 0,
        consumer_count: 1,
    })
}

fn not_found(context: &Context, name: &str) -> Exception {
    let object = context.describe(Subject::Queue(name));
    Exception::new(ReplyCode::NotFound, format_args!("no {object}"))
}

/// Converts the error from a queue operation to an AMQP exception.
pub(super) fn refuse(context: &Context, queue: &QueueName, error: &ApiError) -> Exception {
    context.refuse(Subject::Queue(&queue.to_amqp()), error)
}

/// Converts a message count to AMQP's 32-bit field, saturating at `u32::MAX`.
pub(super) fn count(messages: u64) -> u32 {
    u32::try_from(messages).unwrap_or(u32::MAX)
}
