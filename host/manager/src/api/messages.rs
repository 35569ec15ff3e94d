//! Puts, browses and removes messages on behalf of applications.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::definition::QueueAttributes;
use oncue_core::message::{Body, MessageId};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Put, PutAnswer, Settle, Unit, Wait};
use oncue_store::{Browse, Browsed, CommitError, MessageState, Page};

use super::handle::{Handle, Messages, stopping};
use super::put_counts::{PendingPuts, QueueStates};
use crate::contract::error::ApiError;
use crate::contract::port::PutRequest;
use crate::contract::put;
use crate::observe::traces::{Sending, Span, What};
use crate::queues::pending::settlement;
use crate::queues::route::Route;
use crate::queues::{Phase, QueueState, Settler};
use crate::tasks::request_marks::deletion_if_marked;

/// The maximum number of messages in one page of a browse.
pub const MAX_PAGE: usize = 1000;

/// The maximum number of puts in one request.
pub const MAX_UNIT_PUTS: usize = 10_000;

impl Handle {
    /// Puts messages atomically, and returns once they are durable. A put that repeats an
    /// idempotency key returns the id of the original message.
    ///
    /// # Errors
    /// `unknown-queue`, `put-disabled`, `queue-full`, `too-large`, `invalid-message` with all
    /// validation errors, `duplicate-key`, or a failed write.
    pub fn put(
        &self,
        puts: Vec<PutRequest>,
        putter: Option<String>,
    ) -> impl Future<Output = Result<Vec<PutAnswer>, ApiError>> {
        self.put_amended(puts, putter, |_, _| {})
    }

    /// Works like [`Handle::put`], but lets `amend` modify each validated put and the unit of work.
    pub(super) async fn put_amended(
        &self,
        puts: Vec<PutRequest>,
        putter: Option<String>,
        amend: impl FnMut(&mut Put, &mut Unit) + Send,
    ) -> Result<Vec<PutAnswer>, ApiError> {
        let count = puts.len() as u64;
        let answers = self.put_unit(puts, putter, amend).await;
        let counts = &self.shared.metrics.applications;
        match &answers {
            Ok(answers) => {
                let repeated = answers.iter().filter(|answer| answer.repeated).count() as u64;
                counts.put.add(count - repeated);
                counts.repeated.add(repeated);
            }
            Err(error) => {
                counts.refused.add(count);
                return Err(self.refusal(error.clone()));
            }
        }
        answers
    }

    async fn put_unit(
        &self,
        puts: Vec<PutRequest>,
        putter: Option<String>,
        mut amend: impl FnMut(&mut Put, &mut Unit) + Send,
    ) -> Result<Vec<PutAnswer>, ApiError> {
        if puts.len() > MAX_UNIT_PUTS {
            return Err(too_many_puts(puts.len()));
        }
        if self.shared.phase() == Phase::Cancelling {
            return Err(stopping());
        }
        let now = self.shared.now();
        let mut unit = Unit {
            puts: Vec::with_capacity(puts.len()),
            refuse_when_busy: true,
            ..Unit::default()
        };
        let (mut traced, mut queue_states) = (Vec::new(), QueueStates::default());
        for mut request in puts {
            self.shared.check_no_switch(&request.queue)?;
            let mut route = self.route(&request.queue)?;
            let has_own_expiry = request.options.expiry.is_some();
            route.extend_expiry_by_delay(&mut request.options);
            let of_repeat = self.attributes_of_repeat(&request, &mut route)?;
            let attributes = of_repeat.as_deref().unwrap_or(&route.attributes);
            let size = request.body.len() as u64;
            check_takes(&route, attributes, size)?;
            if let Some(tracer) = &self.shared.tracer {
                // Remove an invalid trace context before it is used as a parent.
                crate::contract::trace_headers::clean(&mut request.options.properties);
                let sending = tracer.sending(&mut request.options.properties);
                traced.push((request.queue.clone(), size, sending));
            }
            if request.options.uses_amqp() {
                self.shared.require_amqp()?;
                self.shared.add_amqp_mark(&mut unit);
            }
            crate::contract::reply::mark_client_put(&mut request);
            let id = self.shared.store.next_id();
            let mut put = put::build(request, attributes, now, id, putter.clone())?;
            if has_own_expiry {
                route.queue.keep_own_expiry(&mut put.header);
            }
            put.max_depth = Some(attributes.max_depth);
            if route.queue.declared.is_some() {
                let reservations = queue_states.reservations.get_or_insert_default();
                (self.shared).admit_put(&route.queue, &mut put, reservations)?;
            }
            amend(&mut put, &mut unit);
            route.address(&mut put);
            unit.puts.push(put);
            queue_states.push(route.queue);
        }
        self.shared.report_suspended_puts(&mut unit);
        let began = self.shared.trace_time();
        let mut pending = PendingPuts::new(self, &mut queue_states);
        let commit = pending.commit.insert(self.shared.store.commit(unit));
        pending.queue_states.each(QueueState::wake_for_uncommitted);
        let result = commit.await;
        pending.disarm();
        let result = result.map_err(|error| self.put_error(error, &queue_states));
        let answer = result.map(|receipt| receipt.puts);
        if let Ok(answers) = &answer {
            queue_states.count_puts(answers);
        }
        self.emit_put_spans(traced, began, &answer);
        answer
    }

