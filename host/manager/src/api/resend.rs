//! Resends a message by putting an edited copy. The same unit of work can remove the original or
//! mark a dead letter as resent, so that a redrive does not deliver it a second time.

use bytes::Bytes;
use oncue_core::amqp::{USER_ID, check_settable};
use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::lineage::{Event, EventKind};
use oncue_core::message::{DeadLetterReason, Header, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{Disposition, Put, PutAnswer, Settle, Unit, Wait};
use oncue_store::{Browsed, MessageState};

use super::handle::{Messages, stopping};
use super::messages::{ClaimedMessages, in_use, is_in_flight};
use crate::contract::amqp::{own_expiry, resent};
use crate::contract::error::ApiError;
use crate::contract::idempotency::scope_to_original;
use crate::contract::original_put::{FIRST_ID, IMPORTED_FROM};
use crate::contract::port::{PutOptions, PutRequest};
use crate::contract::reply::{NO_REQUEST, is_reply_queue, request_of};
use crate::queues::declared::RedriveRoom;
use crate::queues::lost_marks::note_redrive;
use crate::queues::redriven::{REPORT_EXPIRY, RESENT_FROM};
use crate::tasks::request_marks::deletion_if_marked;

/// The edits to apply when a message is resent.
#[derive(Clone, Debug, Default)]
pub struct Edit {
    /// The destination queue, if it is not the default from [`resend_target`].
    pub to: Option<QueueName>,
    pub body: Option<Bytes>,
    /// The headers and properties that replace those of the original.
    pub options: PutOptions,
    /// The names of the properties to remove.
    pub unset: Vec<String>,
    /// Whether to remove the original message when its edited copy is put.
    pub remove: bool,
    /// Whether the caller may mark the original as resent. The service sets this from the caller's
    /// rights.
    pub may_mark: bool,
}

impl Edit {
    /// Returns what the resend does with the original message.
    #[must_use]
    pub fn action(&self) -> OriginalAction {
        if self.remove {
            OriginalAction::Remove
        } else if self.may_mark {
            OriginalAction::Mark
        } else {
            OriginalAction::Keep
        }
    }
}

/// The result of a resend.
#[derive(Clone, Copy, Debug)]
pub struct Resend {
    /// The result of putting the copy.
    pub put: PutAnswer,
    /// Whether this copy is an additional one, because the original was already marked as resent.
    pub is_additional: bool,
}

/// What to do with the original message when an operator resends a copy of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginalAction {
    /// Leaves the original unchanged.
    Keep,
    /// Keeps the message. A dead letter is also flagged as resent, so that a redrive does not
    /// deliver it a second time.
    Mark,
    /// Removes the original.
    Remove,
}

/// Returns the queue to which `message` is resent by default. For a dead letter, this is the queue
/// where it failed. For any other message, it is `queue`.
#[must_use]
pub fn resend_target<'a>(queue: &'a QueueName, message: &'a Message) -> &'a QueueName {
    let record = message.dead_letter.as_ref();
    record.map_or(queue, |record| &record.queue)
}

/// Returns the put options of a resent copy. The original's expiry and delay are not inherited.
fn edited(mut original: Header, options: PutOptions, unset: &[String]) -> PutOptions {
    // The copy is routed afresh. Removing the original's envelope also restores its group.
    envelope::open(&mut original);
    let priority = original.own_priority();
    // The copy gets a new id, but the requester matches the reply by the original's id. An AMQP
    // publisher never learns that id.
    if original.correlation_id.is_none() && original.reply_to.is_some() && original.amqp.is_none() {
        original.correlation_id = Some(original.id.to_string());
    }
    let amqp = original.amqp.map(|it| resent(&it, &options, unset));
    let mut properties = original.properties;
    properties.retain(|(name, _)| {
        ![RESENT_FROM, IMPORTED_FROM, FIRST_ID, REPORT_EXPIRY].contains(&name.as_str())
            && !unset.contains(name)
            && options.properties.iter().all(|(given, _)| given != name)
    });
    let given = options.properties.into_iter();
    properties.extend(given.filter(|(name, _)| name != RESENT_FROM));
    properties.push((RESENT_FROM.to_owned(), original.id.to_string()));
    PutOptions {
        correlation_id: options.correlation_id.or(original.correlation_id),
        reply_to: options.reply_to.or(original.reply_to),
        group: options.group.or(original.group),
        group_sequence: options.group_sequence.or(original.group_sequence),
        priority: options.priority.or(Some(priority)),
        persistent: options.persistent.or(Some(original.persistent)),
        content_type: options.content_type.or(original.content_type),
        properties,
        amqp,
        ..options
    }
}

