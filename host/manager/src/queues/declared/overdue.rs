//! Finds the messages that are still on a queue although their dead-lettering is already due.
//!
//! A message is *overdue* if its very short time to live was extended for a consumer that has not
//! taken it. A purge or a deletion must destroy neither those nor the overflow of a length limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_core::declared::DeathReason;
use oncue_core::message::{Header, Message, Sequence};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::OwnerId;
use oncue_store::{Browse, Due, DueWhat};

use super::admission::{DELIVERY_TTL, IMMEDIATE_TTL};
use super::{CLAIM_STEP, Discard};
use crate::contract::amqp::own_expiry;
use crate::contract::declared::Loss;
use crate::contract::error::ApiError;
use crate::queues::{ManagerState, QueueState};

/// The polling interval while a purge waits for the queue's length limit to be enforced.
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);

/// How long a purge waits for the queue's length limit to be enforced, in milliseconds. Without
/// this bound, busy publishers could delay the purge forever.
const PURGE_TIMEOUT: Millis = 20_000;

impl QueueState {
    /// Returns whether the queue has a `drop-head` length limit and a dead-letter exchange.
    pub(crate) fn dead_letters_overflow(&self) -> bool {
        let arguments = self.declaration().map(|it| &it.arguments);
        self.has_dead_letter_exchange()
            && arguments.is_some_and(|it| it.is_limited() && !it.rejects_publishes())
    }

    /// Returns whether the queue has a dead-letter exchange and an `x-message-ttl` of at most
    /// [`IMMEDIATE_TTL`].
    pub(crate) fn dead_letters_at_once(&self) -> bool {
        let ttl = self.declaration().and_then(|it| it.arguments.message_ttl);
        ttl.is_some_and(|it| it <= IMMEDIATE_TTL) && self.has_dead_letter_exchange()
    }
}

/// Returns the shorter of the queue's `x-message-ttl` and the message's AMQP `expiration`, or
/// `None` if neither is set.
fn requested_ttl(queue: &QueueState, header: &Header) -> Option<Millis> {
    let limits = [
        queue.declaration().and_then(|it| it.arguments.message_ttl),
        header.amqp.as_ref().and_then(own_expiry),
    ];
    limits.into_iter().flatten().min()
}

impl ManagerState {
    /// Returns whether a message is *overdue* for its queue's dead-letter exchange. Returns false
    /// if there is no such exchange.
    ///
    /// A near-zero time to live is extended to [`DELIVERY_TTL`], so that a waiting consumer can
    /// receive the message. The message is overdue while it remains undelivered.
    pub(crate) fn is_overdue(&self, queue: &QueueState, message: &Message) -> bool {
        queue.has_dead_letter_exchange()
            && message.dead_letter.is_none()
            && self.is_extended_and_unsent(queue, &message.header)
    }

    /// Returns whether a message with a near-zero time to live may have expired because a
    /// higher-priority message took its only chance of delivery.
    ///
    /// Returns false if the queue has a dead-letter exchange or a handler.
    pub(super) fn may_be_overtaken(&self, queue: &QueueState, header: &Header) -> bool {
        (queue.declaration()).is_some_and(|it| header.priority < it.priority(u8::MAX))
            && !queue.has_dead_letter_exchange()
            && queue.attributes.load().process.is_none()
            && self.is_extended_and_unsent(queue, header)
    }

    /// Returns whether a message was never delivered, although its near-zero time to live was
    /// extended to [`DELIVERY_TTL`] to allow delivery.
    fn is_extended_and_unsent(&self, queue: &QueueState, header: &Header) -> bool {
        if header.expires != Some(header.put_time.after(DELIVERY_TTL)) {
            return false;
        }
        let subscribers = self.consumers.get(&queue.name);
        requested_ttl(queue, header).is_some_and(|ttl| ttl <= IMMEDIATE_TTL)
            && subscribers.is_none_or(|it| !it.was_delivered(header.id.sequence))
    }

