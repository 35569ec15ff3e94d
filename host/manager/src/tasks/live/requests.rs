//! Lets a handler send a request and wait for its reply. The request is put immediately, outside
//! the unit of work.
//!
//! The request's idempotency key combines the id of the message being handled with the request's
//! number within the call. A retried handler therefore finds its original request and that
//! request's reply. The reply is taken within the unit: a commit removes it and a backout returns
//! it. Only a reply that descends from the request is taken; see [`crate::contract::reply`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::quantity::format_millis_mixed;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{IdempotencyKey, Put, StateWrite, Unit};
use oncue_store::{CommitError, Select};
use tokio::sync::oneshot;

use super::request_keys::{self, Requester};
use super::session::LiveSession;
use crate::contract::port::{MAX_WAIT, PortError, PutRequest};
use crate::contract::probe::SessionCall;
use crate::contract::reply;
use crate::contract::task::Delivered;
use crate::observe::traces::{Sending, Span, What};
use crate::queues::databases::identity::own_origin;
use crate::queues::event::Event;
use crate::queues::request_secret::RequestTagger;
use crate::queues::route::Route;
use crate::queues::{Phase, QueueState};
use crate::tasks::open_unit::OpenUnit;
use crate::tasks::puts::check_accepts;
use crate::tasks::request_marks::RequestMark;
use crate::tasks::request_positions::SentRequest;
use crate::tasks::task::Task;

/// How long the idempotency key of a handler's request/reply call is kept, in milliseconds.
///
/// Once the key has expired, a retry of the call can no longer be deduplicated and is rejected. See
/// [`RequestMark`].
const REQUEST_KEY_LIFE: Millis = 7 * 24 * 3_600_000;

/// The delay before searching the reply queue again after finding only other requests' replies, in
/// milliseconds.
///
/// Requests can share a correlation id, so a task may take replies that are not its own. Putting
/// them back wakes the task again, which would cause a busy loop without this delay.
const SEARCH_PAUSE: Millis = 20;

/// The number of messages to read at a time when searching the reply queue for the reply to a
/// request.
const SEARCH_PAGE: usize = 64;

/// The reply that a request waits for.
struct Awaited<'a> {
    queue: &'a Arc<QueueState>,
    target: &'a QueueName,
    /// The message id of the request whose reply is awaited. Requests are deduplicated, so the id
    /// stays the same when the handler is retried.
    request: MessageId,
    /// The unguessable value that ties a reply to this request. It is sent in the message property
    /// [`reply::REQUEST`].
    tag: String,
    correlation: String,
}

enum Search {
    Found(Arc<Delivered>),
    /// The reply has not arrived. Holds the number of replies that were skipped because they answer
    /// other requests that use the same correlation id.
    Missing(u64),
}

enum PreparedRequest {
    /// The request message must be put. Holds the put, its tracing context, and a store write that
    /// guards against a late retry sending it again (see [`RequestMark`]).
    Put(Box<Put>, Option<Sending>, Option<StateWrite>),
    /// An earlier run of the handler already sent the request, with this message id.
    Known(MessageId),
}

/// A guard that lends a task's concurrency slot to other tasks while its handler waits for a reply.
///
/// Normally, [`Self::reclaim`] waits to get the slot back. If the handler is terminated first,
/// dropping the guard takes the slot back without waiting.
struct LentSlot<'a>(Option<&'a LiveSession>);

impl<'a> LentSlot<'a> {
    fn new(session: &'a LiveSession, target: &QueueName) -> Self {
        let event = Event::TaskWaits(session.spec.id, target.clone());
        session.shared.inbox.push(event);
        Self(Some(session))
    }

    /// Waits until the scheduler gives the task its concurrency slot back.
    async fn reclaim(mut self) -> Result<(), PortError> {
        let Some(session) = self.0.take() else {
            return Ok(());
        };
        let (answer, wait) = oneshot::channel();
        let event = Event::TaskResumes(session.spec.id, Some(answer));
        session.shared.inbox.push(event);
        tokio::select! {
            biased;
            answer = wait => answer.map_err(|_| PortError::Stopping),
            () = session.shared.reached(Phase::Cancelling) => Err(PortError::Stopping),
        }
    }
}

