//! Applies what clients decide about the messages that they hold.
//!
//! Most returns only change memory and take effect at once. Everything else is written in as few
//! units of work as possible. A unit is retried after a temporary refusal, unless it only removes
//! automatically acknowledged messages. After any other refusal, its messages go back to their
//! queues.

mod refusals;

use std::collections::VecDeque;
use std::sync::Arc;

use oncue_core::canary::canary;
use oncue_core::code::Code;
use oncue_core::lineage::{Event, EventKind};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, Settle, Unit};
use oncue_store::Commit;

use super::consumer::{Consumer, ConsumerPause};
use super::held::Held;
use super::mailbox::Mailbox;
use super::subscribers::{Handover, Subscribers};
use super::verdict::{Verdict, decide};
use crate::contract::consumer::ConsumerEvent;
use crate::contract::error::ApiError;
use crate::observe::metrics::By;
use crate::observe::traces::consumer::ConsumerAction;
use crate::queues::consumer_trace::ConsumerStep;
use crate::queues::declared::Reservations;
use crate::queues::{ManagerState, Settler};

/// The limit on the number of operations in one commit. Each settled message and each new dead
/// letter counts as one operation. Once the limit is reached, the remaining messages are settled in
/// a later commit.
const UNIT_MESSAGES: usize = 10_000;

/// The limit on the total body size of the dead letters in one commit, in bytes.
///
/// Rejecting a message can copy it to a dead-letter exchange. Once these copies reach the limit,
/// the remaining messages are settled in a later commit.
const UNIT_BYTES: u64 = 16 << 20;

/// A batch of message outcomes from one client, such as acknowledgements and rejections, that is
/// being committed to the store.
pub(crate) struct Settlement {
    shared: Arc<ManagerState>,
    mailbox: Arc<Mailbox>,
    /// The messages that have yet to be submitted to the store, each with its outcome, such as an
    /// acknowledgement.
    waiting: VecDeque<(Held, Verdict)>,
    /// The messages in the unit of work that is being committed. Each has the client's outcome,
    /// such as an acknowledgement, and the resulting store operation.
    submitted: Vec<(Held, Verdict, Disposition)>,
    /// The space reserved on length-limited queues for the dead letters that the current unit of
    /// work creates.
    reservations: Reservations,
    /// Whether the current unit of work creates new messages. It does so when it copies a message
    /// to a dead-letter exchange.
    has_puts: bool,
    /// Whether the commit is stalled, meaning that it failed with a temporary error and is being
    /// retried.
    is_stalled: bool,
    /// Whether the client is waiting for the commit, and so can be notified if retries delay it.
    is_awaited: bool,
    /// The queue whose failed deletion revoked one of these deliveries, if any.
    ///
    /// The message is still on that queue, so the client's acknowledgement or rejection cannot be
    /// honored.
    evicted_from: Option<QueueName>,
    /// Guards that pause all deliveries from a queue until its requeued messages are committed, so
    /// that later messages cannot overtake them.
    ///
    /// A guard is taken only if the queue has no consumers left, or if the requeueing consumer is
    /// exclusive or the single active consumer. Otherwise, only that consumer is paused.
    handovers: Vec<Handover>,
    /// One guard for each consumer that has requeued a message. The consumer receives nothing until
    /// the requeue is committed, so that later messages cannot overtake the requeued one.
    pauses: Vec<ConsumerPause>,
    began: u64,
}