    /// Schedules the messages on a queue with a near-zero `x-message-ttl` for dead-lettering, if no
    /// consumer can take them now. Returns true if the queue must be checked again.
    pub(crate) fn expire_overdue(&self, queue: &Arc<QueueState>) -> bool {
        // These messages got a longer time to live so that a waiting consumer could receive them.
        // If no consumer can, there is no reason to wait for it to end.
        if !queue.dead_letters_at_once()
            || queue.wakeups().ready() <= 0
            || self.is_served_by_handler(queue)
        {
            return false;
        }
        self.serve_consumers(&queue.name);
        let owner = self.new_owner();
        let ttl = queue.declaration().and_then(|it| it.arguments.message_ttl);
        let is_due = |header: &Header| self.now().since(header.put_time) >= ttl.unwrap_or(0);
        while !self.declared.is_backlog_full(DeathReason::Expired) {
            // After a failed read, the messages expire when their extended time to live ends.
            let Ok(mut page) = self.store.browse(&Browse {
                queue: queue.name.clone(),
                cursor: None,
                max: CLAIM_STEP,
                now: self.now(),
                ready_only: true,
            }) else {
                return false;
            };
            page.messages
                .retain(|it| self.is_overdue(queue, &it.message));
            let usage = self.consumers.usage(&queue.name);
            if usage.credit > 0 || usage.is_limited_by_memory {
                return !page.messages.is_empty();
            }
            let messages = page.messages.iter();
            let due = messages.take_while(|it| is_due(&it.message.header)).count();
            let discards = Vec::from_iter(page.messages.iter().take(due).filter_map(|it| {
                let taken = self
                    .store
                    .take_any(owner, &queue.name, it.message.header.id);
                Some(Discard {
                    queue: Arc::clone(queue),
                    owner,
                    message: taken.ok().flatten()?,
                    reason: DeathReason::Expired,
                })
            }));
            if discards.is_empty() {
                return due < page.messages.len();
            }
            self.declared.add_to_backlog(discards);
        }
        true
    }

    /// Adjusts the expiry events in `dues` so that each queue's messages are dead-lettered in their
    /// original order. Events may be added or postponed.
    ///
    /// `owner` must hold the messages in `dues`.
    pub(crate) fn order_expiries(&self, owner: OwnerId, dues: &mut Vec<Due>) {
        // An older message can expire after a newer one if its time to live was extended (see
        // `is_overdue`). Such messages are added to `dues`. If there are too many for one batch,
        // the newer messages are postponed.
        let mut newest = BTreeMap::new();
        for due in dues.iter().filter(|it| it.what == DueWhat::Expiry) {
            let sequence = due.message.header.id.sequence;
            match newest.get_mut(&due.queue) {
                Some(known) => *known = sequence.max(*known),
                None => drop(newest.insert(due.queue.clone(), sequence)),
            }
        }
        for (name, newest) in newest {
            let queue = self.queue_state(&name);
            let Some(queue) = queue.filter(|it| self.may_have_overdue(it)) else {
                continue;
            };
            let (mut own, has_more) = self.claim_overdue(owner, &queue, newest);
            let claimed = own.iter().map(|it| it.message.header.id.sequence).max();
            let mut postponed = Vec::new();
            for due in dues.extract_if(.., |it| it.queue == name) {
                let sequence = due.message.header.id.sequence;
                // A released message is still due, so the scheduler's next batch claims it again.
                match has_more && claimed.is_some_and(|last| sequence > last) {
                    true => postponed.push((due.queue, sequence)),
                    false => own.push(due),
                }
            }
            if !postponed.is_empty() {
                self.store.release(owner, &postponed);
            }
            own.sort_by_key(|it| it.message.header.id.sequence);
            dues.extend(own);
        }
    }

    /// Returns whether `queue` may hold undelivered messages that have outlived their original time
    /// to live (see [`Self::is_overdue`]).
    ///
    /// Returns false while a handler serves the queue, because the handler will take them.
    fn may_have_overdue(&self, queue: &QueueState) -> bool {
        queue.has_dead_letter_exchange()
            && (queue.declared.as_ref()).is_some_and(|it| it.has_short_ttl.load(Ordering::Relaxed))
            && (self.consumers.get(&queue.name).is_some()
                || queue.attributes.load().process.is_some())
            && !self.is_served_by_handler(queue)
    }

    /// Locks undelivered messages that are older than `newest` and have outlived their original
    /// time to live (see [`Self::is_overdue`]).
    ///
    /// Returns expiry events for up to [`CLAIM_STEP`] messages, and whether there may be more.
    fn claim_overdue(
        &self,
        owner: OwnerId,
        queue: &QueueState,
        newest: Sequence,
    ) -> (Vec<Due>, bool) {
        self.serve_consumers(&queue.name);
        let Ok(page) = self.store.browse(&Browse {
            queue: queue.name.clone(),
            cursor: None,
            max: CLAIM_STEP,
            // The page must include the messages whose extended time to live has ended too.
            now: Timestamp(0),
            ready_only: true,
        }) else {
            return (Vec::new(), false);
        };
        let mut claimed = Vec::new();
        for message in page.messages.iter().map(|it| &it.message) {
            let (header, age) = (&message.header, self.now().since(message.header.put_time));
            if header.id.sequence < newest
                && self.is_overdue(queue, message)
                && requested_ttl(queue, header).is_some_and(|ttl| ttl <= age)
                && let Ok(Some(message)) = self.store.take_any(owner, &queue.name, header.id)
            {
                claimed.push(Due {
                    queue: queue.name.clone(),
                    message,
                    what: DueWhat::Expiry,
                    was_leased: false,
                });
            }
        }
        (claimed, page.next.is_some())
    }

