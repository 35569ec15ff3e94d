//! Decides what happens to a message after a failed attempt: retry now, retry later, move it to a
//! backout or dead-letter queue, or park it.
//!
//! This is the only place that charges a message, which means counting a failed attempt against it.
//! No message is deleted because a limit was reached. The last resort is to park the message, which
//! keeps it on its queue without delivering it. The module only decides. The caller checks whether
//! queues have room, and [`crate::unit_of_work`] applies the decision.

mod unit;

pub use self::unit::{Blame, UnitLimit, after_failed_unit, blame, charged_by_interruption};
use crate::canary::canary;
use crate::channel::envelope;
use crate::definition::{QueueAttributes, Retry, Usage};
use crate::message::{Attempts, DeadLetter, DeadLetterReason, Message};
use crate::names::{ProcessName, QueueName};
use crate::outcome::{CallEnd, Failure, Outcome};
use crate::time::{Millis, Timestamp};
use crate::trigger::TaskId;
use crate::trigger::gate::doubled;
use crate::unit_of_work::{Disposition, Wait};

/// The way in which an attempt to process a message failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The handler returned an error, trapped or exceeded a limit. This counts as a failed attempt.
    Failed {
        /// The kind of failure.
        outcome: Outcome,
        /// The retry delay that the handler requested, in milliseconds.
        after: Option<Millis>,
        /// The handler's error message, or the description of the trap.
        detail: String,
        /// WebAssembly backtrace.
        backtrace: Option<String>,
    },
    /// The handler rejected the message permanently, with this reason.
    Rejected(String),
    /// The handler deferred the message by this many milliseconds.
    Deferred(Millis),
    /// An external consumer returned the message with a negative acknowledgement, with this reason.
    Nack(String),
    /// An external consumer's lease on the message expired.
    LeaseExpired,
    /// The host crashed while the message was being processed.
    Interrupted {
        /// Whether this message is blamed for the crash, which then counts as a failed attempt. See
        /// [`charged_by_interruption`].
        charged: bool,
    },
    /// The message returns to its queue without a failed attempt being counted. The failure was
    /// caused by the host or by another message in the same unit of work.
    Released,
}

impl Trouble {
    /// Returns how a handler call failed, or `None` if it succeeded.
    #[must_use]
    pub fn of(end: &CallEnd) -> Option<Self> {
        match end {
            CallEnd::Ok => None,
            CallEnd::Failed(Failure::Retry { reason, after }) => Some(Self::Failed {
                outcome: Outcome::Retry,
                after: *after,
                detail: reason.clone(),
                backtrace: None,
            }),
            CallEnd::Failed(Failure::Reject(reason)) => Some(Self::Rejected(reason.clone())),
            CallEnd::Failed(Failure::Defer(after)) => Some(Self::Deferred(*after)),
            // Some outcomes, such as a state conflict, do not count as a failed attempt.
            CallEnd::Stopped { outcome, .. } if !outcome.is_charged() => Some(Self::Released),
            CallEnd::Stopped {
                outcome,
                detail,
                backtrace,
            } => Some(Self::Failed {
                outcome: *outcome,
                after: None,
                detail: detail.clone(),
                backtrace: backtrace.clone(),
            }),
            CallEnd::HostFailed(_) => Some(Self::Released),
        }
    }
}

/// The handler and task that failed to process a message, for its dead-letter record.
#[derive(Clone, Debug, Default)]
pub struct Culprit {
    /// The process name, or `None` for an external consumer.
    pub process: Option<ProcessName>,
    /// Digest of the component version.
    pub digest: Option<String>,
    pub task: Option<TaskId>,
    /// The last part of the output that the failed task wrote to stderr.
    pub log_tail: Option<String>,
}

/// Whether each possible destination of a failed message exists and has room for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Whether the queue's backout queue can accept the message.
    pub backout_queue: bool,
    /// Whether the dead-letter queue can accept the message.
    pub dead_letter_queue: bool,
}

