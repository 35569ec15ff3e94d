//! Processes the changes that are caused by time alone: the end of a delay, retry delay, deferral
//! or lease, and the expiry of a message. They are applied before triggers are evaluated.

use std::mem::take;

use oncue_core::backout::{self, Trouble};
use oncue_core::canary::canary;
use oncue_core::declared::DeathReason;
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Disposition, OwnerId, Settle};
use oncue_store::{Due, DueWhat, StoreError};

use super::catalog::Catalog;
use super::context::Context;
use super::expiry_log::ExpiryLog;
use super::expiry_scans::ExpiryScans;
use super::progress_alarms::Stalls;
use crate::observe::metrics::By;
use crate::observe::traces::Span;
use crate::observe::traces::consumer::ConsumerAction;
use crate::queues::Settler;
use crate::queues::consumer_trace::ConsumerStep;
use crate::queues::declared::{CLAIM_STEP, Loss};
use crate::queues::lease_end::consumer_failed;

/// The batch size for processing messages whose delay, lease or time to live has ended. A batch is
/// one unit of work, unless it reaches [`MOVED_BYTES`].
const DUE_BATCH: usize = 1000;

/// The total size of moved non-persistent messages at which a unit of work ends, in bytes.
///
/// A move to a quorum queue writes their bodies to the log. The owner of a shared store cannot
/// renew its lease during that write, so a much larger unit could cause a failover.
const MOVED_BYTES: u64 = 4 << 20;

/// The maximum number of batches of due messages that one scheduler iteration processes. A message
/// is due when its delay, lease or time to live ends. The limit keeps a flood of them from stalling
/// the scheduler.
const DUE_UNITS: usize = 16;

/// The time after which an operator is assumed to have noticed a dead letter, through the
/// `queue-dead-letters` alarm. In milliseconds.
///
/// If a dead letter expires sooner than this, its deletion raises an alarm of its own.
const NOTICED_AFTER: Millis = 300_000;

/// Processes messages whose delivery delay, lease or time to live has expired.
pub(crate) struct DueMessages {
    /// How long to wait after a store outage before processing expired leases, delays and times to
    /// live, in milliseconds.
    ///
    /// Consumers cannot acknowledge messages during an outage. The wait lets them do so before they
    /// lose their leases.
    grace: Millis,
    is_grace_owed: bool,
    grace_until: Option<Timestamp>,
    keeps_expired_dead_letters: bool,
    log: ExpiryLog,
    scans: ExpiryScans,
}

impl DueMessages {
    pub(crate) fn new(lease_grace: Millis, keeps_expired_dead_letters: bool) -> Self {
        Self {
            grace: lease_grace,
            is_grace_owed: lease_grace > 0,
            grace_until: None,
            keeps_expired_dead_letters,
            log: ExpiryLog::default(),
            scans: ExpiryScans::default(),
        }
    }

    /// Returns the end of the current grace period, if any. Message timers are paused for this
    /// period after a store outage, so that consumers can acknowledge messages before their leases
    /// expire.
    fn grace_end(&mut self, catalog: &Catalog, now: Timestamp) -> Option<Timestamp> {
        if take(&mut self.is_grace_owed)
            && catalog.queues.iter().any(|entry| entry.counts.leased > 0)
        {
            self.grace_until = Some(now.after(self.grace));
        }
        self.grace_until = self.grace_until.filter(|until| *until > now);
        self.grace_until
    }

    /// Processes the messages whose delay, lease or time to live has ended, and returns when to
    /// call this again.
    ///
    /// The scheduler can sleep until then, because it is woken if a message gets an earlier
    /// deadline.
    pub(super) fn apply(
        &mut self,
        cx: &mut Context,
        stalls: &mut Stalls,
        now: Timestamp,
    ) -> Option<Timestamp> {
        self.log.write_if_due(now);
        self.scans.begin(now);
        if cx.catalog.host.store_stopped {
            // A running grace period is not extended, or a flapping database would stop all timers.
            self.is_grace_owed = self.grace > 0 && self.grace_until.is_none();
            return None;
        }
        if let Some(end) = self.grace_end(&cx.catalog, now) {
            return Some(end);
        }
        for _ in 0..DUE_UNITS {
            let next = cx.shared.store.next_due();
            if next.is_none_or(|due| due > now) {
                self.scans.complete(now);
                return next;
            }
            if cx.shared.declared.is_backlog_full(DeathReason::Expired) {
                return Some(now.after(super::declared::RECHECK));
            }
            let owner = cx.shared.new_owner();
            let dues = match claim_batch(cx, stalls, &mut self.log, self.scans, owner, now) {
                Ok(None) => return next,
                Ok(Some(dues)) => dues,
                Err(error) => {
                    tracing::error!(%error, "cannot read messages whose delay, lease or time to \
                         live has ended; their delivery or expiry is postponed until the store \
                         can be read");
                    return next;
                }
            };
            self.commit_batch(cx, stalls, owner, dues);
        }
        cx.shared.store.next_due()
    }

