//! A channel's consumers, and the methods that receive and settle messages.
//!
//! Delivery tags, credit and unacknowledged messages belong to the manager's [`Receiver`].

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{self, Poll};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oncue_core::amqp::FieldValue;
use oncue_core::code::Code;
use oncue_core::declared::Declaration;
use oncue_core::message::Body;
use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_manager::contract::amqp::for_consumer;
use oncue_manager::contract::consumer::{
    Client, ConsumerEvent, ConsumerId, Delivery, Ending, Outcome, Subscribe,
};
use oncue_manager::contract::routing::{Published, Routed};
use oncue_service::operations::{QueueChoice, Receiver};

use super::publishing::{STALL, STALL_REASON};
use super::refusal::{self, precondition_failed};
use super::{Context, Result, arguments, queues};
use crate::codec::methods::{
    BasicCancel, BasicCancelOk, BasicConsume, BasicConsumeOk, BasicDeliver, BasicGetOk, BasicQos,
};
use crate::codec::{Method, ShortStr};
use crate::link::End;
use crate::{Exception, ReplyCode};

pub(super) struct Consuming {
    context: Context,
    receiver: Receiver,
    consumers: BTreeMap<ConsumerId, Consumer>,
    by_tag: BTreeMap<ShortStr, ConsumerId>,
    /// The prefetch limit for new consumers, or 0 for no limit.
    prefetch: u32,
    /// The consumer of the channel's direct reply-to queue.
    reply_consumer: Option<ConsumerId>,
}

struct Consumer {
    tag: ShortStr,
    queue: QueueName,
    no_ack: bool,
}

/// The methods that start, limit and end consumers.
impl Consuming {
    pub(super) fn new(context: &Context, channel: u16) -> Self {
        let connection = context.client.id;
        Self {
            receiver: context.client.session.consumers().open(Client {
                connection,
                channel,
            }),
            context: context.clone(),
            consumers: BTreeMap::new(),
            by_tag: BTreeMap::new(),
            prefetch: 0,
            reply_consumer: None,
        }
    }

    pub(super) fn consume(&mut self, queue: QueueName, method: BasicConsume) -> Result {
        let tag = self.unused_tag(&method.consumer_tag)?;
        self.subscribe(tag, queue, &method).map(drop)
    }

    /// Handles a `basic.consume` on `amq.rabbitmq.reply-to` (RabbitMQ's direct reply-to).
    ///
    /// A real exclusive queue is created to receive the replies. Handlers and HTTP clients can
    /// therefore reply with a normal put.
    pub(super) async fn consume_replies(&mut self, method: BasicConsume) -> Result {
        let tag = self.unused_tag(&method.consumer_tag)?;
        if !method.no_ack {
            return Err(precondition_failed("reply consumer cannot acknowledge"));
        }
        if self.reply_queue().is_some() {
            return Err(precondition_failed("reply consumer already set"));
        }
        let temporary = Declaration::new(false, true, true, []).map_err(precondition_failed)?;
        let Context { client, shared, .. } = &self.context;
        let declared = client.session.declared();
        let summary = declared
            .declare(QueueChoice::DirectReply, temporary, &shared.owner)
            .await;
        let queue = summary.map_err(|error| refusal::exception(&error))?.name;
        self.reply_consumer = Some(self.subscribe(tag, queue, &method)?);
        Ok(())
    }

    /// Returns the real queue that receives this channel's replies, if the client consumes from the
    /// pseudo-queue `amq.rabbitmq.reply-to`.
    pub(super) fn reply_queue(&self) -> Option<&QueueName> {
        Some(&self.consumers.get(&self.reply_consumer?)?.queue)
    }

