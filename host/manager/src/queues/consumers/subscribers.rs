//! The consumers of one queue, and the messages that they hold.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use oncue_core::canary::canary;
use oncue_core::code::Code;
use oncue_core::definition::TriggerType;
use oncue_core::message::{Message, Sequence};
use oncue_core::quick_hash::QuickMap;
use oncue_core::time::Timestamp;
use parking_lot::Mutex;

use super::consumer::Consumer;
use super::held::Held;
use super::mailbox::{Mailbox, Offer};
use super::redeliveries::Redeliveries;
use super::{ConsumerTable, deleted};
use crate::contract::consumer::{
    ConsumerEvent, ConsumerId, ConsumerState, ConsumerUsage, ConsumerView, Subscribe,
};
use crate::contract::error::ApiError;
use crate::observe::history::Entry;
use crate::queues::declared::DeletionCause;
use crate::queues::{ManagerState, QueueState};

/// The bytes that each subscription counts against its client's memory quota.
const CONSUMER_BYTES: u64 = 2_048;

/// The message size that is assumed until the queue's first message has been read, in bytes. The
/// estimate is high, so that the first batch read from the store has few messages.
const FIRST_SIZE: u64 = 64 << 10;

pub(crate) struct Subscribers {
    pub(crate) queue: Arc<QueueState>,
    pub(super) is_paused: AtomicBool,
    /// Whether deliveries are on hold until the queue's running handlers have stopped.
    ///
    /// This is set when an exclusive consumer or a single active consumer subscribes, because it
    /// must not share the queue with a handler. The scheduler stops the handlers and then clears
    /// the flag.
    pub(crate) awaits_tasks: AtomicBool,
    /// The number of consumers. It can be read without locking `state`, which stays locked while
    /// messages are dispatched.
    count: AtomicU32,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    /// All consumers, oldest first.
    all: Vec<Arc<Consumer>>,
    /// The consumers that are offered messages, highest priority first. Among equals, the one that
    /// has waited longest is first.
    pub(super) active: VecDeque<Arc<Consumer>>,
    /// The consumers that are left out of the round-robin order because they cannot accept a
    /// message, for example at their prefetch limit.
    pub(super) blocked: Vec<Arc<Consumer>>,
    /// The body size of each message that is assigned to a client and not yet acknowledged,
    /// including messages that have not been sent yet.
    held: QuickMap<Sequence, u64>,
    held_bytes: u64,
    /// A counter that is incremented whenever the queue revokes all unacknowledged deliveries, for
    /// example before it is deleted.
    epoch: u64,
    pub(super) redeliveries: Redeliveries,
    /// The size of the largest message in the last batch taken from the store. It is used to decide
    /// how many messages to take next.
    pub(super) message_size: u64,
    /// Whether the next message to deliver is a suspected poison message that no consumer has
    /// accepted yet. See [`Held::is_suspect`].
    pub(super) is_suspect_next: bool,
    /// Whether a length limit or a time to live might discard the queue's next message before
    /// delivery.
    ///
    /// This is an estimate, based on the last message that was read for delivery.
    pub(super) is_perishable: bool,
    /// A quorum queue's count of consecutive high-priority deliveries. When the count is high
    /// enough, the queue delivers its oldest message next, so that normal-priority messages do not
    /// starve.
    pub(super) high_priority_run: u8,
    pub(super) has_dispatcher: bool,
    /// The number of live [`Handover`] guards, which pause the queue while messages are requeued.
    /// No messages are assigned to consumers while this is nonzero.
    pub(super) handovers: u32,
    /// The time until which deliveries to consumers are suspended. They are suspended if the store
    /// fails to commit an outcome such as an acknowledgement, or if the queue is about to be
    /// deleted.
    pub(super) resumes_at: Timestamp,
}

