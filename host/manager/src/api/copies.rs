//! Turns routed messages into the puts of one unit of work, one copy for each queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::amqp::names::DIRECT_REPLY;
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Put, Receipt, Unit};
use oncue_store::{Commit, CommitError};

use super::handle::{Handle, stopping};
use super::messages::check_takes;
use crate::contract::error::{Advice, ApiError, Suggestion};
use crate::contract::idempotency::doubt_of_copy;
use crate::contract::port::PutRequest;
use crate::contract::put;
use crate::contract::routing::{Published, Routed, refusal_of_copy};
use crate::observe::traces::Sending;
use crate::queues::declared::{Admission, Loss, Reservations};
use crate::queues::{Phase, QueueState};

/// The result that a publish will have if its commit succeeds: how many queues get a copy of the
/// message, and whether a queue rejected it.
#[derive(Default)]
pub(super) struct Verdict {
    copies: u32,
    /// A destination queue that rejected the published message because it had reached its AMQP
    /// length limit.
    pub(super) rejected_by: Option<QueueName>,
}

/// The data needed to trace one put: the queue's name, the message's size and the tracing span.
type Traced = (QueueName, u64, Option<Sending>);

/// Tracks the copies of published messages in one unit of work until its commit has completed. A
/// publish to an exchange puts one copy on each queue that it is routed to.
#[derive(Default)]
pub(super) struct Copies {
    /// One entry for each copy added so far: its index in [`Unit::puts`], and the local queue that
    /// will store it.
    placed: Vec<(usize, Arc<QueueState>)>,
    /// The tracing data for each put, in the order in which the puts were added. Empty if tracing
    /// is disabled.
    traced: Vec<Traced>,
    /// The ids of the puts whose deduplication result is hidden from the publisher.
    ///
    /// These puts are deduplicated by content, so the result would let a publisher test guesses
    /// about an earlier message's body.
    unreported: BTreeSet<MessageId>,
    began: u64,
    reservations: Reservations,
    /// A scratch buffer for the current message's puts, one per destination queue. It is a field
    /// only so that its allocation is reused.
    built: Vec<(Put, Arc<QueueState>, Option<Traced>)>,
}

impl Copies {
    /// Adds one put to `unit` for each destination queue of `routed`. The message is routed again
    /// if a destination queue no longer exists.
    ///
    /// # Errors
    /// Fails if a destination queue refuses the message. No put is added in that case.
    pub(super) fn add(
        &mut self,
        handle: &Handle,
        routed: &mut Routed,
        putter: Option<&str>,
        unit: &mut Unit,
    ) -> Result<Verdict, ApiError> {
        let shared = &handle.shared;
        if shared.phase() == Phase::Cancelling {
            return Err(stopping());
        }
        handle.check_owner()?;
        shared.require_amqp()?;
        shared.add_amqp_mark(unit);
        if !routed.missing.is_empty() {
            shared.route_again(routed)?;
        }
        while !self.build_all(handle, routed, putter)? {
            shared.route_again(routed)?;
        }
        let mut verdict = Verdict::default();
        self.reservations.begin_message();
        for (queue, loss) in &routed.dropped {
            self.reservations.note_dropped_copy(queue, *loss);
        }
        for (mut put, queue, traced) in self.built.drain(..) {
            match shared.admit(&queue, &mut put, &mut self.reservations) {
                Admission::Missing if routed.is_resolved_at_commit() => {}
                Admission::OverShare if routed.publish.exchange.is_default() => {
                    verdict.rejected_by = Some(queue.name.clone());
                }
                Admission::OverShare => {
                    self.reservations
                        .note_dropped_copy(&queue.name, Loss::OverShare);
                }
                Admission::Reject(dead_letters) => {
                    verdict.rejected_by = Some(queue.name.clone());
                    unit.puts.extend(dead_letters);
                }
                // A deletion that has only just begun treats the copy like any put in flight.
                Admission::Accept | Admission::Missing => {
                    verdict.copies += 1;
                    self.placed.push((unit.puts.len(), queue));
                    self.traced.extend(traced);
                    unit.puts.push(put);
                }
            }
        }
        Ok(verdict)
    }