impl Settlement {
    /// Starts settling a batch of messages with the outcomes in `verdicts`. Outcomes that need no
    /// write to the store take effect immediately. The others, such as acknowledgements, are kept
    /// for a later commit.
    pub(crate) fn begin(
        shared: &Arc<ManagerState>,
        mailbox: &Arc<Mailbox>,
        mut verdicts: Vec<(Held, Verdict)>,
    ) -> Self {
        // Each queue is locked once, so no consumer sees only a part of what comes back to it.
        verdicts.sort_by(|a, b| a.0.queue().cmp(b.0.queue()));
        let mut settlement = Self {
            shared: Arc::clone(shared),
            mailbox: Arc::clone(mailbox),
            waiting: VecDeque::with_capacity(verdicts.len()),
            submitted: Vec::new(),
            reservations: Reservations::default(),
            has_puts: false,
            is_stalled: false,
            is_awaited: true,
            evicted_from: None,
            handovers: Vec::new(),
            pauses: Vec::new(),
            began: shared.trace_time(),
        };
        let (mut verdicts, mut touched) = (VecDeque::from(verdicts), Touched::default());
        let mut ended = Vec::new();
        while let Some((first, _)) = verdicts.front() {
            let subscribers = Arc::clone(&first.subscribers);
            settlement.sort(&subscribers, &mut verdicts, &mut ended);
            touched.add(&subscribers);
        }
        // A message that returns through a commit keeps its credit until it is back. Otherwise the
        // next message would overtake it.
        let leaving = settlement.waiting.iter().filter(|it| it.1.is_final());
        mailbox.restore_shared_credit(ended.iter().chain(leaving.map(|it| &it.0)));
        mailbox.forget(ended.len());
        touched.dispatch(shared);
        settlement
    }

    /// Pops and processes the leading entries of `verdicts` that belong to the queue of
    /// `subscribers`.
    ///
    /// Entries that need a store write are saved for a later commit. The others take effect
    /// immediately, and their messages are appended to `ended`.
    fn sort(
        &mut self,
        subscribers: &Arc<Subscribers>,
        verdicts: &mut VecDeque<(Held, Verdict)>,
        ended: &mut Vec<Held>,
    ) {
        let (shared, queue) = (&self.shared, &subscribers.queue);
        let (mut state, mut released) = (subscribers.state.lock(), Vec::new());
        let is_here = |it: &mut (Held, Verdict)| Arc::ptr_eq(&it.0.subscribers, subscribers);
        let mut must_pause = false;
        while let Some((held, verdict)) = verdicts.pop_front_if(is_here) {
            let sequence = held.id.sequence;
            // The deletion takes the message back. A return would count against the length limit.
            let is_abandoned = !verdict.is_written(&held) && queue.is_deleting();
            let is_current = !is_abandoned && state.end_hold(&held);
            // Under the queue's lock, so that the consumer has its turn at what it returns.
            if !is_current || verdict.is_final() || !verdict.is_written(&held) {
                held.restore_own_credit();
            }
            if !is_current {
                if verdict.is_final() && !queue.is_gone() && !queue.is_deleting() {
                    self.evicted_from = Some(queue.name.clone());
                }
                ended.push(held);
                continue;
            }
            if verdict.is_final() {
                state.redeliveries.forget(sequence);
            } else if let Some(past) = verdict.past(&held)
                && !canary("return-not-flagged")
            {
                state.redeliveries.remember(sequence, past, queue.depth());
                if matches!(verdict, Verdict::Return | Verdict::Lost { .. }) {
                    shared.consumers.returned.add(1);
                    let repeated = &shared.consumers.repeated_returns;
                    repeated.note(&queue.name, held.id, past.returns, shared.now());
                }
            }
            if verdict.is_written(&held) {
                let consumer = held.consumer.as_deref();
                must_pause |= !verdict.is_final()
                    && (state.is_empty() || consumer.is_some_and(Consumer::excludes_others));
                let returner = held.consumer.as_ref().filter(|_| !verdict.is_final());
                self.pauses.extend(returner.map(ConsumerPause::begin));
                self.waiting.push_back((held, verdict));
            } else {
                released.push(sequence);
                ended.push(held);
            }
        }
        if state.is_empty() && queue.is_quorum() {
            // The deliveries kept the queue in use, so its `x-expires` period starts now.
            shared.renew_for_get(queue, 0);
        }
        state.trim();
        subscribers.release(shared, released);
        drop(state);
        if must_pause {
            self.handovers.push(Handover::begin(subscribers, shared));
        }
    }