    /// Settles the messages that `owner` has claimed, in as many units of work as their size needs.
    fn commit_batch(
        &mut self,
        cx: &mut Context,
        stalls: &mut Stalls,
        owner: OwnerId,
        dues: Vec<Due>,
    ) {
        let mut settles = Vec::with_capacity(dues.len());
        let (mut spans, mut moved) = (Vec::new(), 0);
        for due in dues {
            let (is_persistent, size) = (due.message.header.persistent, due.message.header.size);
            let settle = self.settle(cx, stalls, due, &mut spans);
            if !is_persistent && matches!(settle.disposition, Disposition::Move { .. }) {
                moved += size;
            }
            settles.push(settle);
            if moved >= MOVED_BYTES {
                cx.commits
                    .settle(owner, take(&mut settles), take(&mut spans));
                moved = 0;
            }
        }
        if !settles.is_empty() {
            cx.commits.settle(owner, settles, spans);
        }
    }

    /// Decides whether to keep an expired message because it is a dead letter. If so, returns the
    /// disposition that leaves it on its queue.
    ///
    /// Returns `None` if the message is not a dead letter, or if the host is configured to delete
    /// expired dead letters.
    fn keep_expired(
        &self,
        catalog: &Catalog,
        queue: &QueueName,
        message: &Message,
    ) -> Option<Disposition> {
        let record = message.dead_letter.as_deref()?;
        // A restored dead letter may have been redriven and committed after the backup.
        if !self.keeps_expired_dead_letters && !catalog.shared.is_restored(message) {
            let (id, from) = (message.header.id, &record.queue);
            tracing::warn!(%queue, %id, %from, "deleting a dead letter, because it has expired");
            let (losses, now) = (&catalog.shared.declared.losses, catalog.shared.now());
            if now.since(record.time) < NOTICED_AFTER {
                losses.note(from, Loss::DeadLetterExpired, now);
            }
            return None;
        }
        let attributes = &catalog.queues.get(queue)?.attributes;
        let attempts = message.attempts;
        Some(backout::keep_expired(queue, attributes, record, attempts))
    }

    /// Decides what happens to a message whose delay, lease or time to live has ended, and adds its
    /// trace spans to `spans`.
    fn settle(
        &mut self,
        cx: &Context,
        stalls: &mut Stalls,
        due: Due,
        spans: &mut Vec<Span>,
    ) -> Settle {
        let (queue, message, what) = (due.queue, due.message, due.what);
        let sequence = message.header.id.sequence;
        let free = Disposition::Requeue(message.attempts);
        let disposition = match what {
            DueWhat::Wait(_) => free,
            DueWhat::Lease if canary("lease-end-not-charged") => free,
            DueWhat::Expiry => {
                let kept = self.keep_expired(&cx.catalog, &queue, &message);
                let kept = kept.or_else(|| {
                    cx.shared
                        .keep_restored(&queue, &message, DeathReason::Expired)
                });
                let kept = kept.or_else(|| cx.shared.keep_if_expiry_outdated(&queue, &message));
                if let Some(disposition) = kept {
                    cx.shared.settled(&queue, [sequence]);
                    return Settle {
                        queue,
                        sequence,
                        disposition,
                    };
                }
                note_expiry(cx, stalls, &queue, &message, due.was_leased);
                let maybe_in_flight = due.was_leased || was_held(cx, self.scans, &queue, &message);
                self.log.note(cx, stalls, &queue, &message, maybe_in_flight);
                cx.shared.metrics.expired.add(1);
                Disposition::Remove
            }
            DueWhat::Lease => {
                let trouble = Trouble::LeaseExpired;
                let decided = consumer_failed(&cx.shared, &queue, &message, &trouble, None);
                let disposition = decided.unwrap_or(free);
                cx.shared.metrics.settled(By::Application, &disposition);
                disposition
            }
        };
        cx.shared
            .remember(&queue, &message, &disposition, Settler::Timer);
        let step = match what {
            DueWhat::Wait(_) => None,
            DueWhat::Expiry => Some(ConsumerAction::Expire),
            DueWhat::Lease => Some(ConsumerAction::LeaseEnd),
        };
        if let Some(step) = step {
            let step = ConsumerStep {
                queue: &queue,
                message: &message,
                step,
                disposition: Some(&disposition),
                began: cx.shared.trace_time(),
                caller: None,
            };
            spans.extend(step.span(&cx.shared));
        }
        if !matches!(disposition, Disposition::Requeue(_)) {
            cx.shared.settled(&queue, [sequence]);
        }
        Settle {
            queue,
            sequence,
            disposition,
        }
    }
}