impl State {
    /// Adds a consumer to `active`, the round-robin list of consumers that are offered messages. It
    /// is placed after all consumers of the same or a higher priority.
    pub(super) fn activate(&mut self, consumer: Arc<Consumer>) {
        let is_ahead = |it: &Arc<Consumer>| it.priority >= consumer.priority;
        let place = self.active.partition_point(is_ahead);
        self.active.insert(place, consumer);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the expected size and other attributes of the queue's next message, for checking
    /// whether a consumer can accept it.
    pub(super) fn offer(&self, now: Timestamp) -> Offer {
        Offer {
            size: self.message_size,
            suspect_at: self.is_suspect_next.then_some(now),
            is_perishable: self.is_perishable,
        }
    }

    /// Starts tracking a message as held by a client, and returns the record that is needed to
    /// settle it later.
    ///
    /// The message must just have been taken from the store. `consumer` is `None` for a get.
    pub(super) fn hold(
        &mut self,
        subscribers: &Arc<Subscribers>,
        consumer: Option<&Arc<Consumer>>,
        message: &Message,
    ) -> Held {
        let header = &message.header;
        self.held.insert(header.id.sequence, header.size);
        self.held_bytes += header.size;
        Held {
            subscribers: Arc::clone(subscribers),
            epoch: self.epoch,
            consumer: consumer.cloned(),
            id: header.id,
            attempts: message.attempts,
            past: self.redeliveries.of(header.id.sequence),
            is_perishable: self.is_perishable,
            is_credit_restored: false,
            history: Entry::of(&subscribers.queue.name, message),
            summary: None,
        }
    }

    /// Stops tracking a delivery that is about to be settled.
    ///
    /// Returns false if the delivery was already revoked, which happens when deletion of the queue
    /// begins.
    pub(super) fn end_hold(&mut self, held: &Held) -> bool {
        let is_current = held.epoch == self.epoch;
        if is_current && let Some(size) = self.held.remove(&held.id.sequence) {
            self.held_bytes -= size;
        }
        is_current
    }

    /// Shrinks the map of unacknowledged messages if it is empty, to free the memory that a burst
    /// of deliveries allocated.
    pub(super) fn trim(&mut self) {
        if self.held.is_empty() {
            self.held.shrink_to(256);
        }
    }
}

/// A guard that resumes the deliveries of a queue when it is dropped.
pub(crate) struct Suspension(Arc<Subscribers>);

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.state.lock().resumes_at = Timestamp(0);
        self.0.queue.arrivals.notify_waiters();
    }
}

/// A guard that pauses a queue's deliveries while messages are requeued, so that the next consumer
/// receives them in order.
///
/// Deliveries resume when the guard is dropped. Do not drop it while holding the lock on the
/// queue's consumers, because `drop` takes that lock.
pub(crate) struct Handover {
    subscribers: Arc<Subscribers>,
    shared: Arc<ManagerState>,
}

impl Handover {
    pub(crate) fn begin(subscribers: &Arc<Subscribers>, shared: &Arc<ManagerState>) -> Self {
        subscribers.state.lock().handovers += 1;
        Self {
            subscribers: Arc::clone(subscribers),
            shared: Arc::clone(shared),
        }
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        self.subscribers.state.lock().handovers -= 1;
        self.subscribers.dispatch(&self.shared);
    }
}

impl Subscribers {
    pub(super) fn new(queue: Arc<QueueState>, first_sequence: Sequence) -> Arc<Self> {
        Arc::new(Self {
            queue,
            is_paused: AtomicBool::new(false),
            awaits_tasks: AtomicBool::new(false),
            count: AtomicU32::new(0),
            state: Mutex::new(State {
                all: Vec::new(),
                active: VecDeque::new(),
                blocked: Vec::new(),
                held: QuickMap::default(),
                held_bytes: 0,
                epoch: 0,
                redeliveries: Redeliveries::new(first_sequence),
                message_size: FIRST_SIZE,
                is_suspect_next: false,
                is_perishable: false,
                high_priority_run: 0,
                has_dispatcher: false,
                handovers: 0,
                resumes_at: Timestamp(0),
            }),
        })
    }

    pub(crate) fn count(&self) -> u32 {
        self.count.load(Ordering::SeqCst)
    }

    /// Returns the messages that clients hold, in ascending order.
    pub(crate) fn held(&self) -> Vec<Sequence> {
        let mut held = Vec::from_iter(self.state.lock().held.keys().copied());
        held.sort_unstable();
        held
    }

