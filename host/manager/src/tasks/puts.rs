//! Handles a handler's puts. It checks permissions and limits, and adds each put to the unit of
//! work. A put that exceeds the hop limit becomes a dead letter.
//!
//! The options of a put are validated in [`crate::contract::put`], for handlers and applications
//! alike.

use oncue_core::amqp::Publication;
use oncue_core::canary::canary;
use oncue_core::code::Code;
use oncue_core::definition::QueueAttributes;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{DOUBTFUL_DIGEST, IdempotencyKey, PendingPut, Put};
use oncue_store::{CommitError, StoreError};

use super::open_unit::OpenUnit;
use super::output::route_of_edited;
use super::task::Task;
use crate::contract::error::ApiError;
use crate::contract::idempotency::key_for;
use crate::contract::port::{PortError, PutRequest};
use crate::contract::put::{is_refused_by, property_bytes, valid_key};
use crate::contract::reply::{self, NO_REQUEST, is_reply_queue};
use crate::observe::traces::Sending;
use crate::queues::QueueState;
use crate::queues::redriven::mark_redriven;
use crate::queues::reply_room::depth_limit;
use crate::queues::request_secret::RequestTagger;
use crate::queues::route::Route;

/// The reason why a put failed.
///
/// Unlike [`PortError`], this has separate variants for a disabled queue and a duplicate key. The
/// handler sees both as [`PortError::Other`].
#[derive(Debug)]
pub(crate) enum PutError {
    Disabled(String),
    DuplicateKey(String),
    /// A repair may have lost the first message with the idempotency key.
    KeyInDoubt(String),
    Store(StoreError),
    Port(PortError),
}

impl From<PortError> for PutError {
    fn from(error: PortError) -> Self {
        Self::Port(error)
    }
}

impl From<PutError> for PortError {
    fn from(error: PutError) -> Self {
        match error {
            PutError::Disabled(text)
            | PutError::DuplicateKey(text)
            | PutError::KeyInDoubt(text) => Self::Other(text),
            PutError::Store(error) => error.into(),
            PutError::Port(error) => error,
        }
    }
}

impl Task {
    /// Checks that the handler may put messages to `queue`, and returns the route to that queue.
    ///
    /// A put needs an explicit grant, even to the handler's own input queue. The exceptions are the
    /// handler's `output` queue and certain reply queues.
    pub(crate) fn may_put(&self, queue: &QueueName) -> Result<Route, PortError> {
        // A reply needs no grant in two cases. Either it goes to a queue manager's reply queue, and
        // any message in the unit of work names that queue as its reply-to. Or it goes to a
        // server-named AMQP queue, and a message of the current handler call names that queue.
        let answers = || {
            let unit = self.unit.lock();
            let names_queue = |header: &Header| header.reply_to.as_ref() == Some(queue);
            if queue.local() == QueueName::replies() {
                return (unit.taken.iter()).any(|it| names_queue(&it.delivered.message.header));
            }
            queue.is_server_named() && self.headers_of_call(&unit).any(names_queue)
        };
        let attributes = &self.spec.attributes;
        let is_output = attributes.output.as_ref() == Some(queue);
        let granted = is_output || attributes.grants.may_put(queue) || answers();
        if !granted {
            return Err(self.not_granted("put", queue));
        }
        match self.shared.route(queue) {
            Ok(route) if !route.queue.is_deleting() => Ok(route),
            Ok(_) => Err(PortError::UnknownQueue(
                ApiError::unknown_queue(queue).message,
            )),
            Err(error) => Err(PortError::UnknownQueue(error.message)),
        }
    }