impl Drop for LentSlot<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.0 {
            let event = Event::TaskResumes(session.spec.id, None);
            session.shared.inbox.push(event);
        }
    }
}

impl LiveSession {
    /// Sends a request and waits for the reply. The request is committed immediately, outside the
    /// unit of work.
    ///
    /// The reply arrives on the manager's reply queue. It is matched by the request's correlation
    /// id, which defaults to the request's message id. While the task waits, another task may use
    /// its concurrency slot.
    ///
    /// # Errors
    /// Returns the same errors as a put, and also:
    ///
    /// - [`PortError::NoReply`] if no reply arrives within `wait` milliseconds (at most one
    ///   minute).
    /// - [`PortError::Cancelled`] if the replying handler cannot start until this task ends.
    /// - [`PortError::Cancelled`] if a queue that this handler uses is moving to another manager.
    /// - [`PortError::Cut`] if the request could be a duplicate, because an earlier attempt is too
    ///   old to deduplicate, or if another plugin version sent it with different content.
    pub(super) async fn request_live(
        &self,
        request: PutRequest,
        wait: Millis,
    ) -> Result<Arc<Delivered>, PortError> {
        self.probe(SessionCall::Request(&request.queue))?;
        self.may_put(&request.queue)?;
        self.pipeline.flush_for_guest(self).await?;
        // Routed again, because the queue may have been altered during the wait.
        let (route, target) = (self.may_put(&request.queue)?, request.queue.clone());
        self.check_request_in_batch(&route.queue.name)?;
        let replies = QueueName::replies();
        let reply_state = self.shared.queue_state(&replies).ok_or_else(|| {
            PortError::UnknownQueue(format!(
                "reply queue \"{replies}\" is not defined; define it first [unknown-queue]"
            ))
        })?;
        let asked = request.options.correlation_id.clone();
        let (id, tag) = self.commit_request(&route, request).await?;
        if let Some(taken) = self.unit.lock().taken_input() {
            taken.accepted_requests += 1;
        }
        let awaited = Awaited {
            queue: &reply_state,
            target: &target,
            request: id,
            tag,
            correlation: asked.unwrap_or_else(|| id.to_string()),
        };
        // An earlier attempt's request may already have its reply.
        if let Search::Found(found) = self.take_reply(&awaited)? {
            return Ok(found);
        }
        // Unlock the namespace, because the replying handler may need to commit to it.
        *self.pipeline.exclusive.lock() = None;
        let lent = LentSlot::new(self, route.target());
        let limit = Duration::from_millis(wait.min(MAX_WAIT));
        let reply = self.wait_for_reply(&awaited);
        match self.shared.clock.timeout(limit, reply).await {
            Some(Err(fatal)) => Err(fatal),
            Some(Ok(found)) => {
                lent.reclaim().await?;
                Ok(found)
            }
            None => {
                lent.reclaim().await?;
                Err(PortError::NoReply(format!(
                    "no reply to request {id} came within {wait}; raise the wait, or retry \
                     [no-reply]",
                    wait = format_millis_mixed(wait)
                )))
            }
        }
    }