    pub(super) fn unacked(&self) -> u64 {
        self.state.lock().held.len() as u64
    }

    /// Returns whether a client may have received the message before.
    pub(crate) fn was_delivered(&self, message: Sequence) -> bool {
        self.state.lock().redeliveries.of(message).is_some()
    }

    pub(crate) fn has(&self, id: ConsumerId) -> bool {
        self.state.lock().all.iter().any(|it| it.id == id)
    }

    pub(crate) fn has_single_active_consumer(&self) -> bool {
        let declaration = self.queue.declaration();
        declaration.is_some_and(|it| it.arguments.single_active_consumer)
    }

    /// Returns whether an operator has stopped deliveries from this queue, by pausing the queue or
    /// the host or by disabling gets.
    pub(crate) fn is_held_by_operator(&self, table: &ConsumerTable) -> bool {
        let is_paused =
            self.is_paused.load(Ordering::SeqCst) || table.is_host_paused.load(Ordering::SeqCst);
        (is_paused && !canary("pause-misses-consumers")) || !self.queue.attributes.load().get
    }

    /// Checks that consumers may receive messages from the queue.
    ///
    /// Fails if the queue has been or is being deleted, belongs to or is moving to another queue
    /// manager, or is suspended after a restore from backup.
    pub(super) fn check_present(&self, shared: &ManagerState) -> Result<(), ApiError> {
        let queue = &self.queue;
        if queue.is_gone() || queue.is_deleting() {
            return Err(deleted(&queue.name));
        }
        shared.check_home(&queue.name, &queue.attributes.load())?;
        shared.check_confirmed(&queue.name)?;
        shared.check_no_move(&queue.name)
    }

