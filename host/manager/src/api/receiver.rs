//! The receiving end of one client, such as an AMQP channel: its subscriptions, and the messages
//! that it has not acknowledged yet.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use oncue_core::amqp::names::SERVER_NAMED;
use oncue_core::canary::canary;
use oncue_core::code::Code;
use oncue_core::message::{Body, Message};
use oncue_core::names::QueueName;
use tokio::sync::oneshot;

use super::handle::{Handle, stopping};
use crate::contract::consumer::{
    ConsumerEvent, ConsumerId, Delivery, Ending, Outcome, Subscribe, UnknownTag,
};
use crate::contract::error::ApiError;
use crate::contract::routing::{Published, Routed};
use crate::queues::Phase;
use crate::queues::consumers::consumer::Consumer;
use crate::queues::consumers::held::Held;
use crate::queues::consumers::mailbox::{Mail, Mailbox};
use crate::queues::consumers::settlement::Settlement;
use crate::queues::consumers::subscribers::{Handover, Subscribers};
use crate::queues::consumers::unreadable::read_failed;
use crate::queues::consumers::verdict::Verdict;
use crate::queues::declared::{DeletionCause, show_own_expiry};

/// The number of subscriptions that a client may always open, even if its access token has used up
/// its memory quota for consumers.
const GUARANTEED_CONSUMERS: usize = 4;

/// One client's subscriptions and unacknowledged messages. Dropping it is the same as closing it
/// with [`Ending::Lost`].
pub struct Receiver {
    handle: Handle,
    mailbox: Arc<Mailbox>,
    consumers: VecDeque<Arc<Consumer>>,
    /// The cancelled consumers that still have messages waiting to be sent to the client.
    ///
    /// Keeping them here delays the deletion of their auto-delete queues, from which large bodies
    /// still have to be read.
    draining: Vec<Arc<Consumer>>,
    last_tag: u64,
    unacked: BTreeMap<u64, Held>,
    /// The client's acknowledgements, returns and rejections that have not been submitted to the
    /// store yet. The next flush or commit submits them.
    staged: Vec<(u64, Held, Outcome)>,
    /// The number of uncommitted acknowledgements and rejections (`staged`) that
    /// [`Self::restore_credit`] has already examined.
    staged_checked: usize,
    is_closed: bool,
}

/// Methods for managing subscriptions and their prefetch limits.
impl Receiver {
    pub(super) fn new(handle: Handle, mailbox: Arc<Mailbox>) -> Self {
        Self {
            handle,
            mailbox,
            consumers: VecDeque::new(),
            draining: Vec::new(),
            last_tag: 0,
            unacked: BTreeMap::new(),
            staged: Vec::new(),
            staged_checked: 0,
            is_closed: false,
        }
    }

    /// Subscribes to a queue. Messages that are already waiting are dispatched before this returns.
    ///
    /// # Errors
    /// `unknown-queue`, `get-disabled`, `home-elsewhere`, `queue-moving`, `consumer-conflict`, or
    /// `too-many-requests` if the client's access token has used up its memory quota for consumers.
    pub fn subscribe(&mut self, request: Subscribe) -> Result<ConsumerId, ApiError> {
        if self.consumers.len() >= GUARANTEED_CONSUMERS && !self.mailbox.is_within_share() {
            return Err(share_used_up());
        }
        let (subscribers, shared) = (self.open(&request.queue)?, &self.handle.shared);
        let consumer = subscribers.subscribe(shared, &self.mailbox, request)?;
        subscribers.dispatch(shared);
        let id = consumer.id;
        self.consumers.push_back(consumer);
        Ok(id)
    }

    /// Checks that the client may consume from `queue`, and returns the queue's set of consumers.
    fn open(&self, queue: &QueueName) -> Result<Arc<Subscribers>, ApiError> {
        // Ready messages go to the existing consumers before the caller can take any.
        let shared = &self.handle.shared;
        if self.is_closed || shared.phase() >= Phase::Draining {
            return Err(self.handle.refusal(stopping()));
        }
        let queue_state = self.handle.queue_state(queue)?;
        if !queue_state.attributes.load().get {
            // A refused consumer still shows that the messages are not meant to wait.
            shared.note_poll(&queue_state);
            return Err(super::handle::get_disabled(queue));
        }
        shared.queue_used(&queue_state);
        let subscribers = shared.consumers.of(&queue_state);
        let subscribers = subscribers.ok_or_else(|| ApiError::unknown_queue(queue))?;
        subscribers.dispatch(shared);
        Ok(subscribers)
    }