    /// Durably puts the request message of a request/reply call. If the handler is being retried
    /// and has already sent the request, no second message is created.
    ///
    /// Returns the request's message id, and an unguessable tag that the reply must carry.
    async fn commit_request(
        &self,
        route: &Route,
        request: PutRequest,
    ) -> Result<(MessageId, String), PortError> {
        let tagger = RequestTagger::of(&self.shared)?;
        let (prepared, is_untagged) = self.build_request(route, request, &tagger)?;
        let tagged = |id: MessageId| match is_untagged {
            true => (id, reply::UNTAGGED.to_owned()),
            false => (id, tagger.tag(id)),
        };
        let (put, sending, mark) = match prepared {
            PreparedRequest::Put(put, sending, mark) => (*put, sending, mark),
            PreparedRequest::Known(id) => return Ok(tagged(id)),
        };
        let span = sending.map(|sending| request_span(self, sending, &put));
        let unit = Unit {
            puts: vec![put],
            writes: mark.into_iter().chain(tagger.write.clone()).collect(),
            ..Unit::default()
        };
        let receipt = self
            .shared
            .store
            .commit(unit)
            .await
            .inspect_err(|error| self.shared.note_refusal(error))
            .map_err(|error| match error {
                CommitError::QueueFull { .. } | CommitError::Full => {
                    PortError::Full(error.to_string())
                }
                error => PortError::Other(error.to_string()),
            })?;
        self.shared.metrics.handlers.put.add(1);
        let id = receipt
            .puts
            .first()
            .map(|answer| answer.id)
            .ok_or(PortError::Stopping)?;
        self.shared.history.confirm(id);
        emit_request_span(self, span, id);
        Ok(tagged(id))
    }

    /// Builds the put for the request message of a request/reply call, with an idempotency key that
    /// deduplicates retries.
    ///
    /// The returned flag is true if an older release of oncue already sent this request. Such a
    /// request lacks the unguessable tag that a reply must normally carry.
    fn build_request(
        &self,
        route: &Route,
        mut request: PutRequest,
        tagger: &RequestTagger,
    ) -> Result<(PreparedRequest, bool), PortError> {
        // The idempotency key derives from the input message and the request's number in the call.
        request.options.reply_to = Some(QueueName::replies());
        request.options.idempotency_key = None;
        let content = request_keys::content_hash(&request);
        let mut unit = self.unit.lock();
        self.check_room_for_reply(&unit)?;
        let (mut put, sending) =
            self.build_put(&unit, route, request, Some(tagger), || self.next_put_id())?;
        let name = self.next_request_name(&mut unit);
        let requester = self.requester(&unit, content);
        let (input, count) = (unit.input, unit.requests);
        drop(unit);
        // Moving a queue changes its route, but a key stays on the queue that accepted the put.
        let (shared, target) = (&self.shared, route.target().local());
        let has_home = shared.homes.is_used() && shared.has_home(&target);
        let look_up = |key: &str| match has_home {
            true => shared.find_key_on_any_route(&target, key),
            false => shared.store.key(&put.queue, &route.key(key), shared.now()),
        };
        let position = match input {
            Some(input) => self.request_position(&requester, &target, (input, count), look_up)?,
            None => count,
        };
        let name = input.map_or(name, |input| format!("{input}/{position}"));
        let (key, known) = requester.key(&name, look_up)?;
        if let Some(known) = &known {
            self.check_retry(&requester, known, input)?;
        }
        let mark = match input {
            Some(input) if known.is_none() => {
                let sent = SentRequest::new(position, &target, requester.content);
                self.check_mark(input, &requester, sent, (&key, &put))?
            }
            _ => None,
        };
        let is_untagged = known.as_ref().is_some_and(|it| it.body_digest.is_none());
        match &known {
            Some(known) if has_home => return Ok((PreparedRequest::Known(known.id), is_untagged)),
            // An earlier attempt may have put the request before the queue was altered.
            Some(_) => {}
            None => check_accepts(route, &route.attributes, put.header.size)?,
        }
        put.key = Some(IdempotencyKey {
            key: route.key(&key).into_owned(),
            // A retry has no digest, so that it cannot conflict with the stored one.
            body_digest: known.is_none().then(|| requester.digest()),
            until: self.shared.now().after(REQUEST_KEY_LIFE),
        });
        self.apply_queue_settings(route, &mut put);
        if known.is_some() {
            // The key may expire before the commit, and a retry must never create a message.
            put.max_depth = Some(0);
        }
        let prepared = PreparedRequest::Put(Box::new(put), sending, mark);
        Ok((prepared, is_untagged))
    }