    /// Returns the headers of the messages that the current handler call has received: its input
    /// message, and any from gets or replies.
    ///
    /// If the handler runs its own `get` loop, returns the headers of all messages in the unit of
    /// work.
    fn headers_of_call<'a>(&self, unit: &'a OpenUnit) -> impl Iterator<Item = &'a Header> {
        // A replay sets no `input`, and its unit of work holds only the replayed call.
        let is_whole_unit = self.spec.component.style.works_the_queue() || unit.input.is_none();
        let received = unit.call_reads.gets as usize + unit.call_reads.replies.len();
        let first_received = unit.taken.len().saturating_sub(received);
        let taken = unit.taken.iter().enumerate();
        taken.filter_map(move |(index, taken)| {
            let header = &taken.delivered.message.header;
            let is_own = is_whole_unit || index >= first_received || unit.input == Some(header.id);
            is_own.then_some(header)
        })
    }

    /// Returns whether to discard a put to the missing queue `queue` instead of failing it. This
    /// applies to replies to AMQP clients. A discarded reply is noted in the task's history.
    #[cold]
    pub(super) fn drops_reply_to(&self, queue: &QueueName) -> bool {
        // An AMQP client's reply queue is deleted when the client stops waiting. Failing the put
        // would make the handler repeat its work for nothing. RabbitMQ also discards such replies.
        // Several input messages may name the queue as their reply-to. The put could answer any of
        // them, so all of them must come from AMQP clients.
        let is_from_amqp = |publication: &Publication| {
            // A dead-letter exchange gives AMQP properties to every message, which hides its
            // origin. The header `x-death` shows that, even after a forward or a redrive.
            publication.has_properties()
                && (queue.is_server_named() || publication.header("x-death").is_none())
        };
        let drops = !queue.is_remote() && {
            let unit = self.unit.lock();
            let mut requests = (self.headers_of_call(&unit))
                .filter(|header| header.reply_to.as_ref() == Some(queue))
                .peekable();
            requests.peek().is_some()
                && requests.all(|header| header.amqp.as_ref().is_some_and(is_from_amqp))
        };
        if drops {
            self.refused(match queue.to_amqp().contains('/') {
                true => "reply to an AMQP caller (no such queue; exchange/key is not supported)",
                false => "reply to an AMQP caller (its queue no longer exists, or never did)",
            });
        }
        drops
    }

    /// Checks a put, adds it to the open unit of work, and returns its id.
    pub(super) fn add_put(
        &self,
        route: &Route,
        request: PutRequest,
        next_id: impl FnOnce() -> MessageId,
    ) -> Result<MessageId, PutError> {
        let (queue_state, attributes) = (&route.queue, &route.attributes);
        if self.stop_requested() {
            return Err(PortError::Stopping.into());
        }
        let mut unit = self.unit.lock();
        let (max, size) = (self.spec.attributes.max_puts, request.body.len() as u64);
        if unit.puts.len() >= max as usize {
            return Err(PortError::OutputLimit(format!(
                "the unit of work has reached its limit of {max} puts; raise max-puts or commit \
                 earlier [output-limit]"
            ))
            .into());
        }
        let own = unit.puts.iter().filter(|put| put.queue == queue_state.name);
        let own = own.count() as u64;
        let depth = queue_state.depth() + own;
        let is_persistent = (request.options.persistent).unwrap_or(attributes.default_persistent);
        // A repeated put needs no room, and must succeed even if the queue was altered since.
        if valid_key(&request.options).is_some()
            && (depth >= attributes.max_depth || is_refused_by(&request, attributes))
            && let Some(key) = key_for(&request, attributes.idempotency_window, self.shared.now())
            && let key = route.scoped(key)
            && let Some(known) = self.known_key(&unit, &queue_state.name, &key, is_persistent)?
        {
            return Ok(known);
        }
        check_accepts(route, attributes, size)?;
        let bytes = size + property_bytes(&request.options.properties);
        self.memory.admit_output(&self.shared, &unit, bytes)?;
        if depth >= attributes.max_depth {
            self.shared.refused_for_room(&queue_state.name);
            return Err(queue_full(queue_state, depth, own, attributes.max_depth).into());
        }
        let inherited = (request.options.expiry).filter(|_| request.options.inherits_expiry);
        unit.has_delays |= request.options.delay.is_some();
        let (mut put, sending) = self.build_put(&unit, route, request, None, next_id)?;
        if put.queue == queue_state.name {
            // The depth above lacks the puts of submitted units, so the store checks it again. A
            // dead letter past the hop limit is always accepted.
            put.max_depth = Some(depth_limit(&put, depth, attributes).map_err(beyond_limit)?);
        }
        if let Some(key) = &put.key
            && let Some(known) = self.known_key(&unit, &put.queue, key, is_persistent)?
        {
            return Ok(known);
        }
        if queue_state.declared.is_some() {
            let (shared, now) = (&self.shared, put.header.put_time);
            let admitted = shared.admit_unreserved(queue_state, now, &mut put, &unit.puts);
            admitted.map_err(beyond_limit)?;
            unit.note_destination(queue_state);
        }
        let id = put.header.id;
        if let Some(trace) = &mut unit.trace {
            trace.sent(sending, &put, self.shared.trace_time());
        }
        if let Some(lifetime) = inherited {
            let latest = put.header.put_time.after(lifetime);
            unit.inherited_expiries.push((id, latest));
            self.mark_if_redriven(&unit, &mut put.header);
        }
        unit.put(put);
        Ok(id)
    }

    /// Marks the forwarded `copy` if its original may have been redriven, so that its expiry raises
    /// an alarm too.
    fn mark_if_redriven(&self, unit: &OpenUnit, copy: &mut Header) {
        let redriven = &self.shared.failing.redriven;
        let mut inputs = unit.taken.iter().map(|taken| &taken.delivered);
        if inputs.any(|it| redriven.covers(&it.queue, &it.message.header)) {
            mark_redriven(copy);
        }
    }

    /// Converts a handler's put request to the `Put` that the store commits. Also returns the
    /// tracing context for the send, if the trace is sampled.
    ///
    /// Pass `tagger` if the message is the request in a request/reply call. It generates a token
    /// that the reply must carry.
    pub(crate) fn build_put(
        &self,
        unit: &OpenUnit,
        route: &Route,
        mut request: PutRequest,
        tagger: Option<&RequestTagger>,
        next_id: impl FnOnce() -> MessageId,
    ) -> Result<(Put, Option<Sending>), PortError> {
        let attributes = &route.attributes;
        let trace = unit.trace.as_ref();
        let sending = trace.and_then(|trace| trace.mark(&mut request.options.properties));
        let (kind, name) = ("process/", self.spec.process.as_str());
        let putter = String::with_capacity(kind.len() + name.len()) + kind + name;
        let now = self.shared.now();
        let id = next_id();
        if request.options.correlation_id.is_some() || request.options.reply_to.is_some() {
            self.link_to_request(unit, route, &mut request, tagger.map(|it| it.tag(id)));
        }
        if request.options.is_edited_copy
            && let Some(original) = request.options.amqp.take()
        {
            request.options.amqp = route_of_edited(&original, route)?;
        }
        if let Some(source) = &request.options.copied_from {
            request.options.amqp = self.shared.return_route(source, &route.queue.name);
        }
        if let Some(publication) = &mut request.options.amqp {
            route.readdress_copy(publication);
        }
        let has_own_expiry = request.options.expiry.is_some();
        route.extend_expiry_by_delay(&mut request.options);
        let hop = match request.options.restarts_hops {
            true => 0,
            false => unit.hop.saturating_add(1),
        };
        let mut put = crate::contract::put::build(request, attributes, now, id, Some(putter))
            .map_err(|error| PortError::Other(error.message))?;
        if has_own_expiry {
            route.queue.keep_own_expiry(&mut put.header);
        }
        put.header.hop_count = hop;
        self.shared.history.put(&put.queue, &put.header, unit.input);
        let mut is_past_limit = hop > attributes.hop_limit && may_loop(route);
        if canary("hop-limit-ignored") {
            is_past_limit = false;
        }
        if is_past_limit {
            let mut record = Box::new(self.hop_limit_record(route, &put.header, now));
            record.pending = PendingPut::take_from(&mut put);
            put.dead_letter = Some(record);
            put.queue = QueueName::dead_letter();
        } else {
            route.address(&mut put);
        }
        Ok((put, sending))
    }

    /// Sets the request tag on `put`. The tag is a message property that matches a reply to its
    /// request. Does nothing unless the destination or the reply-to queue is `oncue.replies`.
    ///
    /// For a new request, pass a fresh tag as `own_tag`. A reply or a forwarded request inherits
    /// the tag of the original request.
    fn link_to_request(
        &self,
        unit: &OpenUnit,
        route: &Route,
        put: &mut PutRequest,
        own_tag: Option<String>,
    ) {
        let PutRequest { queue, options, .. } = put;
        let is_reply = is_reply_queue(queue);
        let reply_queue = match &options.reply_to {
            _ if is_reply => &*queue,
            Some(reply_to) if is_reply_queue(reply_to) => reply_to,
            _ => return,
        };
        if let Some(longest) = route.attributes.default_expiry.filter(|_| is_reply) {
            options.expiry = options.expiry.map(|expiry| expiry.min(longest));
        }
        if let Some(tag) = own_tag {
            return reply::set_request(&mut options.properties, Some(&tag));
        }
        let inputs = unit.taken.iter().filter(|taken| !taken.is_reply);
        let source = inputs
            .map(|taken| &taken.delivered.message.header)
            .filter(|header| header.reply_to.as_ref() == Some(reply_queue))
            .map(|header| (options.correlation_id == Some(correlation(header)), header))
            .max_by_key(|(correlates, header)| (*correlates, unit.input == Some(header.id)));
        let process = &self.spec.attributes;
        let has_grant = process.output.as_ref() == Some(&*queue) || process.grants.may_put(queue);
        let request = match source {
            Some((true, header)) => reply::request_of(header),
            // With a grant, a handler may answer a request that it has seen earlier.
            _ if is_reply && has_grant => None,
            Some((false, header)) => reply::request_of(header).or(Some(NO_REQUEST)),
            None => Some(NO_REQUEST),
        };
        reply::set_request(&mut options.properties, request);
    }

    fn hop_limit_record(&self, route: &Route, header: &Header, now: Timestamp) -> DeadLetter {
        let limit = route.attributes.hop_limit;
        DeadLetter {
            reason: DeadLetterReason::HopLimit,
            queue: route.target().clone(),
            process: Some(self.spec.process.to_string()),
            digest: Some(self.spec.component.digest.clone()),
            attempts: 0,
            detail: format!(
                "the message has passed through too many handlers (hop {hop} of {limit}); if this \
                 is not a loop, raise the queue's hop-limit (hop-limit=255 turns the check off)",
                hop = header.hop_count
            ),
            backtrace: None,
            log_tail: None,
            task: Some(self.spec.id.to_string()),
            time: now,
            expired: false,
            resent: false,
            first: None,
            pending: None,
        }
    }

    /// Returns the message that already has this idempotency key, in the unit of work or in the
    /// store.
    fn known_key(
        &self,
        unit: &OpenUnit,
        queue: &QueueName,
        key: &IdempotencyKey,
        is_persistent: bool,
    ) -> Result<Option<MessageId>, PutError> {
        let same = |digest: &Option<[u8; 32]>, id: MessageId| {
            if digest.is_some() && !key.conflicts_with(*digest, is_persistent) {
                return Ok(Some(id));
            }
            if *digest == Some(DOUBTFUL_DIGEST) {
                let (queue, key) = (queue.clone(), key.key.clone());
                let error = CommitError::KeyInDoubt { queue, key };
                return Err(PutError::KeyInDoubt(error.to_string()));
            }
            Err(duplicate_key(queue, &key.key))
        };
        let earlier = unit.puts.iter().find(|other| {
            other.queue == *queue && other.key.as_ref().is_some_and(|k| k.key == key.key)
        });
        if let Some(other) = earlier {
            let digest = other.key.as_ref().and_then(|k| k.body_digest);
            return same(&digest, other.header.id);
        }
        let known = self.shared.store.key(queue, &key.key, self.shared.now());
        let known = known.map_err(PutError::Store)?;
        known.map_or(Ok(None), |known| same(&known.body_digest, known.id))
    }
}

