//! Collects the publishes of a transaction. Its acknowledgements are staged by the channel's
//! receiver, and both are committed in one unit of work.

use std::time::Duration;

use oncue_access::quota::Share;
use oncue_manager::contract::routing::{Publish, Published, Routed};

use super::consuming::Consuming;
use super::content::{Receipt, Returnable};
use super::refusal::{Subject, precondition_failed};
use super::{Context, Result};

/// The memory that is counted for a message in addition to its body and properties.
const MESSAGE_OVERHEAD: usize = 1_024;

pub(super) struct Transaction {
    messages: Vec<Routed>,
    /// Copies of the transaction's `mandatory` messages, kept so that unroutable ones can be
    /// returned to the client. There is one entry per message, which is `None` if the message is
    /// not `mandatory`.
    returnable: Vec<Option<Box<Returnable>>>,
    bytes: usize,
    /// The memory reserved for this transaction's messages.
    ///
    /// It counts against the client's quota of the host's memory for request bodies.
    memory: Share,
}

impl Transaction {
    pub(super) fn new(context: &Context) -> Self {
        let session = &context.client.session;
        Self {
            messages: Vec::new(),
            returnable: Vec::new(),
            bytes: 0,
            memory: session.limits().bodies.share(session.holder()),
        }
    }

    /// Routes a message with the current bindings, and adds it to the transaction. `wait` is how
    /// long the message may have waited for the host to read it.
    pub(super) fn add(
        &mut self,
        context: &Context,
        message: Publish,
        receipt: Receipt,
        wait: Duration,
    ) -> Result {
        let session = &context.client.session;
        let exchange = message.exchange.clone();
        let subject = Subject::Exchange(exchange.as_str());
        let staged = session.exchanges().stage(message, wait);
        let routed = staged.map_err(|error| context.refuse(subject, &error))?;
        let (size, limit) = (
            receipt.size + routed.destination_bytes() + MESSAGE_OVERHEAD,
            session.limits().bounds.body_memory,
        );
        self.bytes += size;
        if self.bytes > limit / 4 {
            return Err(precondition_failed(format_args!(
                "the transaction is larger than {max_bytes} bytes and was rolled back; commit \
                 more often",
                max_bytes = limit / 4
            )));
        }
        let reserved = self.memory.grow_now(size);
        reserved.map_err(|error| precondition_failed(&error.message))?;
        self.messages.push(routed);
        self.returnable.push(receipt.returnable);
        Ok(())
    }

    /// Commits the transaction's publishes and acknowledgements together. If a `mandatory` message
    /// reached no queue, it is then sent back to the client.
    pub(super) async fn commit(self, context: &Context, consuming: &mut Consuming) -> Result {
        let results = consuming.commit(self.messages).await?;
        for (result, returnable) in results.into_iter().zip(self.returnable) {
            let Published::Unroutable(publish) = result else {
                continue;
            };
            match returnable {
                Some(message) => message.send_back(&context.outbox),
                None => context.client.session.exchanges().report_dropped(&publish),
            }
        }
        Ok(())
    }
}