    /// Converts the error from committing one or more puts to an API error.
    ///
    /// A batch that is larger than the queue's maximum depth gets `unit-too-large` instead of
    /// `queue-full`.
    #[cold]
    fn put_error(&self, error: CommitError, queue_states: &QueueStates) -> ApiError {
        // For a batch, the store's `queue-full` text is replaced, because the depth that it reports
        // includes the rejected messages.
        let CommitError::QueueFull {
            queue,
            max,
            depth: stored,
        } = &error
        else {
            self.shared.note_refusal(&error);
            return error.into();
        };
        let (mut count, mut depth) = (0, 0);
        queue_states.each(|state| {
            if state.name == *queue {
                (count, depth) = (count + 1, state.depth());
            }
        });
        let state = self.shared.queue_state(queue);
        let raise = state
            .as_ref()
            .map_or("raise max-depth", |it| it.depth_limit_hint(*max));
        if *max > 0 && count > *max {
            let detail = format!(
                "the batch has {count} messages for queue \"{queue}\", whose max-depth is {max}; \
                 send smaller batches, or {raise}"
            );
            return ApiError::new(Code::UnitTooLarge, detail);
        }
        self.shared.note_refusal(&error);
        if count < 2 || depth >= *max {
            let full = state.map(|it| it.full_error(*stored, *max));
            return full.unwrap_or_else(|| error.into());
        }
        let detail = format!(
            "queue \"{queue}\" is too full for {count} more messages (depth {depth} of {max}); \
             {raise} or drain it"
        );
        ApiError::new(Code::QueueFull, detail)
    }

    /// Emits a send span for each sampled put.
    pub(super) fn emit_put_spans(
        &self,
        puts: Vec<(QueueName, u64, Option<Sending>)>,
        began: u64,
        answer: &Result<Vec<PutAnswer>, ApiError>,
    ) {
        let Some(tracer) = &self.shared.tracer else {
            return;
        };
        let ended = self.shared.trace_time();
        // A unit of work that settles leases starts with their dead letters.
        let first = (answer.as_ref()).map_or(0, |all| all.len().saturating_sub(puts.len()));
        for (place, (queue, size, sending)) in (first..).zip(puts) {
            let Some(sending) = sending else { continue };
            let (message, error) = match answer {
                Ok(answers) => (answers.get(place).map(|put| put.id), None),
                Err(error) => (None, Some(error.code.as_str())),
            };
            tracer.emit(Span {
                context: sending.context,
                parent: sending.parent,
                state: sending.state,
                began,
                ended,
                what: What::Send {
                    queue,
                    message,
                    size,
                    by: None,
                    error,
                },
                links: Vec::new(),
                more_links: 0,
            });
        }
    }
}