    /// Gives a request the priority, lifetime and depth limit of its destination queue.
    fn apply_queue_settings(&self, route: &Route, put: &mut Put) {
        if put.dead_letter.is_none() {
            route.queue.apply_priority(&mut put.header);
            (self.shared).apply_lifetime(&route.queue, put.header.put_time, put);
        }
        // Past the hop limit the request is a dead letter, to which no depth limit applies.
        put.max_depth = (put.queue == route.queue.name).then_some(route.attributes.max_depth);
    }

    /// Fails if `unit` is full. Replies stay in the unit until it ends, so they count against its
    /// limit.
    fn check_room_for_reply(&self, unit: &OpenUnit) -> Result<(), PortError> {
        if unit.input_bytes < self.byte_limit() {
            return Ok(());
        }
        Err(PortError::OutputLimit(format!(
            "the unit of work holds {bytes} bytes of messages and replies and has reached its size \
             limit. The reply to each request is kept until the commit, so make fewer requests per \
             message [output-limit]",
            bytes = unit.input_bytes
        )))
    }

    /// Returns an identifier for the handler's next request/reply call, from which the call's
    /// idempotency key is built.
    ///
    /// The identifier is the input message's id plus a counter, so retrying the message produces
    /// the same identifiers. Without an input message, the task's id is used instead.
    fn next_request_name(&self, unit: &mut OpenUnit) -> String {
        match unit.input {
            Some(input) => {
                unit.requests += 1;
                if let Some(taken) = unit.taken_input() {
                    taken.has_requests = true;
                }
                format!("{input}/{}", unit.requests)
            }
            None => {
                let ordinal = self.requests.fetch_add(1, Ordering::Relaxed);
                format!("task/{}/{ordinal}", self.spec.id)
            }
        }
    }

    /// Fails if the handler sent a request for the message `input` so long ago that its idempotency
    /// key has expired. The new request could then be a duplicate. Call this when the store has no
    /// key for the request.
    ///
    /// Returns a store write that records the request for later checks (see [`RequestMark`]).
    fn check_mark(
        &self,
        input: MessageId,
        requester: &Requester<'_>,
        sent: SentRequest,
        (key, put): (&str, &Put),
    ) -> Result<Option<StateWrite>, PortError> {
        let mut mark = RequestMark::read(&*self.shared.store, input)?;
        let (now, digest) = (self.shared.now(), requester.digest());
        self.shared.failing.doubtful_requests.note_use();
        match mark.first_expiry(|digest| requester.is_own(digest)) {
            None => {
                self.check_first_request(input)?;
                mark.add(&digest, now.after(REQUEST_KEY_LIFE));
            }
            Some(until) if now < until => {}
            Some(_) => {
                return Err(PortError::Cut(format!(
                    "the handler's request to another queue is refused because it could be a \
                     duplicate. The handler first sent a request for message {input} more than \
                     seven days ago, and duplicates are detected for only seven days. Discard the \
                     message if that request took effect, and otherwise resend it [request-expired]"
                )));
            }
        }
        let recorded = mark.sent(&digest);
        let was_sent = (recorded.iter()).any(|it| !it.is_refused && it.has_key_of(&sent));
        let positions = (self.unit.lock().request_positions.clone()).unwrap_or_default();
        let is_unrecorded_retry = mark.is_full() && positions.is_retry();
        let is_separate = key.ends_with(&requester.separate_suffix());
        if is_unrecorded_retry || (was_sent && !is_separate) {
            self.check_lost_key(input, put)?;
        } else if is_separate {
            let problem = "a request was sent in addition to the earlier one, because it may \
                concern other messages";
            self.report_doubt(input, problem);
        }
        for refused in positions.newly_refused(&recorded) {
            mark.add_sent(&digest, refused);
        }
        if !was_sent {
            mark.add_sent(&digest, sent);
        }
        Ok(mark.into_write())
    }