    /// Cancels a subscription.
    ///
    /// [`Self::poll_events`] still returns the messages that were already dispatched to the
    /// consumer, and the client can still acknowledge or reject them.
    pub fn cancel(&mut self, id: ConsumerId) {
        let place = self.consumers.iter().position(|it| it.id == id);
        if let Some(consumer) = place.and_then(|place| self.consumers.remove(place)) {
            let (subscribers, shared) = (&consumer.subscribers, &self.handle.shared);
            subscribers.dispatch(shared);
            if subscribers.remove(shared, id, None).is_some() {
                self.draining.push(consumer);
                self.finish_cancellations();
            }
        }
    }

    fn finish_cancellations(&mut self) {
        let is_drained = |it: &mut Arc<Consumer>| !self.mailbox.has_mail_for(it.id);
        for consumer in self.draining.extract_if(.., is_drained) {
            consumer.subscribers.check_unused(&self.handle.shared);
        }
    }

    /// Returns whether a message for consumer `id` is waiting to be returned by
    /// [`Self::poll_events`].
    #[must_use]
    pub fn has_assigned(&self, id: ConsumerId) -> bool {
        self.mailbox.has_mail_for(id)
    }

    /// Raises the prefetch limit of each running subscription that has a lower one. The value 0
    /// removes the limits.
    pub fn raise_prefetch(&mut self, prefetch: u32) {
        for consumer in &self.consumers {
            consumer.raise_prefetch(prefetch);
        }
        self.dispatch();
    }

    /// Sets the prefetch limit that all subscriptions share. The value 0 removes the limit.
    pub fn set_shared_prefetch(&mut self, prefetch: u32) {
        self.mailbox.set_shared_prefetch(prefetch);
        self.dispatch();
    }

    /// Dispatches the ready messages of each subscribed queue. The order of the queues rotates with
    /// each call, so that no queue always gets this receiver's free capacity first.
    fn dispatch(&mut self) {
        for consumer in &self.consumers {
            consumer.subscribers.dispatch(&self.handle.shared);
        }
        self.consumers.rotate_left(self.consumers.len().min(1));
    }

    fn dispatch_if_passed_over(&mut self) {
        if self.mailbox.take_passed_over() {
            self.dispatch();
        }
    }
}

/// Methods for delivering messages to the client.
impl Receiver {
    /// Appends the next events to `events`, stopping once their messages total `max_bytes`. If a
    /// receiver is not polled promptly, further messages go to other consumers.
    pub fn poll_events(
        &mut self,
        cx: &mut Context<'_>,
        max_bytes: usize,
        events: &mut Vec<ConsumerEvent>,
    ) -> Poll<()> {
        let mut mail = self.mailbox.poll_mail(cx, max_bytes as u64);
        if mail.is_pending() && self.mailbox.take_passed_over() {
            self.dispatch();
            mail = self.mailbox.poll_mail(cx, max_bytes as u64);
        }
        let (mut mail, mut verdicts) = (VecDeque::from(std::task::ready!(mail)), Vec::new());
        events.reserve(mail.len());
        while let Some(next) = mail.pop_front() {
            match next {
                Mail::Message(held, message, _) => {
                    let auto_ack = held.consumer.as_ref().is_some_and(|it| it.auto_ack);
                    match self.deliver(held, message, auto_ack, &mut verdicts) {
                        Ok(delivery) => events.push(ConsumerEvent::Delivery(delivery)),
                        Err(error) => {
                            let (shared, own) = (&self.handle.shared, &self.mailbox);
                            let event = read_failed(shared, own, error, &mut verdicts, &mut mail);
                            events.extend(event);
                        }
                    }
                }
                Mail::Event(event) => {
                    if let ConsumerEvent::Cancelled { consumer, .. } = *event {
                        self.consumers.retain(|it| it.id != consumer);
                    }
                    events.push(*event);
                }
            }
        }
        // The client does not wait for these, because a busy consumer would never stop waiting.
        self.apply(verdicts, false);
        if !self.draining.is_empty() {
            self.finish_cancellations();
        }
        Poll::Ready(())
    }

