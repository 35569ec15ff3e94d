//! Subscribes to queues, and lists and cancels consumers.

use std::sync::Arc;
use std::task::{Context, Poll};

use oncue_access::identity::Right;
use oncue_core::names::QueueName;
use oncue_manager::api::{self, unknown_consumer};
use oncue_manager::contract::consumer::{
    Client, ConsumerEvent, ConsumerId, ConsumerTotals, ConsumerView, Delivery, Ending, Outcome,
    Subscribe, UnknownTag,
};
use oncue_manager::contract::routing::{Published, Routed};

use super::facet::facet;
use crate::error::Result;
use crate::journal::Record;
use crate::operation::Operation::*;
use crate::session::Session;
use crate::session::Subject::*;

facet!(Consumers, consumers, "consumers");

impl Consumers<'_> {
    /// Creates a `Receiver`, through which a client subscribes to queues and acknowledges messages
    /// with the caller's rights.
    ///
    /// # Panics
    /// Panics if it is called outside an async runtime.
    pub fn open(self, client: Client) -> Receiver {
        let runtime = tokio::runtime::Handle::current();
        let spawn = Arc::new(move |task| drop(runtime.spawn(task)));
        let user = self.identity().name.clone();
        Receiver {
            inner: self.handle().consumers().open(client, user, spawn),
            session: self.0.clone(),
        }
    }

    /// Returns the number of consumers of `queue`, or 0 if the client may not see the queue.
    ///
    /// As a side effect, this delivers ready messages to consumers that have room. Call it before
    /// counting the queue's messages, so that the count excludes those deliveries.
    pub fn count(self, queue: &QueueName) -> u32 {
        let allowed = self.authorize(ShowQueue, OnQueue(queue));
        allowed.map_or(0, |()| self.handle().consumers().count(queue))
    }

    /// Lists the consumers of one queue, or of all queues that the caller may observe.
    pub fn list(self, queue: Option<&QueueName>) -> Result<Vec<ConsumerView>> {
        self.authorize(ListConsumers, OnHost)?;
        let observed = self.queues_with(Right::Observe);
        Ok(self.handle().consumers().list(queue, &observed))
    }

    /// Ends a subscription and notifies its client.
    pub async fn cancel(self, id: ConsumerId) -> Result<()> {
        let consumers = self.handle().consumers();
        let work = async {
            let queue = consumers.queue_of(id);
            let queue = queue.filter(|queue| self.identity().sees(queue));
            let queue = queue.ok_or_else(|| unknown_consumer(id))?;
            self.require(Right::Operate, &queue)?;
            self.check_consumer_stop(&queue)?;
            consumers.cancel(&queue, id)
        };
        self.perform(CancelConsumer, OnObject(&id.to_string()), work)
            .await
    }

    /// Returns the numbers of consumers, unacknowledged messages and deliveries of the whole host.
    pub fn totals(self) -> Result<ConsumerTotals> {
        self.authorize(Metrics, OnHost)?;
        Ok(self.handle().consumers().totals())
    }

    /// Returns the number of messages that were delivered on a connection and are not yet
    /// acknowledged.
    pub fn unacked_of(self, connection: u64) -> Result<u64> {
        self.authorize(ShowStatus, OnHost)?;
        Ok(self.handle().consumers().unacked_of(connection))
    }
}

/// One client's subscriptions and unacknowledged messages, limited by the caller's rights.
/// [`api::Receiver`] describes the methods in full.
pub struct Receiver {
    inner: api::Receiver,
    session: Session,
}

impl Receiver {
    /// Checks that the caller has the right `get` on `queue`. A denial is written to the audit log
    /// under the name `action`.
    fn authorize(&self, action: &str, queue: &QueueName) -> Result<()> {
        let allowed = self.session.authorize(GetMessages, OnQueue(queue));
        if let Err(error) = &allowed {
            let record = Record::of_result(action, queue.as_str(), Some(error));
            self.session.write(record);
        }
        allowed
    }

    /// Subscribes to a queue.
    pub fn subscribe(&mut self, request: Subscribe) -> Result<ConsumerId> {
        self.authorize("consume", &request.queue)?;
        let subscribed = self.inner.subscribe(request);
        subscribed.map_err(|error| self.session.redact(error))
    }

