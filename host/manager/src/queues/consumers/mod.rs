//! Subscriptions: which consumer gets which message, and what becomes of it afterwards.
//!
//! A delivery writes nothing. The message is only marked as in flight in the store's memory, so a
//! crash returns it to its place. Nothing here passes through the scheduler's loop.
//!
//! Locks are taken in this order: a queue's [`Subscribers`], then a receiver's [`Mailbox`] or the
//! store.

mod budget;
pub(crate) mod consumer;
mod dispatch;
pub(crate) mod held;
pub(crate) mod mailbox;
mod redeliveries;
mod repeated_returns;
pub(crate) mod settlement;
pub(crate) mod subscribers;
pub(crate) mod unreadable;
pub(crate) mod verdict;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use oncue_core::definition::TriggerType;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;
use parking_lot::{Mutex, RwLock};

use self::budget::Budget;
use self::mailbox::Mailbox;
use self::repeated_returns::RepeatedReturns;
use self::subscribers::Subscribers;
use super::{ManagerState, QueueState};
use crate::contract::consumer::{Client, ConsumerId, ConsumerTotals, ConsumerUsage, Spawner};
use crate::contract::error::ApiError;
use crate::observe::metrics::Count;

/// The consumers of all queues.
#[derive(Default)]
pub(crate) struct ConsumerTable {
    /// The consumer state of each queue. An entry is created when the queue is first subscribed to,
    /// read with a get, or paused.
    queues: RwLock<BTreeMap<QueueName, Arc<Subscribers>>>,
    /// The owner id under which the store reserves messages for consumers.
    ///
    /// All consumers share one id. A client's transaction may acknowledge messages from several
    /// queues, and the store requires all messages in one commit to have the same owner.
    owner: OnceLock<OwnerId>,
    /// The first message sequence number assigned since the store was opened.
    ///
    /// Messages with lower numbers predate the restart or failover, so they may already have been
    /// delivered.
    first_sequence: AtomicU64,
    last_id: AtomicU64,
    last_mailbox: AtomicU64,
    is_host_paused: AtomicBool,
    budget: Budget,
    /// The [`Mailbox`] (send buffer) of each open client session, such as an AMQP channel, keyed by
    /// connection id and mailbox number.
    mailboxes: Mutex<BTreeMap<(u64, u64), Weak<Mailbox>>>,
    pub(crate) repeated_returns: RepeatedReturns,
    delivered: Count,
    redelivered: Count,
    returned: Count,
    rejected: Count,
}

impl ConsumerTable {
    /// Sets the sequence number below which messages are flagged as possibly redelivered.
    ///
    /// Call this at startup with the next unused sequence number, because any existing message may
    /// have been delivered before the restart.
    pub(crate) fn recover(&self, first_sequence: Sequence) {
        self.first_sequence
            .store(first_sequence.0, Ordering::SeqCst);
    }