/// Fails if resending `original` to the queue `to` could run a handler's database transaction
/// twice.
fn check_not_in_doubt(original: &Message, to: &QueueName) -> Result<(), ApiError> {
    // If the dead letter's commit had an unknown outcome, its transaction may already have run. The
    // database recognizes processed messages by id, but a resent copy has a new id.
    //
    // A channel's in-doubt dead letters name neither a task nor a process.
    let is_in_doubt = original.dead_letter.as_deref().is_some_and(|record| {
        matches!(record.reason, DeadLetterReason::InDoubt)
            && (record.task.is_some() || record.process.is_some())
            && record.queue.local() == *to
    });
    if !is_in_doubt {
        return Ok(());
    }
    let text = format!(
        "message {id} cannot be resent, because its handler's database transaction may have \
         committed. A resend gives the message a new id, so the transaction would run again. \
         Redrive or discard it instead, as its detail describes (oncue dlq show {id})",
        id = original.header.id
    );
    Err(ApiError::new(Code::MessageInUse, text))
}

/// Fails if `edit` sets or removes a message property that is reserved for the host.
fn check_properties(edit: &Edit) -> Result<(), ApiError> {
    // Removing the user id is allowed, because a resent copy never has one.
    let set = edit.options.properties.iter().map(|(name, _)| name);
    let unset = edit.unset.iter().filter(|name| name.as_str() != USER_ID);
    for name in set.chain(unset) {
        check_settable(name).map_err(|text| ApiError::new(Code::InvalidMessage, text))?;
    }
    Ok(())
}