    /// Ends a subscription. [`Self::poll_events`] still delivers the messages that were already
    /// assigned to it.
    pub fn cancel(&mut self, id: ConsumerId) {
        self.inner.cancel(id);
    }

    /// Returns whether a message is assigned to consumer `id` and is still waiting to be returned
    /// by [`Self::poll_events`].
    pub fn has_assigned(&self, id: ConsumerId) -> bool {
        self.inner.has_assigned(id)
    }

    /// Raises the prefetch limit of the running subscriptions.
    pub fn raise_prefetch(&mut self, prefetch: u32) {
        self.inner.raise_prefetch(prefetch);
    }

    /// Sets the prefetch limit that all subscriptions share.
    pub fn set_shared_prefetch(&mut self, prefetch: u32) {
        self.inner.set_shared_prefetch(prefetch);
    }

    /// Takes the next message from `queue`, if there is one. Returns it with the number of messages
    /// that are still ready.
    pub fn get(&mut self, queue: &QueueName, auto_ack: bool) -> Result<Option<(Delivery, u64)>> {
        self.authorize("get", queue)?;
        let got = self.inner.get(queue, auto_ack);
        got.map_err(|error| self.session.redact(error))
    }

    /// Appends the next events to `events`, stopping once their messages total `max_bytes`.
    pub fn poll_events(
        &mut self,
        cx: &mut Context<'_>,
        max_bytes: usize,
        events: &mut Vec<ConsumerEvent>,
    ) -> Poll<()> {
        let before = events.len();
        let polled = self.inner.poll_events(cx, max_bytes, events);
        for event in events.iter_mut().skip(before) {
            if let ConsumerEvent::Cancelled { reason: error, .. } | ConsumerEvent::Failed(error) =
                event
            {
                *error = self.session.redact(error.clone());
            }
        }
        polled
    }

    /// Buffers the outcome of the delivery `tag`, such as an acknowledgement. With `multiple`, the
    /// outcome also applies to all earlier deliveries. It takes effect with the next
    /// [`Self::flush`] or [`Self::commit`].
    pub fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        outcome: Outcome,
    ) -> std::result::Result<(), UnknownTag> {
        self.inner.settle(tag, multiple, outcome)
    }

    /// Frees the prefetch slots of acknowledged messages without waiting for the acknowledgements
    /// to be stored.
    ///
    /// This applies only to messages that could be discarded if delivery paused for the write:
    /// those on a client-declared queue that have a TTL or are subject to a length limit.
    pub fn restore_credit(&mut self) {
        self.inner.restore_credit();
    }

    /// Submits the acknowledgements and rejections that [`Self::settle`] has buffered.
    pub fn flush(&mut self) {
        self.inner.flush();
    }

    /// Resolves when the acknowledgements and rejections submitted by [`Self::flush`] are visible
    /// to other operations.
    pub fn poll_flushed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.inner.poll_flushed(cx)
    }

    /// Returns whether a flush or commit was refused for a temporary reason, such as a full store,
    /// and is being retried.
    pub fn is_stalled(&self) -> bool {
        self.inner.is_stalled()
    }

    /// Has a deletion save the unacknowledged deliveries, because the caller cannot read their
    /// rejections for now.
    pub fn note_unread_outcomes(&self) {
        self.inner.note_unread_outcomes();
    }

    /// Requeues all unacknowledged messages. Messages already passed to [`Self::settle`] are not
    /// affected, even if their outcome has not been written yet.
    pub fn recover(&mut self) {
        self.inner.recover();
    }

    /// Discards the acknowledgements and rejections that [`Self::settle`] has buffered. Their
    /// messages count as unacknowledged again.
    pub fn rollback(&mut self) {
        self.inner.rollback();
    }

    /// Commits `publishes` in one unit of work with the acknowledgements and rejections that
    /// [`Self::settle`] has buffered.
    pub async fn commit(&mut self, publishes: Vec<Routed>) -> Result<Vec<Published>> {
        for routed in &publishes {
            self.session.exchanges().check_staged(routed)?;
        }
        let putter = self.session.putter();
        let committed = self.inner.commit_routed(publishes, putter).await;
        committed.map_err(|error| self.session.redact(error))
    }

    /// Ends all subscriptions and returns all messages to their queues.
    pub fn close(&mut self, ending: Ending) {
        self.inner.close(ending);
    }
}