    /// Commits the acknowledgements and other outcomes that need a store write, in a background
    /// task.
    ///
    /// If `is_awaited` is true, [`Mailbox::poll_settled`] stays pending until the commits have
    /// finished.
    pub(crate) fn submit(mut self, is_awaited: bool) {
        if self.waiting.is_empty() {
            return;
        }
        self.is_awaited = is_awaited;
        let mailbox = Arc::clone(&self.mailbox);
        if is_awaited {
            mailbox.begin_settling();
        }
        // The first unit is submitted here, so that settlements are committed in order.
        let mut commit = self.commit_next();
        (mailbox.spawn)(Box::pin(async move {
            loop {
                let result = match commit {
                    Ok(commit) => commit.await.map(drop).map_err(|error| {
                        self.shared.note_refusal(&error);
                        ApiError::from(error)
                    }),
                    Err(error) => Err(error),
                };
                let code = result.as_ref().err().map(|error| error.code);
                if self.prepare_retry(code, false).await {
                    commit = self.commit_next();
                    continue;
                }
                let lacks_room = matches!(code, Some(Code::StoreFull | Code::StoreBusy));
                if ((lacks_room && self.has_puts) || code == Some(Code::QueueMoving))
                    && let Some(unit) = self.rescue_unit()
                {
                    commit = Ok(self.shared.store.commit(unit));
                    continue;
                }
                if result.is_err() {
                    self.back_off();
                }
                self.complete(result.is_ok());
                if let Err(error) = result {
                    self.mailbox.report(ConsumerEvent::Failed(error));
                }
                if self.waiting.is_empty() {
                    break;
                }
                commit = self.commit_next();
            }
            if is_awaited {
                self.mailbox.end_settling();
            }
        }));
    }

    /// Unpauses the consumers that were waiting for their requeues to commit.
    ///
    /// Adds their queues to `touched`, so that the caller can restart deliveries.
    fn resume_consumers(&mut self, touched: &mut Touched) {
        for pause in self.pauses.drain(..) {
            touched.add(pause.subscribers());
        }
    }

    fn commit_next(&mut self) -> Result<Commit, ApiError> {
        let unit = self.next_unit(UNIT_MESSAGES)?;
        Ok(self.shared.store.commit(unit))
    }

