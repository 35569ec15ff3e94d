//! Settles several leases, and puts messages, in one unit of work.

use oncue_core::backout::Trouble;
use oncue_core::code::Code;
use oncue_core::declared::DeathReason;
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, LeaseToken, Put, PutAnswer, Settle, Unit};
use oncue_store::StoreError;

use super::handle::Leases;
use super::leases::{MAX_GET, MAX_REASON};
use super::messages::ClaimedMessages;
use crate::contract::consumer::Outcome;
use crate::contract::error::ApiError;
use crate::contract::port::PutRequest;
use crate::observe::metrics::By;
use crate::observe::traces::consumer::ConsumerAction;
use crate::queues::Settler;
use crate::queues::consumer_trace::ConsumerStep;
use crate::queues::declared::Reservations;
use crate::queues::lease_end::consumer_failed;
use crate::queues::pending::settlement;

/// The maximum number of leased messages that one request may acknowledge, return or reject. It
/// equals the number that one get can return.
pub const MAX_SETTLED: usize = MAX_GET as usize;

/// The maximum total size, in bytes, of the messages that one batch of acknowledgements and
/// rejections may send to dead-letter exchanges.
const MAX_DEAD_LETTER_BYTES: u64 = 64 << 20;

/// A request to settle leases and to put messages, all or nothing.
#[derive(Debug, Default)]
pub struct LeaseSettlement {
    /// From 1 to [`MAX_SETTLED`] different leases, each with what becomes of its message.
    pub leases: Vec<(LeaseToken, Outcome)>,
    /// The reason that is recorded with each rejected message.
    pub reason: Option<String>,
    pub puts: Vec<PutRequest>,
}

/// A leased message, and the outcome that is about to be committed for it. The message's body is
/// not kept.
struct Settled {
    queue: QueueName,
    message: Message,
    outcome: Outcome,
    disposition: Disposition,
}