/// The inputs for deciding what happens to one failed message.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    /// The queue that the message was taken from.
    pub queue: &'a QueueName,
    /// The attributes of the message's queue.
    pub attributes: &'a QueueAttributes,
    /// The message's attempt counts before this attempt.
    pub attempts: Attempts,
    /// The handler and task that failed.
    pub culprit: &'a Culprit,
    /// Whether the backout queue and the dead-letter queue have room for the message.
    pub room: Room,
    /// The current time.
    pub now: Timestamp,
    /// Random bits for the jitter of the retry delay. Messages that must be retried together share
    /// this value, so that they get the same delay.
    pub random: u64,
}

/// The action to take for a failed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Return the message to its queue unchanged. Nothing is written to the store.
    Release,
    /// Apply this [`Disposition`], which retries the message, moves it to another queue, or
    /// suspends its delivery. It is written to the store in the same commit as the failure.
    Settle(Disposition),
}

impl Decision {
    /// Carries the earlier failure history of `message` into this decision, if the decision
    /// dead-letters the message again. See [`inheriting`].
    #[must_use]
    pub fn inheriting(self, message: &Message) -> Self {
        match self {
            Self::Release => Self::Release,
            Self::Settle(disposition) => Self::Settle(inheriting(disposition, message)),
        }
    }

    /// Returns whether the decision is to park the message. A parked message stays on its queue,
    /// undelivered, and needs an operator's attention.
    #[must_use]
    pub fn is_parked(&self) -> bool {
        matches!(self, Self::Settle(Disposition::Park(_)))
    }
}

/// Carries the earlier failure history of `message` into `disposition`, if the disposition
/// dead-letters the message again.
///
/// Parks the message instead if it must stay on the dead-letter queue with its record. That is so
/// if it [blocks its group](blocks_group), has expired or was never put to its destination, because
/// it could then be delivered out of order, too late or too early.
#[must_use]
pub fn inheriting(mut disposition: Disposition, message: &Message) -> Disposition {
    if let Disposition::Move {
        record: Some(record),
        attempts,
        ..
    } = &mut disposition
        && let Some(earlier) = &message.dead_letter
    {
        let header = &message.header;
        let has_group = header.group.is_some() || envelope::group(header).is_some();
        let is_blocker = has_group && blocks_group(earlier);
        let must_stay = is_blocker || earlier.expired || earlier.pending.is_some();
        if must_stay && record.queue.is_dead_letter() {
            return Disposition::Park(*attempts);
        }
        record.inherit(earlier);
    }
    disposition
}

/// Returns whether a message with this `record` keeps a channel from delivering the rest of its
/// group while it is on the dead-letter queue.
#[must_use]
pub fn blocks_group(record: &DeadLetter) -> bool {
    use DeadLetterReason::{HopLimit, NotPermitted, Undeliverable};

    // A message that was redriven and then failed in a handler was already delivered in order.
    matches!(record.reason, Undeliverable | NotPermitted | HopLimit)
        && !record.expired
        && !record.resent
}

