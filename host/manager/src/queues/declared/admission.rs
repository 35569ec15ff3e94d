//! Applies a declared queue's rules to a new message: priority, persistence, time to live and the
//! length limit.

use std::sync::atomic::Ordering;

use oncue_core::amqp::{OWN_EXPIRY, OWN_PRIORITY};
use oncue_core::code::Code;
use oncue_core::declared::{DeathReason, Declaration, Length, Overflow, QueueKind};
use oncue_core::message::{Header, MAX_PRIORITY, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::Put;

use super::share::SHARE_BYTES;
use super::{DeclaredQueue, Reservations, SHORT_TTL};
use crate::contract::amqp::own_expiry;
use crate::contract::error::ApiError;
use crate::queues::{ManagerState, QueueState};

/// A time to live of at most this many milliseconds means that the message is to be delivered
/// immediately or not at all.
pub(super) const IMMEDIATE_TTL: Millis = 10;

/// The time to live given to a "deliver now or never" message if a consumer is waiting, in
/// milliseconds.
///
/// The message's original time to live (at most [`IMMEDIATE_TTL`]) would run out while it was still
/// being stored.
pub(super) const DELIVERY_TTL: Millis = 250;

/// The delivery mode of a persistent message.
const PERSISTENT: u8 = 2;

/// Whether a queue takes its copy of a published message.
#[derive(Debug)]
pub(crate) enum Admission {
    /// Commit the put.
    Accept,
    /// Leave the put out, because the queue is being deleted.
    Missing,
    /// Skip the put, because the queue's owner has used up its size quota for private (exclusive,
    /// server-named) queues.
    OverShare,
    /// Skip the put and notify the publisher, because the queue is at its length limit.
    ///
    /// The vector holds any dead letters that the rejection produced. The caller must commit them.
    Reject(Vec<Put>),
}

impl ManagerState {
    /// Decides whether `queue` accepts a published message, and applies the queue's declared
    /// arguments to `put`.
    ///
    /// Only client-declared queues are checked. For any other queue, this returns
    /// [`Admission::Accept`].
    #[inline]
    pub(crate) fn admit(
        &self,
        queue: &QueueState,
        put: &mut Put,
        reservations: &mut Reservations,
    ) -> Admission {
        match &queue.declared {
            None => Admission::Accept,
            Some(declared) => self.admit_to((queue, declared), put, reservations, 0),
        }
    }

    /// Decides whether a client-declared queue accepts `put`, and applies the queue's arguments to
    /// it.
    ///
    /// `hops` counts the full queues that have already passed the message on to their dead-letter
    /// exchanges. It is 0 for a new publish.
    pub(super) fn admit_to(
        &self,
        (queue, declared): (&QueueState, &DeclaredQueue),
        put: &mut Put,
        reservations: &mut Reservations,
        hops: u8,
    ) -> Admission {
        if queue.is_deleting() {
            return Admission::Missing;
        }
        // A publish without a delivery mode is non-persistent too. Its key is marked first, because
        // a retry may skip the steps below.
        if let (Some(key), Some(own)) = (&mut put.key, &put.header.amqp)
            && own.has_properties()
            && own.properties().delivery_mode != Some(PERSISTENT)
        {
            key.mark_non_persistent();
        }
        if !fits_share(declared, put) {
            return match self.pass_as_repeat(queue, declared, put) {
                true => Admission::Accept,
                false => Admission::OverShare,
            };
        }
        let declaration = &declared.declaration;
        if !self.has_room(queue, declared, put, reservations) {
            if self.pass_as_repeat(queue, declared, put) {
                return Admission::Accept;
            }
            let mut letters = Vec::new();
            if declaration.arguments.overflow == Some(Overflow::RejectPublishDlx) {
                let source = (queue, declared);
                let reason = DeathReason::MaxLength;
                let message = (&put.header, &put.body);
                letters = self.dead_letters_of(source, message, reason, reservations, hops + 1);
            }
            return Admission::Reject(letters);
        }
        if let Some(own) = put.header.amqp.as_ref().filter(|it| it.has_properties()) {
            let properties = own.properties();
            // The queue's default is persistent, for the sake of producers that do not use AMQP.
            put.header.persistent = properties.delivery_mode == Some(PERSISTENT);
            let priority = properties.priority.unwrap_or(0);
            put.header.priority = stored_priority(declaration, priority);
        } else {
            queue.apply_priority(&mut put.header);
        }
        // The limit counts ready messages, so `max-depth` applies only if an operator changed it.
        put.max_depth = put.max_depth.filter(|max| *max != declaration.max_depth());
        self.apply_lifetime(queue, put.header.put_time, put);
        Admission::Accept
    }

    /// Applies a client-declared queue's length limit, maximum priority and time to live to a
    /// direct put, meaning one that did not go through an exchange.
    ///
    /// # Errors
    /// `unknown-queue` if the queue is being deleted, `queue-full`, or `invalid-message` if the put
    /// has the expiry `never` and the queue has a time to live.
    #[cold]
    pub(crate) fn admit_put(
        &self,
        queue: &QueueState,
        put: &mut Put,
        reservations: &mut Reservations,
    ) -> Result<(), ApiError> {
        let Some(declared) = &queue.declared else {
            return Ok(());
        };
        if queue.is_deleting() {
            return Err(ApiError::unknown_queue(&queue.name));
        }
        // A finite expiry is only an upper bound, but `never` asks the queue to keep the message.
        if declared.declaration.arguments.message_ttl.is_some()
            && put.header.expires.is_some_and(Timestamp::is_never)
            && !self.pass_as_repeat(queue, declared, put)
        {
            return Err(must_expire(queue));
        }
        // The store decides on a put with a key, because a retry must get its original result.
        if !fits_share(declared, put) {
            if put.key.is_none() {
                return Err(over_share(queue));
            }
            put.max_depth = Some(0);
        }
        if !self.has_room(queue, declared, put, reservations)
            && !self.pass_as_repeat(queue, declared, put)
        {
            let max_bytes = declared.declaration.arguments.max_length_bytes;
            return Err(at_length_limit(queue, put.header.size, max_bytes));
        }
        queue.apply_priority(&mut put.header);
        self.apply_lifetime(queue, put.header.put_time, put);
        Ok(())
    }

    /// Applies a client-declared queue's arguments, such as its length limit, to a put from a
    /// handler or another queue manager.
    ///
    /// `earlier` lists the preceding puts in the same unit of work. `arrival` must be the exact
    /// time from which the put's delay and expiry were computed.
    ///
    /// No queue space is reserved, because a handler may keep its unit of work open for a long
    /// time.
    ///
    /// # Errors
    /// `unknown-queue` if the queue is being deleted, `queue-full`, or `too-large` if the message
    /// would not fit even into the empty queue.
    #[cold]
    pub(crate) fn admit_unreserved(
        &self,
        queue: &QueueState,
        arrival: Timestamp,
        put: &mut Put,
        earlier: &[Put],
    ) -> Result<(), ApiError> {
        if queue.is_deleting() {
            return Err(ApiError::unknown_queue(&queue.name));
        }
        // `arrival` must be exact because, with a later time, an expiry that the queue set would be
        // mistaken for one that the sender chose.
        // A failed message must reach its backout queue, and stay there.
        let (Some(declared), None) = (&queue.declared, &put.dead_letter) else {
            return Ok(());
        };
        if !fits_share(declared, put) {
            return Err(over_share(queue));
        }
        let (arguments, size) = (&declared.declaration.arguments, put.header.size);
        // `max-depth` enforces a limit on the number of messages, but it cannot be 0.
        if let Some(limit) = &declared.limit
            && (arguments.max_length_bytes.is_some() || arguments.max_length == Some(0))
            && arguments.rejects_publishes()
        {
            if let Some(max) = arguments.max_length_bytes.filter(|max| size > *max) {
                return Err(above_byte_limit(queue, size, max));
            }
            let own = earlier.iter().filter(|it| it.queue == queue.name);
            let pending = own.fold(Length::default(), |sum, it| sum.with(it.header.size));
            if !self.would_fit(queue, (limit.as_ref(), arguments), pending, size) {
                return Err(at_length_limit(queue, size, arguments.max_length_bytes));
            }
        }
        queue.apply_priority(&mut put.header);
        self.apply_lifetime(queue, arrival, put);
        Ok(())
    }

    /// Returns whether `put` may be a retry of an earlier put, judging by its idempotency key. If
    /// so, restricts `put` so that it cannot add a message.
    ///
    /// The caller can then pass it to the store even if the queue is full, because a retry must get
    /// the original result.
    #[cold]
    fn pass_as_repeat(&self, queue: &QueueState, declared: &DeclaredQueue, put: &mut Put) -> bool {
        // With a `max_depth` of 0, the store can still match the key but cannot create a message.
        let Some(key) = put.key.as_ref().map(|it| it.key.as_str()) else {
            return false;
        };
        // A reservation ends after its commit, so this order of the checks misses no put.
        let is_repeat = (declared.limit.as_ref()).is_some_and(|it| it.has_reserved(key))
            || !matches!(self.store.key(&queue.name, key, self.now()), Ok(None));
        if is_repeat {
            put.max_depth = Some(0);
        }
        is_repeat
    }

    fn has_room(
        &self,
        queue: &QueueState,
        declared: &DeclaredQueue,
        put: &Put,
        reservations: &mut Reservations,
    ) -> bool {
        let Some(limit) = &declared.limit else {
            return true;
        };
        let arguments = &declared.declaration.arguments;
        !arguments.rejects_publishes() || self.reserve(queue, (limit, arguments), put, reservations)
    }

    /// Applies a client-declared queue's expiry and persistence rules to a message that arrives at
    /// `arrival`.
    ///
    /// - The message's own expiry or the queue's `x-message-ttl` applies, whichever ends first.
    /// - The queue's time to live starts after any delivery delay.
    /// - A near-zero time to live may be extended to [`DELIVERY_TTL`].
    /// - A quorum queue makes the message persistent.
    pub(crate) fn apply_lifetime(&self, queue: &QueueState, arrival: Timestamp, put: &mut Put) {
        let Some(declared) = &queue.declared else {
            return;
        };
        let delay = put.due.map_or(0, |due| due.since(arrival));
        let (arguments, header) = (&declared.declaration.arguments, &mut put.header);
        header.persistent |= arguments.kind == QueueKind::Quorum;
        let own = header.expires.map(|time| time.since(arrival));
        // The queue's limit must not remove a message before it is due.
        let longest = arguments.message_ttl.map(|ttl| ttl.saturating_add(delay));
        let Some(mut ttl) = own.into_iter().chain(longest).min() else {
            return;
        };
        if let (Some(expires), Some(limit)) = (header.expires, arguments.message_ttl)
            && expires.since(header.put_time) > limit
        {
            let lifetime = expires.since(header.put_time);
            let default = queue.attributes.load().default_expiry;
            // An exchange's copy counts the default from the end of its delay.
            if default.is_none_or(|it| ![it, it.saturating_add(delay)].contains(&lifetime)) {
                record_own_expiry(lifetime, header);
            }
        }
        // `expire_overdue` dead-letters these in order. With a shorter time to live, a message
        // would overtake the ones that arrived while a consumer had credit.
        let expires_in_order = || {
            queue.dead_letters_at_once()
                && arrival == header.put_time
                && self.consumers.count(&queue.name) > 0
        };
        // The expiry cannot change later, so assume that a consumer waits when a delay ends.
        if ttl.checked_sub(delay).is_some_and(|it| it <= IMMEDIATE_TTL)
            && (delay > 0
                || expires_in_order()
                || self.is_served_by_handler(queue)
                || self.consumers.usage(&queue.name).credit > 0)
        {
            ttl = delay.saturating_add(DELIVERY_TTL);
        }
        let is_short = ttl.saturating_sub(delay) <= SHORT_TTL;
        if is_short && !declared.has_short_ttl.load(Ordering::Relaxed) {
            declared.has_short_ttl.store(true, Ordering::Relaxed);
        }
        header.expires = Some(arrival.after(ttl));
    }

    /// Returns the expiry time for a copy of the message on another queue.
    ///
    /// The copy inherits the message's own expiry, but not the `x-message-ttl` of `queue`.
    #[inline]
    pub(crate) fn inherited_expiry(&self, queue: &QueueName, header: &Header) -> Option<Timestamp> {
        let expires = header.expires?;
        let state = self.queue_state(queue);
        let limit = state.and_then(|it| it.declaration()?.arguments.message_ttl);
        // A lifetime that the queue set is never shorter than its limit, but a delay can extend it.
        if limit.is_none_or(|ttl| expires.since(header.put_time) < ttl) {
            return Some(expires);
        }
        let published = || own_expiry(header.amqp.as_ref()?);
        let own = recorded_own_expiry(header).or_else(published)?;
        Some(expires.max(header.put_time.after(own)))
    }
}

/// Saves the sender's time to live as a message property, because the queue's `x-message-ttl` may
/// overwrite `header.expires`.
///
/// Does nothing if the AMQP `expiration` property already holds the value.
#[cold]
fn record_own_expiry(lifetime: Millis, header: &mut Header) {
    if header.amqp.as_ref().and_then(own_expiry).is_some() {
        return;
    }
    let value = format!("{id} {lifetime}", id = header.id);
    header.properties.retain(|(name, _)| name != OWN_EXPIRY);
    header.properties.push((OWN_EXPIRY.to_owned(), value));
}

pub(super) fn recorded_own_expiry(header: &Header) -> Option<Millis> {
    let (_, value) = header.properties.iter().find(|it| it.0 == OWN_EXPIRY)?;
    let (id, lifetime) = value.split_once(' ')?;
    let is_own = id.parse::<MessageId>().is_ok_and(|id| id == header.id);
    lifetime.parse::<Millis>().ok().filter(|_| is_own)
}

/// Replaces an expiry that the queue imposed with the sender's original expiry, or removes it if
/// the sender set none.
///
/// `is_queue_lifetime` returns whether a given time to live came from the queue. Call this before
/// delivery, so that a consumer that republishes the message does not copy the queue's time to
/// live.
#[inline]
pub(crate) fn show_own_expiry(header: &mut Header, is_queue_lifetime: impl FnOnce(Millis) -> bool) {
    if let Some(expires) = header.expires
        && is_queue_lifetime(expires.since(header.put_time))
    {
        header.expires = recorded_own_expiry(header).map(|own| header.put_time.after(own));
    }
    header.properties.retain(|(name, _)| name != OWN_EXPIRY);
}

impl QueueState {
    /// Preserves the sender's expiry in a message property, so that forwarded copies of the message
    /// inherit it.
    pub(crate) fn keep_own_expiry(&self, header: &mut Header) {
        // Only an expiry at least as long as the queue's `x-message-ttl` needs the property,
        // because it could be mistaken for one that the queue set.
        if let Some(limit) = self.declaration().and_then(|it| it.arguments.message_ttl)
            && let Some(lifetime) = header.expires.map(|time| time.since(header.put_time))
            && lifetime >= limit
        {
            record_own_expiry(lifetime, header);
        }
    }

    /// Returns advice on how to raise the queue's depth limit, `max`. The advice depends on whether
    /// the limit comes from a client's `x-max-length` or from the `max-depth` attribute.
    pub(crate) fn depth_limit_hint(&self, max: u64) -> &'static str {
        let is_declared = self.declaration().is_some_and(|it| {
            it.arguments.max_length.is_some()
                && it.arguments.rejects_publishes()
                && it.max_depth() == max
        });
        match is_declared {
            true => "use a new queue with a higher x-max-length",
            false => "raise max-depth",
        }
    }

    /// Returns the error for a put that finds the queue at its depth limit `max`.
    #[cold]
    pub(crate) fn full_error(&self, depth: u64, max: u64) -> ApiError {
        let (queue, raise) = (&self.name, self.depth_limit_hint(max));
        let text =
            format!("queue \"{queue}\" is full (depth {depth} of {max}); {raise} or drain it");
        ApiError::new(Code::QueueFull, text)
    }

    /// Maps a message's priority to the range that this client-declared queue supports. Does
    /// nothing for other queues.
    ///
    /// [`Header::own_priority`] still returns the original priority.
    pub(crate) fn apply_priority(&self, header: &mut Header) {
        let Some(declaration) = self.declaration() else {
            return;
        };
        header.restore_own_priority();
        let own = header.priority;
        let published = header.amqp.as_ref().and_then(|it| it.properties().priority);
        header.priority = stored_priority(declaration, published.unwrap_or(own));
        if published.is_none() && header.priority != own {
            header
                .properties
                .push((OWN_PRIORITY.to_owned(), own.to_string()));
        }
    }
}

