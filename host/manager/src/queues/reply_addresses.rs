//! Keeps the AMQP property `reply-to` pointing at the same queue when a message goes to another
//! queue manager. A value that names no queue is application data, and is left unchanged.

use oncue_core::amqp::names::MAX_AMQP_NAME;
use oncue_core::amqp::{Properties, Publication};
use oncue_core::message::Header;
use oncue_core::names::QueueName;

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
/// Only `QUEUE@MANAGER` names and server-generated names are rewritten.
pub(crate) fn localize_reply_address(options: &mut PutOptions) {
    // Permissions are checked only for `options.reply_to`. A server-generated name that was left
    // unchanged could therefore reach a queue without a check.
    if let (Some(publication), Some(address)) = (&mut options.amqp, &options.reply_to)
        && publication
            .reply_address()
            .is_some_and(|it| it.is_remote() || it.is_server_named())
    {
        set_reply_address(publication, address);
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