/// Decides what happens to one message after its attempt failed.
#[must_use]
pub fn after_failure(case: &Case<'_>, trouble: &Trouble) -> Decision {
    let attempts = case.attempts;
    match trouble {
        Trouble::Released => Decision::Release,
        Trouble::Failed {
            outcome,
            after,
            detail,
            backtrace,
        } => {
            let reason = DeadLetterReason::Backout(*outcome);
            charge(
                case,
                attempts,
                reason,
                (detail, backtrace.as_deref()),
                Delay::Retry(*after),
            )
        }
        Trouble::Rejected(reason) => {
            let charged = charged(attempts);
            leave(case, charged, DeadLetterReason::Rejected, (reason, None))
        }
        Trouble::Deferred(after) => defer(case, *after),
        Trouble::Nack(reason) => {
            let delay = Delay::Retry(None);
            charge(
                case,
                attempts,
                DeadLetterReason::Consumer,
                (reason, None),
                delay,
            )
        }
        Trouble::LeaseExpired => {
            // No retry delay, because the message already waited for the whole lease.
            let detail = "the lease expired before the consumer acknowledged the message";
            charge(
                case,
                attempts,
                DeadLetterReason::Consumer,
                (detail, None),
                Delay::AtOnce,
            )
        }
        Trouble::Interrupted { charged } => {
            let interrupted_count = attempts.interrupted_count.saturating_add(1);
            let attempts = Attempts {
                interrupted_count,
                ..attempts
            };
            if !*charged && !canary("first-crash-charged") {
                return Decision::Settle(Disposition::Requeue(attempts));
            }
            let reason = DeadLetterReason::Backout(Outcome::Interrupted);
            let detail = "the host crashed more than once while this message was in flight; every \
                crash after the first counts as a failed attempt";
            // A delay would let later messages overtake this one, although its handler has not
            // failed.
            charge(case, attempts, reason, (detail, None), Delay::AtOnce)
        }
    }
}

/// Returns a disposition that retries a failed message later, without counting a failed attempt.
///
/// The message waits for its normal retry delay, but for at least `pause`.
#[must_use]
pub fn uncharged(
    case: &Case<'_>,
    trouble: &Trouble,
    pause: Millis,
    attempts: Attempts,
) -> Disposition {
    let wait = match trouble {
        Trouble::Failed {
            after: Some(after), ..
        } => case.attributes.defer_max_age.min(*after),
        _ => retry_delay(
            case.attributes.retry,
            case.attempts.backout_count,
            case.random,
        ),
    };
    Disposition::Later {
        until: case.now.after(wait.max(pause)),
        wait: Wait::Retry,
        attempts,
    }
}

/// Decides where a parked message goes. A message is parked when it has failed for good but neither
/// a backout queue nor the dead-letter queue has room.
///
/// Returns the move to one of those queues, or `None` if there is still no room. The move does not
/// count as another failed attempt.
#[must_use]
pub fn from_parked(case: &Case<'_>) -> Option<Disposition> {
    let reason = DeadLetterReason::Backout(Outcome::BackedOut);
    let detail = "the message failed earlier, when no backout or dead-letter queue could accept \
        it; it stayed parked (undelivered) on its queue until this move";
    match leave(case, case.attempts, reason, (detail, None)) {
        Decision::Settle(moved @ Disposition::Move { .. }) => Some(moved),
        _ => None,
    }
}

/// Returns the disposition for a dead letter that has expired on `queue`.
///
/// The message is not deleted. It is marked as expired and moved to the system dead-letter queue,
/// so that nothing processes it. On a transmission queue, it is marked but not moved.
#[must_use]
pub fn keep_expired(
    queue: &QueueName,
    attributes: &QueueAttributes,
    record: &DeadLetter,
    attempts: Attempts,
) -> Disposition {
    // A message on a transmission queue is still sent. The receiving queue manager puts it on its
    // own dead-letter queue.
    let to = match attributes.usage {
        Usage::Transmission => queue.clone(),
        _ => QueueName::dead_letter(),
    };
    let record = DeadLetter {
        expired: true,
        ..record.clone()
    };
    Disposition::Move {
        to,
        record: Some(Box::new(record)),
        attempts,
    }
}

/// The error message and backtrace of the last attempt, for a dead-letter record.
type Story<'a> = (&'a str, Option<&'a str>);

enum Delay {
    AtOnce,
    Retry(Option<Millis>),
}

fn charged(attempts: Attempts) -> Attempts {
    if canary("failure-not-charged") {
        return attempts;
    }
    let backout_count = attempts.backout_count.saturating_add(1);
    Attempts {
        backout_count,
        deferred_since: None,
        ..attempts
    }
}

