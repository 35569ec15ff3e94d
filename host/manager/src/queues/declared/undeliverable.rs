//! Keeps a dead letter whose destination exists but cannot be reached, so that an operator can
//! redrive it.

use bytes::Bytes;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Put;

use crate::contract::error::ApiError;
use crate::queues::ManagerState;

impl ManagerState {
    /// Returns a put to the manager's dead-letter queue, to replace a put to `queue` that failed
    /// with `error`. Returns `None` if `queue` does not exist.
    #[cold]
    pub(super) fn undeliverable(
        &self,
        queue: &QueueName,
        (header, body): (&Header, &Bytes),
        error: &ApiError,
    ) -> Option<Put> {
        if !self.may_exist(queue) {
            return None;
        }
        // The error's text is left out, because it can name the manager's other channels.
        let detail = format!(
            "a dead-letter exchange routed the message to queue \"{queue}\", which could not be \
             reached ({code}); check the queue's channel and home queue manager, then redrive the \
             message",
            code = error.code
        );
        let reason = DeadLetterReason::Undeliverable;
        let record = DeadLetter::of_channel(reason, queue.clone(), detail, self.now());
        Some(Put {
            queue: QueueName::dead_letter(),
            header: Header {
                id: self.store.next_id(),
                expires: None,
                persistent: true,
                ..header.clone()
            },
            body: body.clone(),
            due: None,
            dead_letter: Some(record),
            key: None,
            max_depth: None,
        })
    }
}