    fn take_reply(&self, awaited: &Awaited<'_>) -> Result<Search, PortError> {
        let (owner, queue) = (self.unit.lock().owner, awaited.queue);
        let (mut others, mut reply) = (Vec::new(), None);
        let origin = own_origin(&self.shared);
        // Other requests' replies stay taken during the search, so that no page repeats them.
        let searched = loop {
            let select = Select::Correlation(awaited.correlation.clone());
            let page = match self.take(owner, queue, select, others.len().clamp(1, SEARCH_PAGE)) {
                Ok(page) if !page.is_empty() => page,
                end => break end,
            };
            for message in page {
                let answers =
                    reply::answers(&message.header, awaited.request, &awaited.tag, origin);
                match reply.is_none() && answers {
                    true => reply = Some(message),
                    false => others.push((queue.name.clone(), message.header.id.sequence)),
                }
            }
            if reply.is_some() {
                break Ok(Vec::new());
            }
        };
        if !others.is_empty() {
            self.shared.store.release(owner, &others);
        }
        searched?;
        let Some(mut message) = reply else {
            return Ok(Search::Missing(others.len() as u64));
        };
        reply::set_request(&mut message.header.properties, None);
        let delivered = self.deliver(queue, message);
        let mut unit = self.unit.lock();
        unit.got_reply(awaited.target, Arc::clone(&delivered));
        Ok(Search::Found(delivered))
    }

    async fn wait_for_reply(&self, awaited: &Awaited<'_>) -> Result<Arc<Delivered>, PortError> {
        loop {
            let mut arrival = std::pin::pin!(awaited.queue.arrivals.notified());
            let mut signal = std::pin::pin!(self.signals.changed.notified());
            let mut stop = std::pin::pin!(self.shared.stop.notified());
            let mut moved = std::pin::pin!(self.shared.homes.changed.notified());
            moved.as_mut().enable();
            arrival.as_mut().enable();
            signal.as_mut().enable();
            stop.as_mut().enable();
            if self.stop_requested() {
                return Err(PortError::Stopping);
            }
            let others = match self.take_reply(awaited)? {
                Search::Found(found) => return Ok(found),
                Search::Missing(others) => others,
            };
            if self.is_request_cancelled() {
                return Err(PortError::Cancelled(
                    "the task was waiting for a reply from another handler, but there are no free \
                     resources to start that handler. The task gave up its own resources and will \
                     be retried [insufficient-resources]"
                        .to_owned(),
                ));
            }
            // A queue's move waits for this task, and may be holding back the handler that would
            // reply.
            if self.shared.hold_requester(awaited.target, &self.spec.queue)
                || self.shared.move_waits_for(&self.spec.attributes)
            {
                return Err(PortError::Cancelled(
                    "a queue that this handler uses is moving to another queue manager; the \
                     message is retried after the move [queue-moving]"
                        .to_owned(),
                ));
            }
            let arrival = async {
                // Releasing the others wakes every waiter, this one included.
                if others > 0 {
                    let pause = Duration::from_millis(SEARCH_PAUSE + others);
                    self.shared.clock.sleep(pause).await;
                }
                arrival.await;
            };
            tokio::select! {
                biased;
                () = arrival => {}
                () = moved => {}
                () = signal => {}
                () = stop => {}
            }
        }
    }
}

/// Creates the tracing span for sending a request message.
fn request_span(task: &Task, sending: Sending, put: &Put) -> Span {
    let now = task.shared.trace_time();
    Span {
        context: sending.context,
        parent: sending.parent,
        state: sending.state,
        began: now,
        ended: now,
        what: What::Send {
            queue: put.queue.clone(),
            message: None,
            size: put.header.size,
            by: Some(task.spec.process.clone()),
            error: None,
        },
        links: Vec::new(),
        more_links: 0,
    }
}

/// Ends and emits the tracing span `asked`, once the request message `id` has been committed.
fn emit_request_span(task: &Task, asked: Option<Span>, id: MessageId) {
    if let (Some(tracer), Some(mut span)) = (&task.shared.tracer, asked) {
        span.ended = task.shared.trace_time();
        if let What::Send { message, .. } = &mut span.what {
            *message = Some(id);
        }
        tracer.emit(span);
    }
}