fn charge(
    case: &Case<'_>,
    attempts: Attempts,
    reason: DeadLetterReason,
    story: Story<'_>,
    delay: Delay,
) -> Decision {
    let attempts = charged(attempts);
    if is_at_threshold(attempts, case.attributes.backout_threshold) {
        return leave(case, attempts, reason, story);
    }
    let wait = match delay {
        Delay::AtOnce => return Decision::Settle(Disposition::Requeue(attempts)),
        // Cap the requested delay at `defer-max-age`, as for a deferral.
        Delay::Retry(Some(after)) => after.min(case.attributes.defer_max_age),
        Delay::Retry(None) => {
            retry_delay(case.attributes.retry, attempts.backout_count, case.random)
        }
    };
    let until = case.now.after(wait);
    Decision::Settle(Disposition::Later {
        until,
        wait: Wait::Retry,
        attempts,
    })
}

/// Returns whether the failed attempts have reached the backout threshold. A threshold of 0 means
/// no limit.
#[must_use]
pub fn is_at_threshold(attempts: Attempts, threshold: u32) -> bool {
    threshold > 0 && attempts.backout_count >= threshold && !canary("threshold-ignored")
}

/// Returns the retry delay after `backout_count` failed attempts: exponential backoff up to the
/// maximum, with jitter.
#[must_use]
pub fn retry_delay(retry: Retry, backout_count: u32, random: u64) -> Millis {
    let plain = doubled(retry.initial, backout_count.saturating_sub(1), retry.max);
    let spread = plain.saturating_mul(u64::from(retry.jitter)) / 100;
    let range = spread.saturating_mul(2).saturating_add(1);
    (plain - spread.min(plain)).saturating_add(random % range)
}

fn defer(case: &Case<'_>, after: Millis) -> Decision {
    let since = case.attempts.deferred_since.unwrap_or(case.now);
    let attempts = Attempts {
        deferred_since: Some(since),
        ..case.attempts
    };
    let last = since.after(case.attributes.defer_max_age);
    if case.attempts.deferred_since.is_some() && case.now >= last {
        let detail = "the handler kept deferring the message for longer than the queue's \
            defer-max-age attribute allows";
        return leave(case, attempts, DeadLetterReason::Deferred, (detail, None));
    }
    // A zero delay would redeliver the message in a busy loop.
    let wait = after.max(case.attributes.backoff.initial);
    let until = case.now.after(wait).min(last);
    Decision::Settle(Disposition::Later {
        until,
        wait: Wait::Defer,
        attempts,
    })
}

/// Chooses the destination of a message that will not be retried. The first choice is the backout
/// queue, and the second is the dead-letter queue. The message's own queue is never chosen. If no
/// destination has room, the message is parked (kept on its queue without being delivered).
fn leave(
    case: &Case<'_>,
    attempts: Attempts,
    reason: DeadLetterReason,
    (detail, backtrace): Story<'_>,
) -> Decision {
    let backout = case
        .attributes
        .backout_queue
        .clone()
        .filter(|_| case.room.backout_queue && !canary("backout-queue-ignored"));
    let dead_letter = case.room.dead_letter_queue.then(QueueName::dead_letter);
    let to = backout
        .into_iter()
        .chain(dead_letter)
        .find(|to| to != case.queue);
    let Some(to) = to else {
        return Decision::Settle(Disposition::Park(attempts));
    };
    let culprit = case.culprit;
    let record = DeadLetter {
        reason,
        queue: case.queue.clone(),
        process: culprit.process.as_ref().map(ToString::to_string),
        digest: culprit.digest.clone(),
        attempts: attempts.backout_count,
        detail: detail.to_owned(),
        backtrace: backtrace.map(ToOwned::to_owned),
        log_tail: culprit.log_tail.clone(),
        task: culprit.task.map(|task| task.to_string()),
        time: case.now,
        expired: false,
        resent: false,
        first: None,
        pending: None,
    };
    Decision::Settle(Disposition::Move {
        to,
        record: Some(Box::new(record)),
        attempts,
    })
}

#[cfg(test)]
mod tests;