    /// Gets one message, ignoring prefetch limits, like AMQP's `basic.get`. Also returns the number
    /// of ready messages left on the queue.
    ///
    /// # Errors
    /// - `unknown-queue`, `get-disabled`, `home-elsewhere`, `queue-moving` or `too-many-requests`,
    ///   as for [`Self::subscribe`].
    /// - `queue-locked` for a quorum queue in single-active-consumer mode.
    /// - A failed read.
    pub fn get(
        &mut self,
        queue: &QueueName,
        auto_ack: bool,
    ) -> Result<Option<(Delivery, u64)>, ApiError> {
        if !self.mailbox.may_get() {
            return Err(share_used_up());
        }
        let (subscribers, shared) = (self.open(queue)?, &self.handle.shared);
        if subscribers.queue.is_quorum() && subscribers.has_single_active_consumer() {
            let text = format!(
                "cannot obtain access to locked queue \"{queue}\": a quorum queue with a single \
                 active consumer does not support basic.get; use basic.consume"
            );
            return Err(ApiError::new(Code::QueueLocked, text));
        }
        let taken = subscribers.take_one(shared)?;
        shared.note_poll(&subscribers.queue);
        let Some((held, message)) = taken else {
            subscribers.queue.note_empty_get(shared.now());
            shared.check_undamaged(queue)?;
            return Ok(None);
        };
        self.mailbox.hold(&held, shared.now());
        let ready = u64::try_from(subscribers.queue.wakeups().ready()).unwrap_or(0);
        let mut verdicts = Vec::new();
        let delivery = self.deliver(held, message, auto_ack, &mut verdicts);
        self.apply(verdicts, true);
        Ok(Some((delivery?, ready)))
    }

    /// Builds the [`Delivery`] for a message and assigns it the next delivery tag. Unless
    /// `auto_ack` is set, the message is then tracked as unacknowledged.
    ///
    /// `verdicts` collects the messages that the caller must settle. A message is added if it is
    /// acknowledged automatically, or if its body cannot be read.
    fn deliver(
        &mut self,
        held: Held,
        mut message: Message,
        auto_ack: bool,
        verdicts: &mut Vec<(Held, Verdict)>,
    ) -> Result<Delivery, ApiError> {
        let shared = &self.handle.shared;
        if let Body::Stored { size, .. } = message.body {
            match shared.store.read_body(&message.body, 0, size) {
                Ok(body) => message.body = body.into(),
                Err(error) => {
                    verdicts.push((held, Verdict::Unsent));
                    return Err(error.into());
                }
            }
        }
        held.note_delivery(shared);
        self.last_tag += 1;
        if let Some(consumer) = &held.consumer {
            consumer.delivered.fetch_add(1, Ordering::Relaxed);
        }
        show_own_expiry(&mut message.header, |it| held.is_queue_lifetime(it));
        let delivery_count = held.delivery_count(shared, &message.header);
        let delivery = Delivery {
            tag: self.last_tag,
            consumer: held.consumer.as_ref().map(|it| it.id),
            queue: held.queue().clone(),
            redelivered: held.is_redelivered() || delivery_count > 0,
            delivery_count,
            message: shared.to_wall(message),
        };
        if auto_ack {
            verdicts.push((held, Verdict::Ack));
        } else {
            self.unacked.insert(delivery.tag, held);
        }
        Ok(delivery)
    }
}

/// Methods for acknowledging, rejecting and requeueing delivered messages.
impl Receiver {
    /// Stages the outcome of a delivery for the next flush or commit. With `multiple`, the outcome
    /// also applies to all earlier deliveries, and the tag 0 means all deliveries.
    ///
    /// # Errors
    /// The tag was never issued, or is already settled or staged.
    pub fn settle(&mut self, tag: u64, multiple: bool, outcome: Outcome) -> Result<(), UnknownTag> {
        if !multiple {
            let held = self.unacked.remove(&tag).ok_or(UnknownTag(tag))?;
            self.staged.push((tag, held, outcome));
            return Ok(());
        }
        let last = match tag {
            0 => u64::MAX,
            _ if !self.unacked.contains_key(&tag) => return Err(UnknownTag(tag)),
            _ => tag + u64::from(canary("bulk-ack-takes-one-more")),
        };
        while let Some(first) = self.unacked.first_entry().filter(|it| *it.key() <= last) {
            let (tag, held) = first.remove_entry();
            self.staged.push((tag, held, outcome));
        }
        Ok(())
    }