    /// Builds a single unit of work from all pending acknowledgements, rejections and requeues, so
    /// that they commit atomically.
    ///
    /// The caller must commit the unit. Afterwards, or after any error, it must call
    /// [`Self::complete`].
    pub(crate) fn whole_unit(&mut self) -> Result<Unit, ApiError> {
        if let Some(queue) = &self.evicted_from {
            let text = format!(
                "the transaction was rolled back, because a failed attempt to delete queue \
                 \"{queue}\" revoked a delivery that the transaction acknowledges or rejects. \
                 Receive the message again"
            );
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        let unit = self.next_unit(usize::MAX)?;
        if !self.waiting.is_empty() {
            let text = format!(
                "the transaction would dead-letter more than {UNIT_BYTES} bytes of messages; \
                 commit more often"
            );
            return Err(ApiError::new(Code::UnitTooLarge, text));
        }
        Ok(unit)
    }

    fn next_unit(&mut self, max_messages: usize) -> Result<Unit, ApiError> {
        let count = self.waiting.len().min(max_messages);
        let mut unit = Unit {
            owner: Some(self.shared.consumers_owner()),
            settles: Vec::with_capacity(count),
            ..Unit::default()
        };
        self.submitted.reserve(count);
        let mut bytes = 0;
        while unit.settles.len() + unit.puts.len() < max_messages
            && bytes < UNIT_BYTES
            && let Some((held, verdict)) = self.waiting.front_mut()
        {
            let puts = unit.puts.len();
            let disposition = decide(
                &self.shared,
                held,
                *verdict,
                &mut unit,
                &mut self.reservations,
            )?;
            let new = unit.puts.iter().skip(puts);
            bytes += new.map(|put| put.header.size).sum::<u64>();
            unit.settles.push(Settle {
                queue: held.queue().clone(),
                sequence: held.id.sequence,
                disposition: disposition.clone(),
            });
            if let Some((held, verdict)) = self.waiting.pop_front() {
                self.submitted.push((held, verdict, disposition));
            }
        }
        self.has_puts = !unit.puts.is_empty();
        Ok(unit)
    }

    /// Records the result of the current unit of work. After a failure, all messages that have not
    /// been committed go back to their queues.
    pub(crate) fn complete(&mut self, is_committed: bool) {
        if is_committed {
            self.shared.count_committed(&mut self.reservations);
        }
        self.reservations = Reservations::default();
        if std::mem::take(&mut self.is_stalled) {
            self.mailbox.end_stall();
        }
        let submitted = std::mem::take(&mut self.submitted);
        let (mut returned, mut touched) = (Vec::new(), Touched::default());
        let mut count = submitted.len();
        if is_committed {
            let now = self.shared.now();
            for (held, verdict, disposition) in submitted {
                self.record(&held, verdict, &disposition, now);
                returned.extend((!verdict.is_final()).then_some(held));
            }
        } else {
            count += self.waiting.len();
            let submitted = submitted.into_iter().map(|it| (it.0, it.1));
            for (held, verdict) in submitted.chain(std::mem::take(&mut self.waiting)) {
                self.give_back(&held, verdict);
                returned.extend((!verdict.is_final()).then_some(held));
            }
        }
        self.mailbox.forget(count);
        if !returned.is_empty() {
            returned.iter().for_each(Held::restore_own_credit);
            self.mailbox.restore_shared_credit(returned.iter());
            returned.iter().for_each(|it| touched.add(&it.subscribers));
        }
        if self.waiting.is_empty() {
            self.resume_consumers(&mut touched);
            self.handovers.clear();
        }
        touched.dispatch(&self.shared);
        self.mailbox.wake_if_passed_over();
    }

    fn give_back(&self, held: &Held, verdict: Verdict) {
        if canary("refused-ack-keeps-message") {
            return;
        }
        let (subscribers, sequence) = (&held.subscribers, held.id.sequence);
        if held.owes_dead_letter(verdict) {
            held.save_from_deletion();
        }
        let mut state = subscribers.state.lock();
        let (past, depth) = (verdict.past(held), subscribers.queue.depth());
        state
            .redeliveries
            .remember(sequence, past.unwrap_or_default(), depth);
        subscribers.release(&self.shared, vec![sequence]);
    }

    /// Updates the metrics, history and trace of a message after its outcome, such as an
    /// acknowledgement, has been committed.
    fn record(&self, held: &Held, verdict: Verdict, disposition: &Disposition, now: Timestamp) {
        let (shared, queue) = (&self.shared, &held.subscribers.queue);
        queue.settled([held.id.sequence]);
        if verdict == Verdict::Ack {
            queue.note_success();
            let event = Event::once(EventKind::Acknowledged, now, None);
            let has_failed = held.attempts.backout_count > 0 || !held.is_on_origin();
            shared.history.note_end(&held.history, has_failed, event);
        } else if queue.declared.is_some()
            && matches!(disposition, Disposition::Remove | Disposition::Move { .. })
        {
            queue.note_failure();
        }
        shared
            .consumers
            .rejected
            .add(u64::from(verdict == Verdict::Reject));
        // A declared queue has counted the messages that it discarded.
        let is_discarded = verdict != Verdict::Ack && *disposition == Disposition::Remove;
        if !is_discarded {
            shared.metrics.settled(By::Application, disposition);
        }
        let Some(message) = held.summary.as_deref() else {
            return;
        };
        if verdict != Verdict::Ack && !is_discarded {
            shared.remember(&queue.name, message, disposition, Settler::Consumer);
        }
        let step = ConsumerStep {
            queue: &queue.name,
            message,
            step: match verdict {
                Verdict::Ack => ConsumerAction::Ack,
                _ => ConsumerAction::Nack,
            },
            disposition: Some(disposition),
            began: self.began,
            caller: None,
        };
        step.emit(shared);
    }
}

/// The queues on which delivery must be attempted again, because messages were requeued or
/// consumers can now accept more messages.
#[derive(Default)]
struct Touched(Vec<Arc<Subscribers>>);

impl Touched {
    fn add(&mut self, subscribers: &Arc<Subscribers>) {
        if !self.0.last().is_some_and(|it| Arc::ptr_eq(it, subscribers)) {
            self.0.push(Arc::clone(subscribers));
        }
    }

    fn dispatch(mut self, shared: &ManagerState) {
        if canary("credit-wakes-no-consumer") {
            return;
        }
        self.0.sort_by(|a, b| a.queue.name.cmp(&b.queue.name));
        self.0.dedup_by(|a, b| Arc::ptr_eq(a, b));
        for subscribers in self.0 {
            subscribers.dispatch(shared);
        }
    }
}