    /// Adds a consumer, and starts the queue's dispatcher if there is none.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        shared: &Arc<ManagerState>,
        mailbox: &Arc<Mailbox>,
        request: Subscribe,
    ) -> Result<Arc<Consumer>, ApiError> {
        let mut state = self.state.lock();
        self.check_present(shared)?;
        self.check_exclusive(&state, request.exclusive)?;
        let consumer = Arc::new(Consumer {
            id: shared.consumers.next_id(shared.now()),
            subscribers: Arc::clone(self),
            mailbox: Arc::clone(mailbox),
            tag: request.tag,
            auto_ack: request.auto_ack,
            exclusive: request.exclusive,
            priority: request.priority,
            since: shared.now(),
            prefetch: AtomicU32::new(request.prefetch),
            unacked: AtomicU32::new(0),
            pauses: AtomicU32::new(0),
            delivered: AtomicU64::new(0),
        });
        if state.all.is_empty() || !self.has_single_active_consumer() {
            state.activate(Arc::clone(&consumer));
        }
        state.all.push(Arc::clone(&consumer));
        self.count.fetch_add(1, Ordering::SeqCst);
        mailbox.account.charge(CONSUMER_BYTES);
        self.queue.waiting_inputs.fetch_add(1, Ordering::SeqCst);
        if state.all.len() == 1 {
            let must_wait =
                consumer.excludes_others() && self.handler_trigger() == TriggerType::First;
            self.awaits_tasks.store(must_wait, Ordering::SeqCst);
        }
        let has_dispatcher = std::mem::replace(&mut state.has_dispatcher, true);
        drop(state);
        shared.mark(&self.queue);
        if !has_dispatcher {
            let dispatcher = Arc::clone(self).run_dispatcher(Arc::clone(shared));
            (mailbox.spawn)(Box::pin(dispatcher));
        }
        Ok(consumer)
    }

    /// Returns the queue's trigger type, or [`TriggerType::None`] if the queue has no handler.
    fn handler_trigger(&self) -> TriggerType {
        let attributes = self.queue.attributes.load();
        (attributes.process.as_ref()).map_or(TriggerType::None, |_| attributes.trigger)
    }

    fn check_exclusive(&self, state: &State, is_exclusive: bool) -> Result<(), ApiError> {
        let handler_yields = matches!(
            self.handler_trigger(),
            TriggerType::First | TriggerType::None
        );
        let problem = match state.all.first() {
            Some(first) if first.exclusive => {
                "has an exclusive consumer; wait until that consumer is cancelled"
            }
            Some(_) if is_exclusive => {
                "already has a consumer, so an exclusive consumer cannot subscribe"
            }
            None if is_exclusive && self.has_single_active_consumer() => {
                "is in single-active-consumer mode; subscribe without the exclusive flag"
            }
            None if is_exclusive && !handler_yields => {
                "has a handler that also takes its messages, so no consumer can be exclusive; set \
                 the queue's trigger to \"first\", which gives consumers precedence, or subscribe \
                 without the exclusive flag"
            }
            _ => return Ok(()),
        };
        let text = format!("queue \"{}\" {problem}", self.queue.name);
        Err(ApiError::new(Code::ConsumerConflict, text))
    }

    /// Cancels the subscription `id` on behalf of its client. The client keeps the messages that
    /// were already assigned to it. Cancelling the last subscription can delete an auto-delete
    /// queue, in which case `cause` is reported as the reason.
    pub(crate) fn cancel(&self, shared: &ManagerState, id: ConsumerId, cause: DeletionCause) {
        let mut state = self.state.lock();
        let remaining = self.remove_from(shared, &mut state, id, None);
        // The lock is still held, so that no new consumer joins a queue that is then auto-deleted.
        if remaining == Some(0) {
            let is_held = self.is_held_by_operator(&shared.consumers);
            shared.last_consumer_left(&self.queue, is_held, cause);
        }
    }

    /// Performs the cleanup that is due when a queue's last consumer leaves. Does nothing if the
    /// queue still has consumers.
    ///
    /// The queue's `x-expires` idle period starts now, and an auto-delete queue is deleted.
    pub(crate) fn check_unused(&self, shared: &ManagerState) {
        // The lock stays held, for the same reason as in `cancel`.
        let state = self.state.lock();
        if state.all.is_empty() {
            let is_held = self.is_held_by_operator(&shared.consumers);
            shared.last_consumer_left(&self.queue, is_held, DeletionCause::ConsumerLeft);
        }
    }

    /// Removes the subscription `id`. If `reason` is given, the client is notified of the
    /// cancellation.
    ///
    /// Returns the number of remaining consumers, or `None` if the subscription did not exist.
    /// Unlike [`Self::cancel`], this never deletes an auto-delete queue.
    pub(crate) fn remove(
        &self,
        shared: &ManagerState,
        id: ConsumerId,
        reason: Option<ApiError>,
    ) -> Option<usize> {
        self.remove_from(shared, &mut self.state.lock(), id, reason)
    }

    fn remove_from(
        &self,
        shared: &ManagerState,
        state: &mut State,
        id: ConsumerId,
        reason: Option<ApiError>,
    ) -> Option<usize> {
        let place = state.all.binary_search_by_key(&id, |it| it.id).ok()?;
        let consumer = state.all.remove(place);
        state.active.retain(|it| it.id != id);
        state.blocked.retain(|it| it.id != id);
        if place == 0
            && self.has_single_active_consumer()
            && let Some(next) = state.all.first().cloned()
        {
            state.activate(next);
        }
        self.detach(shared, &consumer, reason);
        Some(state.all.len())
    }

    /// Ends all subscriptions. The clients may still settle the messages that they hold.
    pub(super) fn cancel_all(&self, shared: &ManagerState, state: &mut State, reason: &ApiError) {
        state.active.clear();
        state.blocked.clear();
        for consumer in std::mem::take(&mut state.all) {
            self.detach(shared, &consumer, Some(reason.clone()));
        }
    }

    fn detach(&self, shared: &ManagerState, consumer: &Consumer, reason: Option<ApiError>) {
        if let Some(reason) = reason {
            let id = consumer.id;
            consumer.mailbox.report(ConsumerEvent::Cancelled {
                consumer: id,
                reason,
            });
        }
        consumer.mailbox.account.refund(CONSUMER_BYTES);
        self.count.fetch_sub(1, Ordering::SeqCst);
        let (queue, now) = (&self.queue, shared.now());
        queue.last_input_closed.store(now.0, Ordering::SeqCst);
        queue.waiting_inputs.fetch_sub(1, Ordering::SeqCst);
        shared.mark(queue);
        // The dispatcher must serve the next active consumer, or end.
        queue.arrivals.notify_waiters();
    }

    pub(super) fn evict(&self, shared: &ManagerState, reason: &ApiError) {
        let mut state = self.state.lock();
        self.cancel_all(shared, &mut state, reason);
        self.take_back(shared, &mut state);
    }

    /// Returns all unacknowledged messages to the queue, and pauses deliveries until the returned
    /// guard is dropped. The consumers stay subscribed.
    pub(crate) fn suspend(self: Arc<Self>, shared: &ManagerState) -> Suspension {
        let mut state = self.state.lock();
        state.resumes_at = Timestamp(u64::MAX);
        self.take_back(shared, &mut state);
        drop(state);
        Suspension(self)
    }

    fn take_back(&self, shared: &ManagerState, state: &mut State) {
        state.epoch += 1;
        state.held_bytes = 0;
        let mut held: Vec<_> = std::mem::take(&mut state.held).into_keys().collect();
        held.sort_unstable();
        for &sequence in &held {
            // The deletion can still fail, and then these messages are delivered again.
            let past = state.redeliveries.of(sequence).unwrap_or_default();
            let depth = self.queue.depth();
            state.redeliveries.remember(sequence, past, depth);
        }
        self.release(shared, held);
    }

    /// Makes in-flight messages available for delivery again, at their original positions in the
    /// queue. This changes only memory and needs no commit.
    pub(super) fn release(&self, shared: &ManagerState, messages: Vec<Sequence>) {
        if !messages.is_empty() {
            let place = |sequence| (self.queue.name.clone(), sequence);
            let places: Vec<_> = messages.into_iter().map(place).collect();
            shared.store.release(shared.consumers_owner(), &places);
        }
    }

    pub(super) fn usage(&self, table: &ConsumerTable) -> ConsumerUsage {
        let state = self.state.lock();
        let offer = Offer {
            size: super::held::HELD_BYTES,
            suspect_at: None,
            is_perishable: state.is_perishable,
        };
        let (mut credit, mut is_limited_by_memory) = (0, false);
        if !self.is_held_by_operator(table) {
            for it in state.active.iter().chain(&state.blocked) {
                // Read first, because a concurrent acknowledgement raises both numbers.
                let allowed = it.mailbox.prefetch_credit(it);
                let room = it.mailbox.room(it, offer).unwrap_or(0);
                credit += room;
                is_limited_by_memory |= room < allowed;
            }
        }
        ConsumerUsage {
            consumers: self.count(),
            credit,
            is_limited_by_memory,
            unacked: state.held.len() as u64,
            unacked_bytes: state.held_bytes,
        }
    }

    pub(crate) fn views(&self, shared: &ManagerState) -> Vec<ConsumerView> {
        let state = self.state.lock();
        let offer = state.offer(shared.now());
        let is_held = self.is_held_by_operator(&shared.consumers);
        let view = |(place, it): (usize, &Arc<Consumer>)| ConsumerView {
            id: it.id,
            queue: self.queue.name.clone(),
            tag: it.tag.clone(),
            client: it.mailbox.client,
            user: it.mailbox.user.clone(),
            prefetch: it.effective_prefetch(),
            unacked: it.unacked.load(Ordering::SeqCst),
            delivered: it.delivered.load(Ordering::Relaxed),
            auto_ack: it.auto_ack,
            exclusive: it.exclusive,
            priority: it.priority,
            state: match it.mailbox.room(it, offer) {
                _ if place > 0 && self.has_single_active_consumer() => ConsumerState::Standby,
                _ if is_held => ConsumerState::Paused,
                room => room.err().unwrap_or(ConsumerState::Ready),
            },
            since: shared.to_wall(it.since),
        };
        state.all.iter().enumerate().map(view).collect()
    }
}
