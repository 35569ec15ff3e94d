//! Keeps the AMQP property `reply-to` pointing at the same queue when a message goes to another
//! queue manager. A value that names no queue is application data, and is left unchanged.

use oncue_core::amqp::names::MAX_AMQP_NAME;
use oncue_core::amqp::{Properties, Publication, private_reply_queues};
use oncue_core::message::Header;
use oncue_core::names::{ManagerName, QueueName};

use super::ManagerState;
use crate::contract::port::PutOptions;

impl ManagerState {
    /// Appends `@` and the local queue manager's name to an outgoing message's AMQP `reply-to`, if
    /// it names a local queue.
    pub(crate) fn qualify_reply_address(&self, header: &mut Header) {
        // The sender must do this, because the receiver does not know which queues exist here.
        if let Some(publication) = &mut header.amqp
            && let Some(queue) = publication.reply_address()
            && !queue.is_remote()
            && self.may_exist(&queue)
            && let Ok(address) = QueueName::new(&format!("{queue}@{own}", own = self.name))
        {
            set_reply_address(publication, &address);
        }
    }
}

/// Rewrites the AMQP `reply-to` of a message from another queue manager to the local name for that
/// queue, taken from `options.reply_to`.
///
/// Only `QUEUE@MANAGER` names and addresses with a server-generated name are rewritten. Such a name
/// without a queue manager means a queue of the sender, `from`.
pub(crate) fn localize_reply_address(options: &mut PutOptions, from: &ManagerName) {
    // The sender has checked a generated name only as one of its own queues. If the name was left
    // unchanged, it could reach a queue here without a check.
    let Some(publication) = &mut options.amqp else {
        return;
    };
    let is_queue = |it: QueueName| it.is_remote() || it.is_server_named();
    let named = options.reply_to.clone();
    let named = named.filter(|_| publication.reply_address().is_some_and(is_queue));
    let embedded = || {
        let mut queues = private_reply_queues(None, Some(publication)).into_iter();
        queues.find(|it| !it.is_remote()).map(|it| it.at(from))
    };
    if let Some(address) = named.or_else(embedded) {
        *publication = publication.with_properties(&Properties {
            reply_to: None,
            ..publication.properties()
        });
        set_reply_address(publication, &address);
    }
}

fn set_reply_address(publication: &mut Publication, queue: &QueueName) {
    let address = queue.to_amqp();
    if address.len() <= MAX_AMQP_NAME {
        *publication = publication.with_properties(&Properties {
            reply_to: Some(address.as_bytes()),
            ..publication.properties()
        });
    }
}