    /// Fills `self.built` with one put for each destination queue of `routed`.
    ///
    /// Returns `false` if the caller must route the message again, for example because a queue was
    /// deleted.
    fn build_all(
        &mut self,
        handle: &Handle,
        routed: &Routed,
        putter: Option<&str>,
    ) -> Result<bool, ApiError> {
        self.built.clear();
        for queue in &routed.queues {
            let count = self.built.len();
            if handle.shared.is_still_routed(routed, queue) {
                let built = self.build(handle, routed, queue, putter);
                built.map_err(|error| refused_by(routed, queue, error))?;
            }
            if self.built.len() == count && !routed.is_resolved_at_commit() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn build(
        &mut self,
        handle: &Handle,
        routed: &Routed,
        queue: &QueueName,
        putter: Option<&str>,
    ) -> Result<(), ApiError> {
        let shared = &handle.shared;
        shared.check_no_switch(queue)?;
        let mut route = match shared.route(queue) {
            Ok(route) => route,
            Err(_) if !shared.may_exist(queue) => return Ok(()),
            Err(error) => return Err(*error),
        };
        let mut request = PutRequest {
            queue: queue.clone(),
            body: routed.publish.body.clone(),
            options: routed.publish.options.clone(),
        };
        let has_own_expiry = request.options.expiry.is_some();
        route.extend_expiry_by_delay(&mut request.options);
        let is_unreported = shared.avoid_key_conflict(&routed.publish, &mut request);
        let of_repeat = handle.attributes_of_repeat(&request, &mut route)?;
        let attributes = of_repeat.as_deref().unwrap_or(&route.attributes);
        let (size, max) = (request.body.len() as u64, attributes.max_depth);
        check_takes(&route, attributes, size)?;
        // The store checks the depth too, but it would refuse all messages of the unit of work.
        let depth = route.queue.depth();
        // A declared length limit counts only ready messages, and refuses only its own copy.
        let is_declared_limit =
            || (route.queue.declaration()).is_some_and(|it| it.max_depth() == max);
        if depth >= max && request.options.idempotency_key.is_none() && !is_declared_limit() {
            let queue = route.queue.name.clone();
            shared.refused_for_room(&queue);
            return Err(CommitError::QueueFull { queue, depth, max }.into());
        }
        let traced = shared.tracer.as_ref().map(|tracer| {
            let sending = tracer.sending(&mut request.options.properties);
            (queue.clone(), size, sending)
        });
        crate::contract::reply::mark_client_put(&mut request);
        let (id, putter) = (shared.store.next_id(), putter.map(str::to_owned));
        let mut put = put::build(request, attributes, shared.now(), id, putter)?;
        if has_own_expiry {
            route.queue.keep_own_expiry(&mut put.header);
        }
        put.max_depth = Some(max);
        if is_unreported {
            self.unreported.insert(id);
        }
        route.address(&mut put);
        self.built.push((put, route.queue, traced));
        Ok(())
    }

    /// Starts committing `unit` to the store, and returns the pending commit. `unit` must be the
    /// unit of work that was passed to [`Self::add`].
    pub(super) fn submit(&mut self, handle: &Handle, mut unit: Unit) -> Commit {
        handle.shared.report_suspended_puts(&mut unit);
        self.began = handle.shared.trace_time();
        let commit = handle.shared.store.commit(unit);
        for (_, queue) in &self.placed {
            queue.wake_for_uncommitted();
        }
        commit
    }

    /// Commits `unit` and updates the publish metrics. Both complete even if the future is dropped
    /// while the commit is pending.
    ///
    /// Returns whether to tell the publisher that it sent a duplicate.
    pub(super) async fn commit(
        &mut self,
        handle: &Handle,
        unit: Unit,
    ) -> Result<bool, CommitError> {
        // Puts that are deduplicated by content are ignored. The publish is a duplicate if there
        // are other puts and all of them matched an earlier idempotency key.
        let is_reported = |put: &Put| !self.unreported.contains(&put.header.id);
        let places = self.placed.iter().map(|it| it.0);
        let reported =
            Vec::from_iter(places.filter(|it| unit.puts.get(*it).is_some_and(is_reported)));
        let commit = self.submit(handle, unit);
        let mut pending = PendingCopies {
            handle,
            copies: self,
            commit: None,
        };
        let result = pending.commit.insert(commit).await;
        pending.commit = None;
        let receipt = result?;
        let copies = std::mem::take(pending.copies);
        let is_repeat = |place: usize| receipt.puts.get(place).is_some_and(|it| it.repeated);
        let repeated = !reported.is_empty() && reported.into_iter().all(is_repeat);
        copies.committed(handle, &receipt);
        Ok(repeated)
    }

    /// Returns whether the caller must commit before adding more messages.
    pub(super) fn is_full(&self) -> bool {
        // Adding a message can make a queue discard messages. Each discard needs a metric update
        // after the commit, and the number of pending updates is limited.
        self.reservations.is_full()
    }

    /// Updates the metrics and alarms for messages that the destination queues discarded.
    ///
    /// Call this only when there is nothing to commit. After a commit, [`Self::committed`] calls
    /// it.
    pub(super) fn count_drops(&mut self, handle: &Handle) {
        handle.shared.count_committed(&mut self.reservations);
    }

    /// Stops waiting for `commit`, which continues in the background. The metrics for discarded
    /// messages are still updated when it completes.
    pub(super) fn abandon(mut self, handle: &Handle, commit: Commit) {
        if self.reservations.has_counts() {
            drop(PendingCopies {
                handle,
                copies: &mut self,
                commit: Some(commit),
            });
        }
    }

    /// Updates the metrics and emits trace spans for the published messages. Call it after their
    /// commit has succeeded.
    pub(super) fn committed(mut self, handle: &Handle, receipt: &Receipt) {
        self.count_drops(handle);
        let answer = |place: &usize| receipt.puts.get(*place).copied();
        let mut created = 0;
        for (place, queue) in &self.placed {
            if answer(place).is_some_and(|it| !it.repeated) {
                queue.count_puts(1);
                created += 1;
            }
        }
        let counts = &handle.shared.metrics.applications;
        counts.put.add(created);
        counts.repeated.add(self.placed.len() as u64 - created);
        if !self.traced.is_empty() {
            let answers = self.placed.iter().filter_map(|(place, _)| answer(place));
            handle.emit_put_spans(self.traced, self.began, &Ok(answers.collect()));
        }
    }
}

/// A drop guard that updates the publish metrics even if the publisher stops waiting for its
/// messages to be committed. On drop, it hands an unfinished commit to a background task.
struct PendingCopies<'a> {
    handle: &'a Handle,
    copies: &'a mut Copies,
    commit: Option<Commit>,
}

impl Drop for PendingCopies<'_> {
    fn drop(&mut self) {
        if let Some(commit) = self.commit.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (handle, copies) = (self.handle.clone(), std::mem::take(self.copies));
            runtime.spawn(async move {
                match commit.await {
                    Ok(receipt) => copies.committed(&handle, &receipt),
                    Err(error) => handle.shared.note_refusal(&error),
                }
            });
        }
    }
}