/// Records that a message has expired, so that alarms can detect a failing or stalled queue.
///
/// If the message was leased, the expiry is also reported as a processing failure.
fn note_expiry(
    cx: &Context,
    stalls: &mut Stalls,
    queue: &QueueName,
    message: &Message,
    was_leased: bool,
) {
    if was_leased && let Some(state) = cx.shared.queue_state(queue) {
        let ids = std::iter::once(message.header.id);
        cx.shared
            .attempt_failed(&state, &Trouble::LeaseExpired, ids, None);
    }
    let has_failed = message.attempts.backout_count > 0 || message.attempts.interrupted_count > 0;
    if (was_leased || has_failed) && message.dead_letter.is_none() {
        stalls.failed_message_expired(cx.ran, queue);
    }
    stalls.message_expired(cx, queue, message.attempts.deferred_since.is_some());
}

/// Returns whether an expired message may have been held without a lease, or was returned by a
/// consumer.
fn was_held(cx: &Context, scans: ExpiryScans, queue: &QueueName, message: &Message) -> bool {
    let sequence = message.header.id.sequence;
    scans.may_have_missed(message) || cx.shared.consumers.was_returned(queue, sequence)
}

/// Returns whether a client declared `queue`, and its expired messages are deleted instead of being
/// dead-lettered.
fn drops_declared_expiries(cx: &Context, queue: &QueueName) -> bool {
    cx.shared.queue_state(queue).is_some_and(|state| {
        let is_reliable = (state.declared.as_ref()).is_some_and(|it| !it.may_be_outdated);
        is_reliable && !state.has_dead_letter_exchange()
    })
}

/// Returns whether a client declared `queue` with `x-message-ttl`. As in RabbitMQ, an expiry in
/// flight is routine on such a queue.
fn has_declared_ttl(cx: &Context, queue: &QueueName) -> bool {
    cx.shared.queue_state(queue).is_some_and(|state| {
        let declaration = state.declaration();
        declaration.is_some_and(|it| it.arguments.message_ttl.is_some())
    })
}

/// Locks and returns a batch of messages whose delay, lease or time to live has ended. Returns
/// `None` if there are none.
///
/// The batch omits expired messages from AMQP-declared queues, which are queued to be discarded
/// separately.
fn claim_batch(
    cx: &Context,
    stalls: &mut Stalls,
    log: &mut ExpiryLog,
    scans: ExpiryScans,
    owner: OwnerId,
    now: Timestamp,
) -> Result<Option<Vec<Due>>, StoreError> {
    // The batch ends early if the backlog of messages to discard is full.
    let shared = &cx.shared;
    let (mut batch, mut claimed) = (Vec::new(), 0);
    while claimed < DUE_BATCH {
        let max = CLAIM_STEP.min(DUE_BATCH - claimed);
        let mut dues = match shared.store.claim_due(owner, now, max) {
            Ok(dues) => dues,
            Err(error) if claimed == 0 => return Err(error),
            // The claimed messages must be settled. The next batch reports a lasting error.
            Err(_) => break,
        };
        let is_last = dues.len() < max;
        claimed += dues.len();
        shared.order_expiries(owner, &mut dues);
        for due in dues {
            if due.what != DueWhat::Expiry || shared.must_keep_restored(&due.queue, &due.message) {
                batch.push(due);
                continue;
            }
            let queue = due.queue.clone();
            if drops_declared_expiries(cx, &queue)
                && !shared.has_doubtful_expiry(&due.message.header)
            {
                let maybe_in_flight = (due.was_leased || was_held(cx, scans, &queue, &due.message))
                    && !has_declared_ttl(cx, &queue);
                log.note(cx, stalls, &queue, &due.message, maybe_in_flight);
            }
            let was_deferred = due.message.attempts.deferred_since.is_some();
            match shared.unless_declared_expiry(owner, due) {
                Some(due) => batch.push(due),
                None => stalls.message_expired(cx, &queue, was_deferred),
            }
        }
        if is_last || shared.declared.is_backlog_full(DeathReason::Expired) {
            break;
        }
    }
    Ok((claimed > 0).then_some(batch))
}