impl Leases<'_> {
    /// Acknowledges, returns or rejects leased messages and puts new messages, in one atomic
    /// commit. Returns the result of each put.
    ///
    /// This method is not cancel safe. Dropping the future lets other requests change the leases
    /// while the commit is still running.
    ///
    /// # Errors
    /// `unknown-lease` if any lease has ended, `invalid-parameter` for a lease that is given twice,
    /// or the errors of a put. Nothing is changed then.
    pub async fn settle(
        self,
        mut request: LeaseSettlement,
        putter: Option<String>,
    ) -> Result<Vec<PutAnswer>, ApiError> {
        let began = self.shared.trace_time();
        let mut locks = Vec::new();
        for token in lock_order(&request.leases)? {
            locks.push(self.handle.lease_locks.lock(token).await);
        }
        // Declared after the locks, so that the messages are released before they are unlocked.
        let mut held = ClaimedMessages::new(self.handle);
        let mut unit = settlement(held.owner, Vec::new());
        let puts = std::mem::take(&mut request.puts);
        let mut reservations = Reservations::default();
        let settled = self.decide(&request, &mut held, &mut unit, &mut reservations);
        let settled = settled.map_err(|error| self.refusal(error))?;
        let answers = self.commit_with_puts(unit, puts, putter).await?;
        held.settled();
        self.shared.count_committed(&mut reservations);
        for one in &settled {
            self.record(one, began);
        }
        Ok(answers)
    }

    /// Adds the acknowledgements, returns and rejections in `request` to `unit`. Each message is
    /// locked against other operations, and recorded in `held`.
    fn decide(
        self,
        request: &LeaseSettlement,
        held: &mut ClaimedMessages<'_>,
        unit: &mut Unit,
        reservations: &mut Reservations,
    ) -> Result<Vec<Settled>, ApiError> {
        let mut settled = Vec::with_capacity(request.leases.len());
        // Every lease is checked before any rejection is counted as a failure.
        for &(token, outcome) in &request.leases {
            let (queue, mut message) = match self.shared.store.take_leased(held.owner, token) {
                Err(StoreError::UnknownLease) if request.leases.len() > 1 => {
                    return Err(unknown_lease(token));
                }
                taken => taken?,
            };
            held.places
                .push((queue.clone(), message.header.id.sequence));
            message.body = bytes::Bytes::new().into();
            let disposition = match outcome {
                Outcome::Return => Disposition::Requeue(message.attempts),
                Outcome::Ack | Outcome::Reject => Disposition::Remove,
            };
            settled.push(Settled {
                queue,
                message,
                outcome,
                disposition,
            });
        }
        for one in &mut settled {
            if one.outcome == Outcome::Reject {
                one.disposition =
                    self.reject(one, request.reason.as_deref(), unit, reservations)?;
            }
            unit.settles.push(Settle {
                queue: one.queue.clone(),
                sequence: one.message.header.id.sequence,
                disposition: one.disposition.clone(),
            });
        }
        Ok(settled)
    }

    fn reject(
        self,
        one: &Settled,
        reason: Option<&str>,
        unit: &mut Unit,
        reservations: &mut Reservations,
    ) -> Result<Disposition, ApiError> {
        let queue = self.handle.queue_state(&one.queue)?;
        // Unlike AMQP's rejection, this one promises a dead letter even without an exchange for it.
        let has_exchange =
            (queue.declaration()).is_some_and(|it| it.arguments.dead_letter_exchange.is_some());
        if !has_exchange {
            let why = reason.unwrap_or("rejected by the consumer");
            let trouble = Trouble::Rejected(why[..why.floor_char_boundary(MAX_REASON)].to_owned());
            let moved = consumer_failed(self.shared, &one.queue, &one.message, &trouble, None);
            return Ok(moved.unwrap_or(Disposition::Requeue(one.message.attempts)));
        }
        if unit.puts.iter().map(|put| put.header.size).sum::<u64>() > MAX_DEAD_LETTER_BYTES {
            let text = format!(
                "the request would dead-letter more than {MAX_DEAD_LETTER_BYTES} bytes of \
                 messages; split it into smaller requests"
            );
            return Err(ApiError::new(Code::UnitTooLarge, text));
        }
        let found = self.shared.store.find(&one.queue, one.message.header.id)?;
        let message = found.ok_or(StoreError::Gone)?.message;
        let cause = DeathReason::Rejected;
        if let Some(kept) = self.shared.keep_unaccepted(&one.queue, &message, cause) {
            return Ok(kept);
        }
        self.shared
            .discard(&queue, &message, cause, unit, reservations)?;
        Ok(Disposition::Remove)
    }

    async fn commit_with_puts(
        self,
        unit: Unit,
        puts: Vec<PutRequest>,
        putter: Option<String>,
    ) -> Result<Vec<PutAnswer>, ApiError> {
        if puts.is_empty() {
            let committed = self.shared.store.commit(unit).await;
            return committed
                .map(|_| Vec::new())
                .map_err(|error| self.refusal(error));
        }
        let (dead_letters, mut settlement) = (unit.puts.len(), Some(unit));
        let join = move |_: &mut Put, unit: &mut Unit| {
            if let Some(settlement) = settlement.take() {
                (unit.owner, unit.settles) = (settlement.owner, settlement.settles);
                unit.puts.extend(settlement.puts);
            }
        };
        let mut answers = self.handle.put_amended(puts, putter, join).await?;
        Ok(answers.split_off(dead_letters.min(answers.len())))
    }

    /// Updates the metrics, history and trace for a leased message, after its acknowledgement,
    /// return or rejection has been committed.
    fn record(self, one: &Settled, began: u64) {
        let (shared, id) = (self.shared, one.message.header.id);
        if let Some(queue) = shared.queue_state(&one.queue) {
            queue.settled([id.sequence]);
            match one.outcome {
                Outcome::Ack => queue.note_success(),
                Outcome::Return => shared.consumers.note_returned(&queue, id, shared.now()),
                // Any other rejection was counted when its dead letter was built.
                Outcome::Reject if queue.has_dead_letter_exchange() => queue.note_failure(),
                Outcome::Reject => {}
            }
        }
        // A declared queue has counted the messages that it discarded.
        if one.outcome == Outcome::Ack || one.disposition != Disposition::Remove {
            shared.metrics.settled(By::Application, &one.disposition);
            shared.remember(
                &one.queue,
                &one.message,
                &one.disposition,
                Settler::Consumer,
            );
        }
        let step = ConsumerStep {
            queue: &one.queue,
            message: &one.message,
            step: match one.outcome {
                Outcome::Ack => ConsumerAction::Ack,
                Outcome::Return => ConsumerAction::Release,
                Outcome::Reject => ConsumerAction::Nack,
            },
            disposition: Some(&one.disposition),
            began,
            caller: self.handle.caller,
        };
        step.emit(shared);
    }
}

/// Returns the leases in ascending order. Requests that lock in one order cannot deadlock.
fn lock_order(leases: &[(LeaseToken, Outcome)]) -> Result<Vec<LeaseToken>, ApiError> {
    let mut tokens: Vec<_> = leases.iter().map(|(token, _)| *token).collect();
    tokens.sort_unstable();
    tokens.dedup();
    let text = match leases.len() {
        count if !(1..=MAX_SETTLED).contains(&count) => {
            format!("the request has {count} leases, but must have from 1 to {MAX_SETTLED}")
        }
        count if tokens.len() < count => {
            "the request lists the same lease twice; list each lease only once".to_owned()
        }
        _ => return Ok(tokens),
    };
    Err(ApiError::new(Code::InvalidParameter, text))
}

fn unknown_lease(LeaseToken(token): LeaseToken) -> ApiError {
    let text = format!(
        "lease {token:032x} was already completed, has expired, or never existed, so nothing was \
         changed"
    );
    ApiError::new(Code::UnknownLease, text)
}