impl Messages<'_> {
    /// Returns a page of messages without taking them.
    ///
    /// # Errors
    /// `unknown-queue`, a bad cursor, or a failed read.
    pub fn browse(
        self,
        queue: &QueueName,
        cursor: Option<String>,
        max: usize,
        ready_only: bool,
    ) -> Result<Page, ApiError> {
        self.handle.queue_state(queue)?;
        let now = self.shared.now();
        let max = max.clamp(1, MAX_PAGE);
        let browse = Browse {
            queue: queue.clone(),
            cursor,
            max,
            now,
            ready_only,
        };
        Ok(self.shared.to_wall(self.shared.store.browse(&browse)?))
    }

    /// Returns one message without taking it.
    ///
    /// # Errors
    /// `unknown-queue`, `unknown-message`, or `store-corrupt` if the message may be damaged.
    pub fn peek(self, queue: &QueueName, id: MessageId) -> Result<Browsed, ApiError> {
        if queue.is_remote() {
            // A message for a remote queue is visible on the transmission queue until it is sent.
            let route = self.handle.route(queue)?;
            let found = self.shared.store.find(&route.queue.name, id)?;
            let is_meant =
                |it: &Browsed| envelope::target(&it.message.header).as_ref() == route.remote();
            let found = self.shared.to_wall(found.filter(is_meant));
            return found.ok_or_else(|| unknown_message(queue, id));
        }
        self.handle.queue_state(queue)?;
        let found = self.shared.to_wall(self.shared.store.find(queue, id)?);
        if found.is_none() {
            self.shared.check_undamaged(queue)?;
        }
        found.ok_or_else(|| unknown_message(queue, id))
    }

    /// Reads part of a message body.
    ///
    /// # Errors
    /// `unknown-message` if the message has been settled in the meantime.
    pub fn read_body(self, body: &Body, offset: u64, length: u64) -> Result<Bytes, ApiError> {
        Ok(self.shared.store.read_body(body, offset, length)?)
    }

    /// Reads a whole body, without copying it if it is in memory.
    ///
    /// # Errors
    /// Same as [`Messages::read_body`].
    pub fn body(self, body: &Body) -> Result<Bytes, ApiError> {
        match body {
            Body::Whole(bytes) => Ok(bytes.clone()),
            stored @ Body::Stored { size, .. } => self.read_body(stored, 0, *size),
        }
    }

    /// Permanently removes one message.
    ///
    /// # Errors
    /// `unknown-message`, or `message-in-use` if the message is in flight.
    pub async fn remove(self, queue: &QueueName, id: MessageId) -> Result<(), ApiError> {
        self.settle_one(queue, id, |_| Disposition::Remove).await?;
        self.shared.warn_of_removal(queue, id);
        Ok(())
    }

    /// Makes a parked or delayed message ready for delivery immediately.
    ///
    /// # Errors
    /// `unknown-message`, or `message-in-use` if the message is in flight or its delay applies at
    /// another queue manager.
    pub async fn release(self, queue: &QueueName, id: MessageId) -> Result<(), ApiError> {
        let found = self.shared.store.find(queue, id)?;
        let held_here = |it: &Browsed| !matches!(it.state, MessageState::Ready);
        if found.is_some_and(|it| {
            !held_here(&it) && envelope::is_delayed(&it.message.header, self.shared.now())
        }) {
            let text = format!(
                "message {id} cannot be released, because its delay applies at another queue \
                 manager. Release it there once it has arrived"
            );
            return Err(ApiError::new(Code::MessageInUse, text));
        }
        let requeue = |browsed: &Browsed| Disposition::Requeue(browsed.message.attempts);
        self.settle_one(queue, id, requeue).await
    }

    async fn settle_one(
        self,
        queue: &QueueName,
        id: MessageId,
        decide: impl FnOnce(&Browsed) -> Disposition,
    ) -> Result<(), ApiError> {
        let state = self.handle.queue_state(queue)?;
        let browsed = self.peek(queue, id)?;
        if is_in_flight(browsed.state) {
            return Err(in_use(queue, id));
        }
        let disposition = decide(&browsed);
        let mut held = ClaimedMessages::new(self.handle);
        let Some(message) = self.shared.store.take_any(held.owner, queue, id)? else {
            return Err(in_use(queue, id));
        };
        let sequence = message.header.id.sequence;
        held.places.push((queue.clone(), sequence));
        let replacement = match (&disposition, browsed.state) {
            (Disposition::Requeue(_), MessageState::Waiting(Wait::Delay, _)) => {
                self.shared.released_replacement(&state, &message)?
            }
            _ => None,
        };
        let settle = Settle {
            queue: queue.clone(),
            sequence,
            disposition: match replacement {
                Some(_) => Disposition::Remove,
                None => disposition.clone(),
            },
        };
        let mut unit = settlement(held.owner, vec![settle]);
        unit.puts.extend(replacement);
        if matches!(disposition, Disposition::Remove) {
            let deletion = deletion_if_marked(&*self.shared.store, id)?;
            unit.writes.extend(deletion);
        }
        self.shared.check_no_move(queue)?;
        self.shared.store.commit(unit).await?;
        held.settled();
        self.shared
            .remember(queue, &message, &disposition, Settler::Operator);
        self.shared.settled(queue, [sequence]);
        Ok(())
    }
}