#[cold]
fn duplicate_key(queue: &QueueName, key: &str) -> PutError {
    PutError::DuplicateKey(oncue_store::key_reused(queue, key))
}

/// Returns whether a put to this queue could trigger another handler, and so form an endless loop.
/// Only such puts are subject to the hop limit.
///
/// A queue on another queue manager is assumed to have a handler.
#[cold]
fn may_loop(route: &Route) -> bool {
    route.attributes.process.is_some() || route.remote().is_some()
}

/// Returns the correlation id for a reply to the message.
#[must_use]
pub fn correlation(header: &Header) -> String {
    let own = header.correlation_id.clone();
    own.unwrap_or_else(|| header.id.to_string())
}

/// Checks that a queue accepts puts, and a body of this size.
pub(crate) fn check_accepts(
    route: &Route,
    attributes: &QueueAttributes,
    size: u64,
) -> Result<(), PutError> {
    if !attributes.put {
        return Err(PutError::Disabled(format!(
            "put is disabled for queue \"{queue}\"; set put=enabled with \"oncue queue alter\" \
             [put-disabled]",
            queue = route.queue.name
        )));
    }
    if size > attributes.max_message_length {
        return Err(PortError::TooLarge(format!(
            "the body has {size} bytes but queue \"{queue}\" accepts at most {limit}; raise \
             max-message-length [too-large]",
            queue = route.limited_by(),
            limit = attributes.max_message_length
        ))
        .into());
    }
    Ok(())
}

#[cold]
fn beyond_limit(error: ApiError) -> PortError {
    match error.code {
        Code::TooLarge => PortError::TooLarge(error.message),
        Code::UnknownQueue => PortError::UnknownQueue(error.message),
        _ => PortError::Full(error.message),
    }
}

/// Returns the error for a put to a full queue. `own` is how many of the `depth` messages are
/// uncommitted puts of the current unit of work.
#[cold]
fn queue_full(queue: &QueueState, depth: u64, own: u64, max: u64) -> PortError {
    if own == 0 || own < max {
        return PortError::Full(queue.full_error(depth, max).message);
    }
    let (name, raise) = (&queue.name, queue.depth_limit_hint(max));
    PortError::Full(format!(
        "queue \"{name}\" is full (depth {depth} of {max}), because the handler's own uncommitted \
         puts alone reach its limit. Put fewer messages in one unit of work, or {raise} \
         [queue-full]"
    ))
}