impl Handle {
    /// Updates the exchange's statistics after a publish, and returns the outcome for the
    /// publisher. `repeated` says whether the message was a duplicate.
    pub(super) fn published(&self, routed: Routed, verdict: Verdict, repeated: bool) -> Published {
        let publish = routed.publish;
        let is_routed = verdict.copies > 0 || verdict.rejected_by.is_some();
        self.shared.count_publish(&publish.exchange, is_routed);
        if let Some(queue) = verdict.rejected_by {
            return Published::Rejected(queue);
        }
        // As on RabbitMQ, a direct reply to a requester that has left is not returned.
        let is_direct_reply =
            publish.exchange.is_default() && publish.key.starts_with(DIRECT_REPLY);
        match is_routed || is_direct_reply {
            true => Published::Routed {
                queues: verdict.copies,
                repeated,
            },
            false => Published::Unroutable(Box::new(publish)),
        }
    }

    /// Converts the commit error of a publish to an API error. If one of the destination queues in
    /// `routed` caused the error, its name is shown only to callers who may see that queue.
    #[cold]
    pub(super) fn publish_error(&self, routed: Option<&Routed>, error: CommitError) -> ApiError {
        self.shared.note_refusal(&error);
        if let CommitError::KeyInDoubt { queue, .. } = &error
            && let Some(routed) = routed
            && !routed.publish.exchange.is_default()
        {
            let (problem, fix) = doubt_of_copy(&routed.publish.exchange);
            let advice = Advice {
                problem,
                suggestion: Some(Suggestion::Cause(queue.clone())),
                fix: fix.to_owned(),
            };
            return ApiError::with_advice(Code::DuplicateKey, advice);
        }
        let queue = match &error {
            CommitError::UnknownQueue(queue)
            | CommitError::QueueFull { queue, .. }
            | CommitError::KeyReused { queue, .. }
            | CommitError::ShareFull { queue, .. } => Some(queue.clone()),
            _ => None,
        };
        match routed.zip(queue) {
            Some((routed, queue)) => refused_by(routed, &queue, error.into()),
            None => error.into(),
        }
    }
}

/// Removes a deleted queue from the destinations of a routed message. Returns whether the queue was
/// one of them.
pub(super) fn forget_queue(routed: &mut Routed, queue: &QueueName) -> bool {
    let before = routed.queues.len();
    routed.queues.retain(|it| it != queue);
    let had_queue = routed.queues.len() < before;
    if had_queue {
        routed.missing.push(queue.clone());
    }
    had_queue
}

/// Converts an error from `queue` into an error for a client that published to an exchange.
///
/// The queue's name is shown only to callers who may see that queue. For the default exchange the
/// error is unchanged, because the publisher named the queue itself.
#[cold]
pub(super) fn refused_by(routed: &Routed, queue: &QueueName, error: ApiError) -> ApiError {
    let exchange = &routed.publish.exchange;
    if exchange.is_default() {
        return error;
    }
    let Some((problem, fix)) = refusal_of_copy(exchange, error.code) else {
        return error;
    };
    let advice = Advice {
        problem,
        suggestion: Some(Suggestion::Cause(queue.clone())),
        fix: fix.to_owned(),
    };
    ApiError::with_advice(error.code, advice)
}