    /// Schedules any messages beyond the queue's length limit for dead-lettering.
    ///
    /// Call this before a purge, which would otherwise destroy those messages. Returns true if the
    /// purge must go ahead without waiting for them. It must then end with
    /// [`Self::check_overflow_gone`].
    ///
    /// # Errors
    /// `queue-moving` or `store-busy` if some of them are still waiting to be dead-lettered.
    pub(crate) async fn claim_overflow(&self, queue: &Arc<QueueState>) -> Result<bool, ApiError> {
        let declared = queue.declared.as_deref();
        let Some(declared) = declared.filter(|_| queue.dead_letters_overflow()) else {
            return Ok(false);
        };
        let (discards, began) = (&declared.pending_discards, self.now());
        let (mut was_blocked, mut awaited) = (false, None);
        while self.now().since(began) < PURGE_TIMEOUT {
            let was_hidden = discards.has_grouped();
            let is_claimed = !self.drop_head(queue) && !was_hidden && !discards.has_grouped();
            // A restart would return claimed messages to a queue that then has room for them.
            if is_claimed && discards.has_reached(*awaited.get_or_insert(discards.begun())) {
                return Ok(false);
            }
            was_blocked |= self.homes.holds_any_puts();
            self.clock.sleep(BACKLOG_PAUSE).await;
        }
        let has_unclaimed =
            discards.has_grouped() || self.declared.is_backlog_full(DeathReason::MaxLength);
        if self.must_drop_overflow(queue) {
            if has_unclaimed {
                self.note_dropped_overflow(queue);
            }
            return Ok(true);
        }
        let is_pending = has_unclaimed || awaited.is_some_and(|it| !discards.has_reached(it));
        let (code, cause) = match (was_blocked, is_pending) {
            (true, _) => (Code::QueueMoving, "a destination may be moving"),
            (false, true) => (
                Code::StoreBusy,
                "the store is slow, publishers are busy, or a large group leaves one message at a \
                 time",
            ),
            (false, false) => return Ok(false),
        };
        let text = format!(
            "nothing was removed from queue \"{queue}\". Messages beyond its length limit have yet \
             to be dead-lettered, because {cause}; try again later",
            queue = queue.name
        );
        Err(ApiError::new(code, text))
    }

    /// Fails if messages of the purged `queue` are still waiting to be dead-lettered, because a
    /// restart would return them to the queue.
    pub(crate) fn check_overflow_gone(&self, queue: &QueueState) -> Result<(), ApiError> {
        let discards = queue.declared.as_deref().map(|it| &it.pending_discards);
        if discards.is_none_or(|it| it.has_reached(it.begun())) {
            return Ok(());
        }
        let (code, state, fix) = match self.store.damaged_messages(&queue.name) {
            0 => (Code::StoreFull, "full", "Free some space"),
            _ => (Code::StoreCorrupt, "damaged", "Repair the store"),
        };
        let text = format!(
            "queue \"{queue}\" still has messages beyond its length limit, which cannot be \
             dead-lettered while the store is {state}. A restart would return them to the queue. \
             {fix}, and then repeat the request",
            queue = queue.name
        );
        Err(ApiError::new(code, text))
    }

    /// Returns whether waiting for the overflow of `queue` to be dead-lettered may never end,
    /// because the store is full or the queue is damaged.
    pub(crate) fn must_drop_overflow(&self, queue: &QueueState) -> bool {
        self.store.status().stopped.is_some()
            || self.declared.spills.load(Ordering::Relaxed)
            || self.store.damaged_messages(&queue.name) > 0
    }

    /// Raises an alarm for the overflow that a purge or a deletion of `queue` is about to destroy.
    /// The count is a lower bound if the queue has a limit in bytes.
    pub(crate) fn note_dropped_overflow(&self, queue: &QueueState) {
        let limit = queue.declaration().and_then(|it| it.arguments.max_length);
        let count = limit
            .map_or(0, |it| queue.depth().saturating_sub(it))
            .max(1);
        (self.declared.losses).note_many(&queue.name, count, Loss::Unsaved, self.now());
    }
}