    /// Returns the tag for a new consumer: `wanted`, or a random tag if `wanted` is empty. Fails if
    /// the tag is already in use on this channel.
    fn unused_tag(&self, wanted: &ShortStr) -> Result<ShortStr> {
        if self.by_tag.contains_key(wanted) {
            let detail = format!("attempt to reuse consumer tag '{wanted}'");
            return Err(Exception::new(ReplyCode::NotAllowed, detail));
        }
        if !wanted.is_empty() {
            return Ok(wanted.clone());
        }
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|it| Exception::new(ReplyCode::InternalError, it))?;
        Ok(format!("amq.ctag-{}", URL_SAFE_NO_PAD.encode(random)).into())
    }

    fn subscribe(
        &mut self,
        tag: ShortStr,
        queue: QueueName,
        method: &BasicConsume,
    ) -> Result<ConsumerId> {
        let no_ack = method.no_ack;
        let consumer = Consumer { tag, queue, no_ack };
        let subscribed = self.receiver.subscribe(Subscribe {
            queue: consumer.queue.clone(),
            tag: consumer.tag.as_str().to_owned(),
            prefetch: self.prefetch,
            auto_ack: no_ack,
            exclusive: method.exclusive,
            priority: arguments::consumer_priority(&method.arguments)?,
        });
        let id = subscribed.map_err(|it| queues::refuse(&self.context, &consumer.queue, &it))?;
        let consumer_tag = consumer.tag.clone();
        self.by_tag.insert(consumer.tag.clone(), id);
        self.consumers.insert(id, consumer);
        self.context
            .reply(method.no_wait, BasicConsumeOk { consumer_tag });
        Ok(id)
    }

    pub(super) async fn cancel(&mut self, method: BasicCancel) -> Result {
        let consumer_tag = method.consumer_tag;
        if let Some(id) = self.by_tag.get(&consumer_tag).copied() {
            if !wait_for_room(&self.context).await {
                return Ok(());
            }
            self.receiver.cancel(id);
            // No delivery may follow the response.
            while self.receiver.has_assigned(id) {
                let is_ending = self.context.client.unless_ending(|| ()).is_none();
                if is_ending || !wait_for_room(&self.context).await {
                    return Ok(());
                }
                self.deliver_ready().await?;
            }
            if let Some(consumer) = self.forget(id) {
                self.context
                    .client
                    .session
                    .declared()
                    .settle(&consumer.queue)
                    .await;
            }
        }
        self.context
            .reply(method.no_wait, BasicCancelOk { consumer_tag });
        Ok(())
    }

    fn forget(&mut self, id: ConsumerId) -> Option<Consumer> {
        let consumer = self.consumers.remove(&id)?;
        self.by_tag.remove(&consumer.tag);
        Some(consumer)
    }

    pub(super) fn set_prefetch(&mut self, method: &BasicQos) -> Result {
        if method.prefetch_size != 0 {
            let detail = format!("prefetch_size!=0 ({})", method.prefetch_size);
            return Err(Exception::new(ReplyCode::NotImplemented, detail));
        }
        let count = u32::from(method.prefetch_count);
        if method.global {
            self.receiver.set_shared_prefetch(count);
        } else {
            self.prefetch = count;
            self.receiver.raise_prefetch(count);
            // In RabbitMQ, a limit per consumer replaces an earlier limit for the channel.
            self.receiver.set_shared_prefetch(0);
        }
        self.context.outbox.send(Method::BasicQosOk);
        Ok(())
    }

    /// Stops the channel's consumers and requeues their unacknowledged messages. Waits until
    /// submitted acknowledgements have taken effect and any auto-delete queues left without
    /// consumers are deleted.
    pub(super) async fn close(mut self, end: End) {
        self.receiver.close(match end {
            End::Closed => Ending::Orderly,
            End::Interrupted => Ending::Interrupted,
            End::Lost => Ending::Lost,
        });
        poll_fn(|cx| self.receiver.poll_flushed(cx)).await;
        let queues: BTreeSet<_> = self.consumers.into_values().map(|it| it.queue).collect();
        for queue in &queues {
            self.context.client.session.declared().settle(queue).await;
        }
    }
}

/// The methods that send messages to the client.
impl Consuming {
    /// Waits for messages and for room to send them, and delivers them. It is safe to cancel.
    pub(super) async fn deliver_next(&mut self) -> Result {
        let room = self.context.outbox.room().await;
        let mut events = Vec::new();
        poll_fn(|cx| self.poll_events(cx, room, &mut events)).await;
        self.report(events)
    }

    /// Sends the client the messages that are ready for this channel's consumers, as far as the
    /// output buffer has room.
    pub(super) async fn deliver_ready(&mut self) -> Result {
        match self.context.outbox.free_bytes() {
            0 => Ok(()),
            room => self.deliver_assigned(room).await,
        }
    }