impl Messages<'_> {
    /// Builds a put request for an edited copy of `original`, a message on `queue`. Blocks while
    /// reading the body.
    ///
    /// # Errors
    /// - `message-in-use` if a handler may already have committed a database transaction for
    ///   `original`, and would repeat it for the copy.
    /// - `invalid-message` if the destination queue would shorten the requested expiry.
    /// - `invalid-message` if `edit` changes a property that only the host sets.
    /// - The errors of [`Messages::body`].
    pub fn copy_of(
        self,
        queue: &QueueName,
        original: &Message,
        mut edit: Edit,
    ) -> Result<PutRequest, ApiError> {
        check_properties(&edit)?;
        if edit.options.delay.is_none() {
            self.check_is_due(queue, original.header.id)?;
        }
        let is_kept = edit.action() == OriginalAction::Keep;
        scope_to_original(&mut edit.options, original.header.id, is_kept);
        let to = edit
            .to
            .unwrap_or_else(|| resend_target(queue, original).clone());
        // `QUEUE@MANAGER` can name a local queue, which must get the same checks.
        let local = self.shared.localized(&to);
        check_not_in_doubt(original, &local)?;
        let id = original.header.id;
        let fix = "A copy has a new id, so the transaction could run again. Redrive the message if \
                   it is a dead letter, and otherwise leave it on its queue";
        self.shared.check_accepted(id, "resent", fix)?;
        self.shared.check_outcome_known(id)?;
        self.check_expiry(&local, edit.options.expiry)?;
        if edit.options.expiry.is_none() && self.relies_on_own_expiry(&local) {
            let header = &original.header;
            let expires = self
                .shared
                .inherited_expiry(resend_target(queue, original), header);
            let lifetime = expires.map(|time| time.since(header.put_time));
            edit.options.expiry = header.amqp.as_ref().and_then(own_expiry).or(lifetime);
        }
        let mut options = edited(original.header.clone(), edit.options, &edit.unset);
        if options.amqp.is_none() {
            options.amqp = self
                .shared
                .return_route(resend_target(queue, original), &to);
        }
        if let Some(publication) = &mut options.amqp
            && let Ok(route) = self.shared.route(&to)
        {
            route.readdress_copy(publication);
        }
        Ok(PutRequest {
            queue: to,
            body: edit.body.map_or_else(|| self.body(&original.body), Ok)?,
            options,
        })
    }

    /// Returns whether `queue` appears to be a delay queue that relies on per-message expiry. Such
    /// a queue has a dead-letter exchange, but no default expiry and no handler.
    fn relies_on_own_expiry(self, queue: &QueueName) -> bool {
        let state = self.shared.queue_state(queue);
        state.is_some_and(|state| {
            let attributes = state.attributes.load();
            state.has_dead_letter_exchange()
                && attributes.default_expiry.is_none()
                && attributes.process.is_none()
        })
    }

    /// Fails if the requested `expiry` is longer than the queue's `x-message-ttl`, because the
    /// message would expire earlier than requested.
    fn check_expiry(self, queue: &QueueName, expiry: Option<Millis>) -> Result<(), ApiError> {
        let state = self.shared.queue_state(queue);
        let ttl = state.and_then(|it| it.declaration()?.arguments.message_ttl);
        if ttl.zip(expiry).is_none_or(|(ttl, expiry)| expiry <= ttl) {
            return Ok(());
        }
        let text = format!(
            "the requested expiry is too long for queue \"{queue}\". The queue's x-message-ttl \
             would expire the message sooner. Omit the expiry to use the x-message-ttl, or resend \
             to another queue"
        );
        Err(ApiError::new(Code::InvalidMessage, text))
    }

    /// Fails if message `id` has a delay that has not ended, because its copy would be delivered
    /// at once. The delay may be in its state, a channel's envelope or its dead-letter record.
    fn check_is_due(self, queue: &QueueName, id: MessageId) -> Result<(), ApiError> {
        let Some(Browsed { message, state }) = self.shared.store.find(queue, id)? else {
            return Ok(());
        };
        let (record, now) = (message.dead_letter.as_ref(), self.shared.now());
        let first = record.and_then(|it| it.first.as_ref());
        let mut records = record.into_iter().chain(first);
        if !matches!(state, MessageState::Waiting(Wait::Delay, due) if due > now)
            && !envelope::is_delayed(&message.header, now)
            && records.all(|it| it.due_after(now).is_none())
        {
            return Ok(());
        }
        let text = format!(
            "message {id} is not due yet, but its copy would be delivered at once. Give the copy a \
             delay with \"oncue message resend --delay\", which may be 0s"
        );
        Err(ApiError::new(Code::InvalidMessage, text))
    }

    /// Puts a copy built by [`Messages::copy_of`]. In the same commit, keeps, marks or removes
    /// `original`, as `action` specifies. The message history records `original` as the copy's
    /// parent.
    ///
    /// # Errors
    /// - `message-in-use` if the original must be changed but is in flight.
    /// - `message-in-use` if the original must be changed but is a handler's request. The handler
    ///   would ignore a reply to the copy.
    /// - `message-in-use` if the original predates a restore or repair, and a handler could repeat
    ///   its database transaction for the copy.
    /// - `duplicate-key` if the original must be changed, but its key is in use and it is not
    ///   marked as resent.
    /// - `queue-full` if the copy would push a message out of a `drop-head` queue.
    /// - The errors of [`crate::Handle::put`].
    pub async fn resend(
        self,
        queue: &QueueName,
        original: &Message,
        copy: PutRequest,
        action: OriginalAction,
        putter: Option<String>,
    ) -> Result<Resend, ApiError> {
        let (id, remove) = (original.header.id, action == OriginalAction::Remove);
        self.check_needs_no_inbox(queue, original, &copy).await?;
        let mut held = ClaimedMessages::new(self.handle);
        let (mut settle, mut mark_deletion) = (None, None);
        let mut was_marked = is_marked(original);
        if remove || (action == OriginalAction::Mark && original.dead_letter.is_some()) {
            self.check_not_awaited(queue, original, &copy)?;
            let taken = self.claim_original(&mut held, queue, id)?;
            // Another resend may have committed since `original` was read.
            was_marked = is_marked(&taken);
            self.check_key_is_own(&taken, &copy)?;
            if remove {
                mark_deletion = deletion_if_marked(&*self.shared.store, id)?;
            }
            let disposition = match remove {
                true => Some(Disposition::Remove),
                false => marked_as_resent(queue, taken),
            };
            settle = disposition.map(|disposition| Settle {
                queue: queue.clone(),
                sequence: id.sequence,
                disposition,
            });
        }
        // A claimed original no longer counts as ready, so its copy can replace it on a full queue.
        self.check_resend_room(&copy)?;
        let (history, owner) = (&self.shared.history, held.owner);
        let amend = |put: &mut Put, unit: &mut Unit| {
            history.put(&put.queue, &put.header, Some(id));
            let record = note_redrive(self.shared, [&original.header]);
            unit.writes.extend(record);
            if let Some(settle) = settle.take() {
                unit.owner = Some(owner);
                unit.settles.push(settle);
                unit.writes.extend(mark_deletion.take());
            }
        };
        let answers = self.handle.put_amended(vec![copy], putter, amend).await?;
        let answer = answers.first().copied().ok_or_else(stopping)?;
        let note = |kind| {
            let event = Event::once(kind, self.shared.now(), None);
            history.note(queue, original, self.shared.time.skew(), event);
        };
        if !answer.repeated {
            history.confirm(answer.id);
            history.keep(answer.id);
            note(EventKind::Resent);
        }
        if remove {
            note(EventKind::Removed);
            self.shared.settled(queue, [id.sequence]);
        }
        Ok(Resend {
            put: answer,
            is_additional: was_marked && !answer.repeated,
        })
    }

    /// Fails if `original` predates a restore or repair, and a handler with `grants.database`
    /// serves its queue or the queue of `copy`.
    async fn check_needs_no_inbox(
        self,
        queue: &QueueName,
        original: &Message,
        copy: &PutRequest,
    ) -> Result<(), ApiError> {
        // Accepting a restore does not mean that such a message is unhandled. Handled messages
        // stay on their queues, because the inbox table recognizes their ids.
        if !self.shared.is_restored(original) {
            return Ok(());
        }
        let first = (original.dead_letter.as_ref()).and_then(|it| it.first.as_ref());
        let queues = [resend_target(queue, original), &copy.queue];
        for queue in queues.into_iter().chain(first.map(|it| &it.queue)) {
            let state = self.shared.queue_state(&self.shared.localized(queue));
            let Some(process) = state.and_then(|it| it.attributes.load().process.clone()) else {
                continue;
            };
            match self.handle.processes().get(process).await {
                Ok(process) if process.attributes.grants.database.is_none() => continue,
                Err(error) if error.code != Code::UnknownProcess => return Err(error),
                // The grants of a process that is not defined yet are unknown.
                _ => {}
            }
            let text = format!(
                "message {id} cannot be resent, because it predates a restore or repair of the \
                 store, and a handler may already have committed a database transaction for it. A \
                 copy has a new id, so the transaction could run again. Redrive the message if it \
                 is a dead letter, and otherwise leave it on its queue. If it needs an edit, check \
                 that the database lacks its changes, then put a new message and remove this one",
                id = original.header.id
            );
            return Err(ApiError::new(Code::MessageInUse, text));
        }
        Ok(())
    }

    /// Fails if replacing `original` with `copy` would leave a handler without the reply to its
    /// request.
    fn check_not_awaited(
        self,
        queue: &QueueName,
        original: &Message,
        copy: &PutRequest,
    ) -> Result<(), ApiError> {
        // A handler matches replies to its requests by a tag. Copies do not inherit the tag,
        // because an operator could then forge a reply by editing the copy.
        let is_awaited = request_of(&original.header).is_some_and(|tag| tag != NO_REQUEST)
            && copy.options.reply_to.as_ref().is_some_and(is_reply_queue);
        // The reply of an external consumer needs no tag.
        let route = self.shared.route(&copy.queue);
        let returns_to_consumer = copy.queue == *resend_target(queue, original)
            && route.is_ok_and(|it| it.queue.name == copy.queue && it.attributes.process.is_none());
        if !is_awaited || returns_to_consumer {
            return Ok(());
        }
        let text = format!(
            "message {id} cannot be replaced by a copy, because a handler sent it as a request and \
             would ignore a reply to the copy. Redrive the message instead if it is a dead letter. \
             You can also resend with another reply-to queue, but then the handler gets no reply",
            id = original.header.id
        );
        Err(ApiError::new(Code::MessageInUse, text))
    }

    /// Fails if `copy` would count as a repeat although `original` was never marked as resent.
    /// Removing or marking the original could then lose the message.
    fn check_key_is_own(self, original: &Message, copy: &PutRequest) -> Result<(), ApiError> {
        let queue = self.shared.localized(&copy.queue);
        let Some(key) = copy.options.idempotency_key.as_deref() else {
            return Ok(());
        };
        if is_marked(original)
            || self.shared.queue_state(&queue).is_none()
            || (self.shared.store.key(&queue, key, self.shared.now())?).is_none()
        {
            return Ok(());
        }
        let text = format!(
            "message {id} was left unchanged, because the idempotency key was already used on \
             queue \"{queue}\", but the message is not marked as resent. If you know that its copy \
             arrived, remove the message. Otherwise resend it with a new key",
            id = original.header.id
        );
        Err(ApiError::new(Code::DuplicateKey, text))
    }

    /// Fails if putting `copy` would make a full `drop-head` queue discard its oldest message.
    fn check_resend_room(self, copy: &PutRequest) -> Result<(), ApiError> {
        // A put whose idempotency key is already stored is allowed, because it adds no message.
        let (queue, size) = (&self.shared.localized(&copy.queue), copy.body.len() as u64);
        let Some(state) = self.shared.queue_state(queue) else {
            return Ok(());
        };
        if RedriveRoom::default().reserve(self.shared, &state, size) {
            return Ok(());
        }
        if let Some(key) = copy.options.idempotency_key.as_deref()
            && self
                .shared
                .store
                .key(queue, key, self.shared.now())?
                .is_some()
        {
            return Ok(());
        }
        let text = format!(
            "queue \"{queue}\" has no room for the resent message. Exceeding the queue's declared \
             length limit would drop a message. Drain the queue, or resend to another queue"
        );
        Err(ApiError::new(Code::QueueFull, text))
    }

    /// Locks a message that is being resent, so that no redrive or handler can take it in the
    /// meantime.
    fn claim_original(
        self,
        held: &mut ClaimedMessages<'_>,
        queue: &QueueName,
        id: MessageId,
    ) -> Result<Message, ApiError> {
        self.shared.check_no_move(queue)?;
        if is_in_flight(self.peek(queue, id)?.state) {
            return Err(in_use(queue, id));
        }
        let taken = self.shared.store.take_any(held.owner, queue, id)?;
        let taken = taken.ok_or_else(|| in_use(queue, id))?;
        held.places.push((queue.clone(), id.sequence));
        Ok(taken)
    }
}

fn is_marked(message: &Message) -> bool {
    message.dead_letter.as_ref().is_some_and(|it| it.resent)
}

/// Returns the store operation that marks a dead letter as resent while keeping it on `queue`.
/// Returns `None` if `message` is not a dead letter.
fn marked_as_resent(queue: &QueueName, message: Message) -> Option<Disposition> {
    let mut record = message.dead_letter?;
    record.resent = true;
    Some(Disposition::Move {
        to: queue.clone(),
        record: Some(record),
        attempts: message.attempts,
    })
}