    /// Returns a new consumer id. Ids are derived from the clock, so that an id from before a
    /// restart or failover is not reused for a different consumer.
    pub(crate) fn next_id(&self, now: Timestamp) -> ConsumerId {
        self.last_id.fetch_max(now.0, Ordering::Relaxed);
        ConsumerId(self.last_id.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Creates and registers a [`Mailbox`], which buffers the messages and events to be sent to
    /// `client`. Its memory counts towards the quota of `user`.
    pub(crate) fn open(&self, client: Client, user: String, spawn: Spawner) -> Arc<Mailbox> {
        let number = self.last_mailbox.fetch_add(1, Ordering::Relaxed);
        let account = self.budget.account(&user);
        let mailbox = Arc::new(Mailbox::new(number, client, (user, account), spawn));
        let mut mailboxes = self.mailboxes.lock();
        mailboxes.insert((client.connection, number), Arc::downgrade(&mailbox));
        mailbox
    }

    /// Closes and unregisters a client's mailbox. Returns the messages that were still waiting to
    /// be sent.
    ///
    /// The caller must first cancel all subscriptions that deliver to this mailbox.
    pub(crate) fn close(&self, mailbox: &Mailbox) -> Vec<held::Held> {
        let key = (mailbox.client.connection, mailbox.number);
        self.mailboxes.lock().remove(&key);
        mailbox.close()
    }

    /// Returns the number of messages that a connection's receivers hold.
    pub(crate) fn held_by(&self, connection: u64) -> u64 {
        let mailboxes = self.mailboxes.lock();
        let own = mailboxes.range((connection, 0)..=(connection, u64::MAX));
        own.filter_map(|it| Some(it.1.upgrade()?.held())).sum()
    }

    /// Returns the number of large messages from `queue` that are assigned to consumers but not
    /// sent yet.
    ///
    /// A large message's body stays in the store until the message is sent, so deleting the queue
    /// would lose these messages.
    pub(crate) fn unsent_bodies(&self, queue: &QueueName) -> u64 {
        let open = Vec::from_iter(self.mailboxes.lock().values().filter_map(Weak::upgrade));
        open.iter().map(|it| it.unsent_bodies(queue)).sum()
    }

    pub(crate) fn get(&self, queue: &QueueName) -> Option<Arc<Subscribers>> {
        self.queues.read().get(queue).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Subscribers>> {
        self.queues.read().values().cloned().collect()
    }

    /// Returns a queue's subscribers, or `None` if the queue has been deleted.
    pub(crate) fn of(&self, queue: &Arc<QueueState>) -> Option<Arc<Subscribers>> {
        if let Some(known) = self.get(&queue.name) {
            return Arc::ptr_eq(&known.queue, queue).then_some(known);
        }
        let mut queues = self.queues.write();
        // Checked under the lock, so that the entry cannot be added after its removal.
        if queue.is_gone() {
            return None;
        }
        let first = Sequence(self.first_sequence.load(Ordering::SeqCst));
        let entry = queues.entry(queue.name.clone());
        let new = || Subscribers::new(Arc::clone(queue), first);
        Some(Arc::clone(entry.or_insert_with(new)))
    }

    /// Returns the number of a queue's consumers.
    pub(crate) fn count(&self, queue: &QueueName) -> u32 {
        self.get(queue).map_or(0, |it| it.count())
    }

    /// Returns how many consumers a queue has, how many messages they hold and how many more they
    /// would take.
    pub(crate) fn usage(&self, queue: &QueueName) -> ConsumerUsage {
        let usage = self.get(queue).map(|it| it.usage(self));
        usage.unwrap_or_default()
    }

    pub(crate) fn totals(&self) -> ConsumerTotals {
        let mut totals = ConsumerTotals {
            bytes: self.budget.used(),
            delivered: self.delivered.read(),
            redelivered: self.redelivered.read(),
            returned: self.returned.read(),
            rejected: self.rejected.read(),
            ..ConsumerTotals::default()
        };
        for subscribers in self.all() {
            totals.consumers += u64::from(subscribers.count());
            totals.unacked += subscribers.unacked();
        }
        totals
    }

    /// Marks a queue's messages up to sequence number `last` as possibly redelivered. They were
    /// moved here from another queue manager, which may already have delivered them.
    pub(crate) fn note_moved_in(&self, queue: &Arc<QueueState>, last: Sequence) {
        if let Some(subscribers) = self.of(queue) {
            subscribers.state.lock().redeliveries.assume_delivered(last);
        }
    }

    /// Returns whether a consumer is known to have returned the message without acknowledging it.
    pub(crate) fn was_returned(&self, queue: &QueueName, message: Sequence) -> bool {
        self.get(queue).is_some_and(|subscribers| {
            let past = subscribers.state.lock().redeliveries.of(message);
            past.is_some_and(|past| past.returns > 0)
        })
    }

    /// Records that a consumer released a leased message back to its queue.
    ///
    /// A release is not a failed attempt, so the message could be redelivered forever unnoticed. An
    /// alarm is therefore raised if the same message is released too often.
    pub(crate) fn note_returned(&self, queue: &Arc<QueueState>, id: MessageId, now: Timestamp) {
        if let Some(subscribers) = self.of(queue) {
            let record = &mut subscribers.state.lock().redeliveries;
            let mut past = record.of(id.sequence).unwrap_or_default();
            past.returns = past.returns.saturating_add(1);
            record.remember(id.sequence, past, queue.depth());
            self.repeated_returns
                .note(&queue.name, id, past.returns, now);
        }
    }

    /// Stops or resumes deliveries to all subscriptions.
    pub(crate) fn pause_host(&self, is_paused: bool) {
        self.is_host_paused.store(is_paused, Ordering::SeqCst);
        self.wake_all();
    }

    /// Wakes every queue's dispatcher. It is safe to call while the store is locked.
    pub(crate) fn wake_all(&self) {
        for subscribers in self.all() {
            subscribers.queue.arrivals.notify_waiters();
        }
    }

    /// Stops or resumes deliveries to a queue's subscriptions.
    pub(crate) fn pause_queue(&self, queue: &Arc<QueueState>, is_paused: bool) {
        if let Some(subscribers) = self.of(queue) {
            subscribers.is_paused.store(is_paused, Ordering::SeqCst);
            queue.arrivals.notify_waiters();
        }
    }
}

impl ManagerState {
    fn consumers_owner(&self) -> OwnerId {
        *self.consumers.owner.get_or_init(|| self.new_owner())
    }

    /// Returns whether a handler, rather than a subscriber, will receive the queue's new messages.
    ///
    /// This is true if the queue is configured to trigger a handler, allows gets, has no
    /// subscribers, and is not paused or being deleted. The handler may still be busy or unable to
    /// start.
    pub(crate) fn is_served_by_handler(&self, queue: &QueueState) -> bool {
        let (attributes, table) = (queue.attributes.load(), &self.consumers);
        attributes.process.is_some()
            && attributes.trigger != TriggerType::None
            && attributes.get
            && !queue.is_deleting()
            && !table.is_host_paused.load(Ordering::SeqCst)
            && (table.get(&queue.name))
                .is_none_or(|it| it.count() == 0 && !it.is_held_by_operator(table))
    }

    /// Dispatches a queue's ready messages to its consumers on the calling thread, without waiting
    /// for the background dispatcher. The caller must not hold any lock on the queue's consumers.
    pub(crate) fn serve_consumers(&self, queue: &QueueName) {
        if let Some(subscribers) = self.consumers.get(queue) {
            subscribers.dispatch(self);
        }
    }

    /// Cancels a queue's consumers and returns their unacknowledged messages to the queue, so that
    /// the queue can be deleted.
    ///
    /// Later acknowledgements of those messages have no effect. A message whose acknowledgement is
    /// already being committed stays in flight until that commit completes.
    pub(crate) fn evict_consumers(&self, queue: &QueueName, reason: ApiError) {
        if let Some(subscribers) = self.consumers.get(queue) {
            subscribers.evict(self, &reason);
        }
    }

    /// Ends the subscriptions of a queue that has been deleted.
    pub(super) fn forget_consumers(&self, queue: &QueueName) {
        self.evict_consumers(queue, deleted(queue));
        self.consumers.queues.write().remove(queue);
        self.consumers.repeated_returns.forget(queue);
    }
}

/// Returns the reason that consumers get when their queue is deleted.
pub(crate) fn deleted(queue: &QueueName) -> ApiError {
    let text = format!("queue \"{queue}\" was deleted");
    ApiError::new(oncue_core::code::Code::UnknownQueue, text)
}