    async fn deliver_assigned(&mut self, max_bytes: usize) -> Result {
        let mut events = Vec::new();
        let _ = poll_fn(|cx| Poll::Ready(self.poll_events(cx, max_bytes, &mut events))).await;
        self.report(events)
    }

    fn poll_events(
        &mut self,
        cx: &mut task::Context<'_>,
        max_bytes: usize,
        events: &mut Vec<ConsumerEvent>,
    ) -> Poll<()> {
        let poll = || self.receiver.poll_events(cx, max_bytes, events);
        // If the connection is ending, the inbox wakes the channel.
        self.context
            .client
            .unless_ending(poll)
            .unwrap_or(Poll::Pending)
    }

    fn report(&mut self, events: Vec<ConsumerEvent>) -> Result {
        let mut reported = Ok(());
        // Every delivery is sent even after a failure, because some need no acknowledgement.
        for event in events {
            reported = reported.and(match event {
                ConsumerEvent::Delivery(delivery) => self.send(&delivery, 0),
                ConsumerEvent::Cancelled { consumer, reason } => self.cancelled(consumer, &reason),
                ConsumerEvent::Failed(error) => Err(refusal::exception(&error)),
            });
        }
        reported.map_err(Exception::caused_by_host)
    }

    /// Sends a message to the client, as `basic.deliver` for a consumer or as `basic.get-ok` for a
    /// get. `remaining` is the number of messages left on the queue, which only `basic.get-ok`
    /// reports.
    fn send(&self, delivery: &Delivery, remaining: u64) -> Result {
        let Body::Whole(body) = &delivery.message.body else {
            let detail = "internal error: the host cannot deliver the message, because it did \
                not load the message's body from the store";
            return Err(Exception::new(ReplyCode::InternalError, detail));
        };
        let mut publication = for_consumer(&delivery.message.header, &delivery.queue);
        if delivery.delivery_count > 0 {
            let count = FieldValue::Int(delivery.delivery_count.into());
            publication = publication.with_headers(&[("x-delivery-count", Some(count))]);
        }
        let (delivery_tag, redelivered) = (delivery.tag, delivery.redelivered);
        let exchange = ShortStr::new(publication.exchange());
        let routing_key = ShortStr::new(publication.routing_key());
        let method = match delivery.consumer {
            Some(id) => Method::BasicDeliver(BasicDeliver {
                consumer_tag: self.note_delivery(id),
                delivery_tag,
                redelivered,
                exchange,
                routing_key,
            }),
            None => Method::BasicGetOk(BasicGetOk {
                delivery_tag,
                redelivered,
                exchange,
                routing_key,
                message_count: queues::count(remaining),
            }),
        };
        self.context
            .outbox
            .send_content(&method, publication.encoded(), body);
        Ok(())
    }

    /// Records a delivery to the consumer `id` if it uses `no-ack`, and returns the consumer's tag.
    fn note_delivery(&self, id: ConsumerId) -> ShortStr {
        let Some(consumer) = self.consumers.get(&id) else {
            return ShortStr::default();
        };
        if consumer.no_ack {
            let client = &self.context.client;
            client.has_no_ack_deliveries.store(true, Relaxed);
        }
        consumer.tag.clone()
    }

    /// Sends `basic.cancel` to notify the client that the host has cancelled one of its consumers.
    ///
    /// A client that does not support this notification would wait for ever while messages
    /// accumulate. Its channel is therefore closed instead, unless the queue no longer exists.
    fn cancelled(&mut self, id: ConsumerId, reason: &ApiError) -> Result {
        let Some(Consumer { tag, .. }) = self.forget(id) else {
            return Ok(());
        };
        if self.context.client.accepts_cancel {
            self.context.outbox.send(BasicCancel {
                consumer_tag: tag,
                no_wait: true,
            });
        } else if reason.code != Code::UnknownQueue {
            return Err(refusal::exception(reason));
        }
        Ok(())
    }