/// Converts a sender's priority to the store's range of 0 to 9, according to the queue's settings
/// such as `x-max-priority`.
pub(super) fn stored_priority(queue: &Declaration, priority: u8) -> u8 {
    match queue.priority(u8::MAX) {
        // A FIFO queue ignores the priority, but its backout queue may order messages by it.
        0 => priority.min(MAX_PRIORITY),
        _ => queue.priority(priority),
    }
}

fn fits_share(declared: &DeclaredQueue, put: &Put) -> bool {
    (declared.account.as_ref()).is_none_or(|it| it.admit(&put.header))
}

fn over_share(queue: &QueueState) -> ApiError {
    let text = format!(
        "queue \"{queue}\" is full. All private queues declared with the same token share a \
         combined limit of {SHARE_BYTES} bytes. Drain those queues",
        queue = queue.name
    );
    ApiError::new(Code::QueueFull, text)
}

fn must_expire(queue: &QueueState) -> ApiError {
    let text = format!(
        "queue \"{queue}\" does not allow the expiry \"never\". Its x-message-ttl expires every \
         message. Omit the expiry to use that TTL, or put the message on another queue",
        queue = queue.name
    );
    ApiError::new(Code::InvalidMessage, text)
}

fn at_length_limit(queue: &QueueState, size: u64, max_bytes: Option<u64>) -> ApiError {
    let name = &queue.name;
    let text = match max_bytes {
        Some(max) if size > max => above_byte_limit_text(queue, size, max),
        _ => format!(
            "queue \"{name}\" has reached the length limit that it was declared with; drain the \
             queue"
        ),
    };
    ApiError::new(Code::QueueFull, text)
}

fn above_byte_limit(queue: &QueueState, size: u64, max: u64) -> ApiError {
    ApiError::new(Code::TooLarge, above_byte_limit_text(queue, size, max))
}

fn above_byte_limit_text(queue: &QueueState, size: u64, max: u64) -> String {
    format!(
        "the body has {size} bytes but queue \"{queue}\" was declared with an x-max-length-bytes \
         of {max}; send a smaller message",
        queue = queue.name
    )
}