    /// Frees the prefetch slots of acknowledged messages early, before the acknowledgements are
    /// committed. The slots stay free even after a [`Self::rollback`].
    ///
    /// This applies only to queues with a length limit or a time to live.
    pub fn restore_credit(&mut self) {
        // Such a queue could overflow or expire messages while its consumers wait for the commit.
        let checked = std::mem::replace(&mut self.staged_checked, self.staged.len());
        let mut is_restored = false;
        for (_, held, outcome) in self.staged.iter_mut().skip(checked) {
            is_restored |= matches!(outcome, Outcome::Ack) && held.restore_credit_early();
        }
        if is_restored {
            self.dispatch();
        }
    }

    /// Submits the client's buffered acknowledgements, requeues and rejections to the store. A
    /// failure is reported as [`ConsumerEvent::Failed`].
    pub fn flush(&mut self) {
        if !self.staged.is_empty() {
            let verdicts = self.take_staged();
            self.apply(verdicts, true);
        }
    }

    /// Polls until the acknowledgements, requeues and rejections submitted by [`Self::flush`] have
    /// taken effect on their queues.
    pub fn poll_flushed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let settled = self.mailbox.poll_settled(cx);
        if settled.is_pending() && self.mailbox.is_stalled() {
            self.note_unread_outcomes();
        }
        settled
    }

    /// Notes that the caller is waiting for a slow write, and reads no rejections meanwhile. A
    /// deletion of a queue with a dead-letter exchange then saves the unacknowledged deliveries.
    pub fn note_unread_outcomes(&self) {
        self.unacked.values().for_each(Held::save_from_deletion);
    }

    /// Returns whether a write from [`Self::flush`] or [`Self::commit_routed`] is being retried.
    /// This happens when the store is busy or full, or when a queue is moving to another queue
    /// manager.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.mailbox.is_stalled()
    }

    /// Requeues every delivered message that the client has not yet acknowledged, requeued or
    /// rejected.
    pub fn recover(&mut self) {
        let unacked = std::mem::take(&mut self.unacked).into_values();
        self.apply(unacked.map(|it| (it, Verdict::Return)).collect(), true);
    }

    /// Discards the client's buffered acknowledgements, requeues and rejections. The affected
    /// messages become unacknowledged again.
    pub fn rollback(&mut self) {
        self.staged_checked = 0;
        let staged = self.staged.drain(..);
        self.unacked
            .extend(staged.map(|(tag, held, _)| (tag, held)));
    }

    /// Commits a client's transaction. Atomically publishes the messages in `routed`, and applies
    /// the buffered acknowledgements, requeues and rejections.
    ///
    /// The commit continues if the returned future is dropped. If the messages are refused for a
    /// temporary reason, the commit is retried until the receiver closes.
    ///
    /// # Errors
    /// Fails if a publish or the write fails. The messages that were being acknowledged, requeued
    /// or rejected are then back on their queues. After `commit-unknown` the transaction may have
    /// committed; after any other error it has not.
    pub fn commit_routed(
        &mut self,
        routed: Vec<Routed>,
        putter: Option<String>,
    ) -> impl Future<Output = Result<Vec<Published>, ApiError>> + Send + use<> {
        let count = routed.len();
        if canary("transaction-acks-first") {
            self.flush();
        }
        let (verdicts, handle) = (self.take_staged(), self.handle.clone());
        let mut settlement = Settlement::begin(&handle.shared, &self.mailbox, verdicts);
        let (answer, result) = oneshot::channel();
        (self.mailbox.spawn)(Box::pin(async move {
            let committed = loop {
                let result = match settlement.whole_unit() {
                    Ok(unit)
                        if unit.settles.is_empty()
                            && count == 0
                            && !handle.shared.has_pending_deletion_mark() =>
                    {
                        Ok(Vec::new())
                    }
                    Ok(unit) => {
                        let (exchanges, all) = (handle.exchanges(), routed.clone());
                        exchanges.commit_copies(unit, all, putter.clone()).await
                    }
                    Err(error) => Err(error),
                };
                let code = result.as_ref().err().map(|error| error.code);
                if !settlement.prepare_retry(code, count > 0).await {
                    break result;
                }
            };
            let committed = committed.map_err(|error| {
                let refused = &handle.shared.metrics.applications.refused;
                refused.add(count as u64);
                handle.refusal(error)
            });
            settlement.complete(committed.is_ok());
            let _ = answer.send(committed);
        }));
        async move { result.await.map_err(|_| stopping())? }
    }

    /// Cancels all subscriptions, discards buffered acknowledgements and rejections, and requeues
    /// all unacknowledged messages. [`Self::poll_flushed`] resolves once the messages are back on
    /// their queues.
    ///
    /// `ending` says why the receiver is closing.
    pub fn close(&mut self, ending: Ending) {
        if std::mem::replace(&mut self.is_closed, true) {
            return;
        }
        let shared = &self.handle.shared;
        let is_stopping = shared.phase() != Phase::Running || shared.is_lease_lapsed();
        let ending = match is_stopping {
            true => Ending::Interrupted,
            false => ending,
        };
        // A successor must not receive later messages before this receiver's are back.
        let sole = self.consumers.iter().filter(|it| it.excludes_others());
        let handovers = Vec::from_iter(sole.map(|it| Handover::begin(&it.subscribers, shared)));
        for consumer in self.consumers.drain(..) {
            // A client that reconnects gets a new server-named queue, and abandons the old one.
            let name = consumer.subscribers.queue.name.as_str();
            if is_stopping || (ending == Ending::Interrupted && !name.starts_with(SERVER_NAMED)) {
                consumer.subscribers.remove(shared, consumer.id, None);
            } else {
                let cause = match ending {
                    Ending::Orderly => DeletionCause::ConsumerLeft,
                    Ending::Lost | Ending::Interrupted => DeletionCause::ConsumerLost,
                };
                consumer.subscribers.cancel(shared, consumer.id, cause);
            }
        }
        for consumer in self.draining.drain(..).filter(|_| !is_stopping) {
            consumer.subscribers.check_unused(shared);
        }
        self.rollback();
        let unacked = std::mem::take(&mut self.unacked);
        let suspects = unacked.values().filter(|it| it.is_suspect()).count();
        let verdict = |held: Held| {
            let is_charged = suspects == 1 && held.is_suspect();
            match ending {
                Ending::Interrupted => (held, Verdict::Interrupted),
                Ending::Orderly => (held, Verdict::Return),
                Ending::Lost => (held, Verdict::Lost { is_charged }),
            }
        };
        let mut verdicts: Vec<_> = unacked.into_values().map(verdict).collect();
        let unsent = self
            .handle
            .shared
            .consumers
            .close(&self.mailbox)
            .into_iter();
        if !canary("close-keeps-unsent") {
            verdicts.extend(unsent.map(|held| (held, Verdict::Unsent)));
        }
        self.apply(verdicts, true);
        drop(handovers);
    }

    fn take_staged(&mut self) -> Vec<(Held, Verdict)> {
        let verdict = |(_, held, outcome)| match outcome {
            Outcome::Ack => (held, Verdict::Ack),
            Outcome::Return => (held, Verdict::Return),
            Outcome::Reject => (held, Verdict::Reject),
        };
        self.staged_checked = 0;
        let staged = std::mem::take(&mut self.staged);
        staged.into_iter().map(verdict).collect()
    }

    fn apply(&mut self, verdicts: Vec<(Held, Verdict)>, is_awaited: bool) {
        if !verdicts.is_empty() {
            Settlement::begin(&self.handle.shared, &self.mailbox, verdicts).submit(is_awaited);
        }
        self.dispatch_if_passed_over();
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.close(Ending::Lost);
    }
}

fn share_used_up() -> ApiError {
    let text = "this token has used up its share of the memory for consumers and unacknowledged \
                messages; acknowledge messages, or cancel consumers";
    ApiError::new(Code::TooManyRequests, text)
}