/// A guard for the messages that a request has claimed. Dropping it releases those that were not
/// settled.
pub(super) struct ClaimedMessages<'a> {
    pub(super) handle: &'a Handle,
    pub(super) owner: oncue_core::unit_of_work::OwnerId,
    pub(super) places: Vec<(QueueName, oncue_core::message::Sequence)>,
}

impl<'a> ClaimedMessages<'a> {
    /// Creates an empty set of locked messages. The set gets a new owner id, under which the store
    /// locks messages for it.
    pub(super) fn new(handle: &'a Handle) -> Self {
        Self {
            handle,
            owner: handle.shared.new_owner(),
            places: Vec::new(),
        }
    }

    /// Marks the messages as settled, so that they are not released.
    pub(super) fn settled(mut self) {
        self.places.clear();
    }
}

impl Drop for ClaimedMessages<'_> {
    fn drop(&mut self) {
        if !self.places.is_empty() {
            Arc::clone(&self.handle.shared.store).release(self.owner, &self.places);
        }
    }
}

/// Checks that the queue accepts puts and a body of this size.
#[inline]
pub(super) fn check_takes(
    route: &Route,
    attributes: &QueueAttributes,
    size: u64,
) -> Result<(), ApiError> {
    if !attributes.put {
        let text = format!(
            "put is disabled for queue \"{queue}\"; set put=enabled with \"oncue queue alter\"",
            queue = route.queue.name
        );
        return Err(ApiError::new(Code::PutDisabled, text));
    }
    if size > attributes.max_message_length {
        let text = format!(
            "the body has {size} bytes but queue \"{queue}\" accepts at most {limit}; raise \
             max-message-length",
            queue = route.limited_by(),
            limit = attributes.max_message_length
        );
        return Err(ApiError::new(Code::TooLarge, text));
    }
    Ok(())
}

fn unknown_message(queue: &QueueName, id: MessageId) -> ApiError {
    let text = format!(
        "message {id} is not on queue \"{queue}\"; it was already consumed or moved to \
             another queue, or it was never on this queue"
    );
    ApiError::new(Code::UnknownMessage, text)
}

pub(super) fn in_use(queue: &QueueName, id: MessageId) -> ApiError {
    let text = format!(
        "message {id} of queue \"{queue}\" is in use by a task or a consumer; try again later"
    );
    ApiError::new(Code::MessageInUse, text)
}

/// Returns whether the message is being processed by a task or an external consumer.
pub(super) fn is_in_flight(state: MessageState) -> bool {
    matches!(state, MessageState::InUnit | MessageState::Leased(_))
}

#[cold]
fn too_many_puts(count: usize) -> ApiError {
    let text = format!("the request has {count} puts but the maximum is {MAX_UNIT_PUTS}; split it");
    ApiError::new(Code::UnitTooLarge, text)
}