    pub(super) async fn get(&mut self, queue: QueueName, no_ack: bool) -> Result {
        if !wait_for_room(&self.context).await {
            return Ok(());
        }
        let get = || self.receiver.get(&queue, no_ack);
        let Some(got) = self.context.client.unless_ending(get) else {
            return Ok(());
        };
        let refuse = |error: ApiError| match error.code {
            // The usual text for this code describes an exclusive queue.
            Code::QueueLocked => refusal::exception(&error),
            _ => queues::refuse(&self.context, &queue, &error),
        };
        match got.map_err(refuse)? {
            Some((delivery, remaining)) => self.send(&delivery, remaining)?,
            None => self.context.outbox.send(Method::BasicGetEmpty),
        }
        Ok(())
    }
}

/// The methods that acknowledge, reject and requeue delivered messages.
impl Consuming {
    /// Records that the client has acknowledged, rejected or requeued the delivery `tag`. With
    /// `multiple`, this also covers earlier deliveries. Nothing takes effect until [`Self::submit`]
    /// or [`Self::commit`] is called.
    pub(super) fn settle(&mut self, tag: u64, multiple: bool, outcome: Outcome) -> Result {
        self.receiver
            .settle(tag, multiple, outcome)
            .map_err(precondition_failed)
    }

    /// Frees the prefetch slots of acknowledged messages without waiting for the acknowledgements
    /// to be stored.
    ///
    /// This applies only to AMQP-declared queues with a length limit or a message time to live. If
    /// deliveries stalled during the write, such a queue could drop the messages that are waiting.
    pub(super) fn restore_credit(&mut self) {
        self.receiver.restore_credit();
    }

    pub(super) fn submit(&mut self) {
        self.receiver.flush();
    }

    /// Waits until the submitted acknowledgements and rejections have taken effect.
    pub(super) async fn submitted(&mut self) -> Result {
        let flushed = poll_fn(|cx| self.receiver.poll_flushed(cx));
        wait_for_store(&self.context, flushed).await
    }

    /// Returns whether the host is retrying a failed write of the client's acknowledgements or
    /// rejections. This happens after a temporary failure, such as a busy or full store.
    pub(super) fn is_stalled(&self) -> bool {
        self.receiver.is_stalled()
    }

    /// Has the unacknowledged deliveries saved if their queue is deleted, because the client may
    /// have rejected them.
    pub(super) fn note_unread_outcomes(&self) {
        self.receiver.note_unread_outcomes();
    }

    /// Commits an AMQP transaction. Applies the staged acknowledgements and rejections, and
    /// publishes `messages`, in one unit of work.
    pub(super) async fn commit(&mut self, messages: Vec<Routed>) -> Result<Vec<Published>> {
        let committed = wait_for_store(&self.context, self.receiver.commit(messages)).await?;
        committed.map_err(|error| refusal::exception(&error))
    }

    pub(super) fn roll_back(&mut self) {
        self.receiver.rollback();
    }

    /// Returns all unacknowledged messages to their queues, even during a transaction.
    pub(super) async fn recover(&mut self, requeue: bool, no_wait: bool) -> Result {
        if !requeue {
            return Err(Exception::new(ReplyCode::NotImplemented, "requeue=false"));
        }
        self.receiver.recover();
        self.submitted().await?;
        self.context.reply(no_wait, Method::BasicRecoverOk);
        Ok(())
    }
}

/// Waits for a write to the store. If the write stalls, sends `connection.blocked` to the client
/// and keeps waiting. Fails if the client disconnects during the stall.
async fn wait_for_store<T>(context: &Context, write: impl Future<Output = T>) -> Result<T> {
    let mut write = pin!(write);
    if let Ok(result) = tokio::time::timeout(STALL, write.as_mut()).await {
        return Ok(result);
    }
    let _blocked = context.outbox.block(STALL_REASON);
    tokio::select! {
        biased;
        result = write => Ok(result),
        () = context.client.gone() => {
            let detail = "the connection ended while the channel was waiting for the store; the \
                outcome is unknown, because the pending transaction or acknowledgement may still \
                be committed";
            Err(Exception::new(ReplyCode::ResourceError, detail))
        }
    }
}

/// Waits until the connection's output buffer has room for a message. Returns false if the client
/// disconnects.
async fn wait_for_room(context: &Context) -> bool {
    tokio::select! {
        biased;
        () = context.client.gone() => false,
        _ = context.outbox.room() => true,
    }
}
