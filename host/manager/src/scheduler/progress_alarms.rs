//! Applies the rules of [`oncue_core::alarm::progress`] in each periodic check.
//!
//! State is kept only for queues that have work and have completed no message since the last check.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::alarm::Alarm;
use oncue_core::alarm::progress::{
    ExpiryRun, MissedMessage, Observation, Stall, Streak, is_missed, is_stopped, keeps_expiring,
    triggers_process,
};
use oncue_core::definition::Usage;
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};

use super::catalog::Catalog;
use super::channels::ChannelTable;
use super::consumed::is_retry_queue;
use super::context::Context;
use super::dead_letter_alarms::DeadLetterAlarms;
use super::stranded::StrandedRetries;
use crate::queues::QueueState;

/// Tracks the queues that have messages but complete none of them.
#[derive(Default)]
pub(crate) struct Stalls {
    by_queue: BTreeMap<QueueName, Stall>,
    /// The streaks of failures of the queues that have no entry in `by_queue`. They are kept apart
    /// so that the periodic check does not visit these queues.
    streaks: BTreeMap<QueueName, Streak>,
    /// The expiries since the last success, for queues that trigger a process. The periodic check
    /// does not visit a queue for this entry alone.
    expiry_runs: BTreeMap<QueueName, ExpiryRun>,
    /// The queues on which a message has expired while being retried. Each entry is cleared when
    /// that queue's alarms are next checked.
    newly_expired: BTreeSet<QueueName>,
    /// The queues that were failing before the host restarted and have been checked since.
    ///
    /// The first check may raise the `queue-failing` alarm again immediately. Later checks apply
    /// the usual delay.
    rechecked: BTreeSet<QueueName>,
    /// The queues that were stalled when the host restarted, but have since processed a message.
    /// Their old `no-progress` alarm must not be raised again.
    recovered: BTreeSet<QueueName>,
    /// The queues that have been logged as presumed delay queues since their last success.
    presumed_delay: BTreeSet<QueueName>,
    stranded: StrandedRetries,
}

/// The alarms that already explain why a queue's messages are not being processed. They take
/// precedence over the general `no-progress` alarm.
const EXPLANATIONS: [Alarm; 6] = [
    Alarm::OldestWaiting,
    Alarm::HeldByError,
    Alarm::NoWorker,
    Alarm::MoveStalled,
    Alarm::ChannelStopped,
    Alarm::ChannelRetrying,
];

impl Stalls {
    /// Raises or clears the two alarms that report a stalled queue: `queue-failing` if its messages
    /// keep failing, and `no-progress` if they are not being processed.
    pub(super) fn check(
        &mut self,
        cx: &mut Context,
        dead_letters: &DeadLetterAlarms,
        channels: &ChannelTable,
        state: &QueueState,
        now: Timestamp,
    ) {
        let queue = &state.name;
        let (has_succeeded, failures) = state.take_outcomes();
        let (has_failed, has_pushed_out) = (failures > 0, state.take_pushed_out());
        // Only the first check resumes the alarm, so a queue that recovers gets a new grace period.
        let was_failing = cx.alarms.was_raised(queue, Alarm::QueueFailing)
            && self.rechecked.insert(queue.clone());
        let was_stalled = cx.alarms.was_raised(queue, Alarm::NoProgress);
        if was_stalled && has_succeeded {
            self.recovered.insert(queue.clone());
        }
        self.observe_consumers(cx, state, has_succeeded, now);
        // A success does not show that an earlier failed message has left the queue.
        let is_suspect = has_failed || was_failing;
        let is_stranded = self.stranded.check(cx, state, is_suspect, now);
        let entry = cx.catalog.queues.get(queue);
        let Some(entry) = entry.filter(|_| !has_succeeded) else {
            return self.end_stall(cx, queue, now);
        };
        if has_pushed_out {
            self.message_expired(cx, queue, false);
        }
        let mut stall = self.by_queue.remove(queue).unwrap_or_default();
        if has_failed && stall.streak.is_none() {
            stall.streak = self.streaks.remove(queue);
        }
        // The queue's new home reports on it from now on.
        let has_moved = || entry.attributes.home_elsewhere(&cx.shared.name).is_some();
        stall.missed.take_if(|_| has_moved());
        let has_missed = stall.missed.is_some();
        let seen = Observation {
            queue,
            facts: cx.catalog.facts(entry),
            failures,
            may_be_drained: (has_failed || was_failing) && may_be_drained(cx, entry, state),
            is_declared: state.declared.is_some(),
            // People get single replies and dead letters without meaning to consume the rest.
            has_consumers: has_consumers(cx, entry) && !dead_letters.has_only_dead_letters(queue),
            may_wait: cx.consumed.may_wait(entry, state.declaration()),
            is_blocked: has_missed && (is_blocked(cx, entry) || channels.holds(entry)),
            now,
            is_explained: EXPLANATIONS.iter().any(|alarm| entry.watch.has(*alarm)),
            was_stalled: was_stalled
                && (has_missed || state.removals() == 0)
                && !self.recovered.contains(queue),
            was_failing,
            is_stranded,
        };
        if self.newly_expired.remove(queue) {
            cx.losses.note_expiry(queue, now);
        }
        let changes = stall.check(&seen, cx.ran);
        if has_missed {
            cx.losses.set_missed(queue, stall.missed);
        }
        if !stall.is_empty() {
            self.by_queue.insert(queue.clone(), stall);
        } else if let Some(streak) = stall.streak {
            self.streaks.insert(queue.clone(), streak);
        }
        cx.report_alarms(queue, changes.into_iter().flatten(), now);
    }

    /// Updates the record of whether consumers read the queue.
    fn observe_consumers(
        &self,
        cx: &mut Context,
        state: &QueueState,
        has_succeeded: bool,
        now: Timestamp,
    ) {
        let Some(entry) = cx.catalog.queues.get(&state.name) else {
            return;
        };
        cx.consumed.observe(entry, state);
        if state.has_dead_letter_exchange() {
            let is_working = has_working_consumer(cx, state, has_succeeded);
            let is_stalled = !has_succeeded && self.by_queue.contains_key(&state.name);
            cx.consumed
                .observe_service(entry, state, is_working, is_stalled, now);
        }
    }

    /// Returns whether no queue is tracked as stalled or failing.
    pub(super) fn is_empty(&self) -> bool {
        self.by_queue.is_empty()
    }

    /// Schedules an alarm check for each queue that had the `queue-failing` alarm before the host
    /// restarted.
    pub(crate) fn resume(&mut self, cx: &Context) {
        // The regular periodic check would skip such a queue if it is now empty.
        for queue in cx.alarms.previous_queues(Alarm::QueueFailing) {
            self.by_queue.entry(queue).or_default();
        }
    }

    /// Schedules searches for messages that failed before the host restarted. Call this after the
    /// queues have been recovered.
    pub(crate) fn resume_searches(&mut self, cx: &Context) {
        for entry in cx.catalog.queues.iter() {
            self.stranded.recover(entry);
        }
    }

    /// Returns the queues that are tracked as stalled, but have since become idle or been deleted.
    /// The periodic sweep skips such queues, so the caller must update their alarms separately.
    pub(super) fn idle(&self, catalog: &Catalog) -> Vec<QueueName> {
        let is_idle = |queue: &&QueueName| catalog.queues.get(queue).is_none_or(|it| it.is_idle());
        self.by_queue.keys().filter(is_idle).cloned().collect()
    }

    /// Records that a message on `queue` expired, or was pushed out by a length limit, before a
    /// handler or consumer processed it.
    ///
    /// Messages that were meant to wait, as on a delay queue, are ignored, unless the queue
    /// triggers a process and [`keeps_expiring`]. A message that its handler deferred does count.
    pub(super) fn message_expired(&mut self, cx: &Context, queue: &QueueName, was_deferred: bool) {
        let now = cx.shared.now();
        let is_awaited = |entry: &QueueEntry| has_consumers(cx, entry) || lacks_process(cx, entry);
        let Some(entry) = cx.catalog.queues.get(queue) else {
            return;
        };
        let facts = cx.catalog.facts(entry);
        let keeps_losing = self.extend_expiry_run(cx, entry);
        if is_delay_queue(cx, entry, self.by_queue.contains_key(queue)) {
            self.warn_if_abandoned(cx, entry);
        } else if was_deferred || keeps_losing || is_missed(&facts, is_awaited(entry), now) {
            // A channel reports no successes, so its outage lasts only while it cannot send.
            let was_blocked =
                entry.attributes.usage == Usage::Transmission || is_blocked(cx, entry);
            self.remember_missed(cx.ran, queue, was_blocked);
        }
    }

    /// Counts a message that expired or was pushed out by a length limit. Returns whether the queue
    /// triggers a process and [`keeps_expiring`].
    fn extend_expiry_run(&mut self, cx: &Context, entry: &QueueEntry) -> bool {
        let (queue, facts) = (&entry.name, cx.catalog.facts(entry));
        let expiring_since = triggers_process(&facts)
            .then(|| {
                let run = self.expiry_runs.entry(queue.clone()).or_default();
                run.extend(&facts, cx.ran)
            })
            .filter(|first| keeps_expiring(&facts, cx.ran.saturating_sub(*first)));
        if expiring_since.is_some() {
            let stall = self.by_queue.entry(queue.clone()).or_default();
            stall.expiring_since = expiring_since;
        }
        expiring_since.is_some()
    }

    /// Logs one warning if a presumed delay queue has had a consumer. It may be a work queue whose
    /// consumer is gone, but an alarm would be false for a delay queue that was only inspected.
    fn warn_if_abandoned(&mut self, cx: &Context, entry: &QueueEntry) {
        if has_consumers(cx, entry)
            && entry.attributes.alarm_oldest.is_some()
            && self.presumed_delay.insert(entry.name.clone())
        {
            tracing::warn!(queue = %entry.name,
                "messages are expiring to the dead-letter exchange of a queue that no longer has a \
                 consumer; start its consumers, or set alarm-oldest to never on a delay queue");
        }
    }

    /// Records that a message on `queue` expired before it could be processed.
    ///
    /// `ran` is the current monotonic time. `was_blocked` says whether the queue was blocked at the
    /// time, for example by a pause.
    pub(super) fn remember_missed(&mut self, ran: Millis, queue: &QueueName, was_blocked: bool) {
        self.by_queue.entry(queue.clone()).or_default().missed = Some(MissedMessage {
            expired: ran,
            was_blocked,
        });
    }

    /// Returns how long `queue` has been stalled, as of the monotonic time `ran`. Returns `None`
    /// unless a message has expired unprocessed during the stall.
    pub(super) fn missed_for(&self, ran: Millis, queue: &QueueName) -> Option<Millis> {
        let stall = self.by_queue.get(queue)?;
        stall.missed.map(|_| stall.duration(ran).unwrap_or(0))
    }

    /// Records that a message on `queue` expired after failed delivery attempts. `ran` is the
    /// current monotonic time.
    pub(super) fn failed_message_expired(&mut self, ran: Millis, queue: &QueueName) {
        self.newly_expired.insert(queue.clone());
        self.remember_expiry(ran, queue);
    }

    /// Marks `queue` as failing, because a message expired while it was being retried. `ran` is the
    /// current monotonic time.
    ///
    /// The mark lasts for an hour, or until the queue processes a message successfully.
    pub(super) fn remember_expiry(&mut self, ran: Millis, queue: &QueueName) {
        let stall = self.by_queue.entry(queue.clone()).or_default();
        stall.failed_message_expired(ran);
    }

    /// Returns how long `queue` has had messages without completing any, as of the monotonic time
    /// `ran`. Returns `None` if the queue is not stalled.
    pub(super) fn duration(&self, ran: Millis, queue: &QueueName) -> Option<Millis> {
        self.by_queue.get(queue)?.duration(ran)
    }

    /// Forgets `queue`, and clears the alarms that report it as stalled or failing.
    pub(super) fn end(&mut self, cx: &mut Context, queue: &QueueName, now: Timestamp) {
        self.stranded.forget(queue);
        self.end_stall(cx, queue, now);
    }

    /// Clears the alarms that report `queue` as stalled or failing. Called when the queue processes
    /// a message successfully or is deleted.
    fn end_stall(&mut self, cx: &mut Context, queue: &QueueName, now: Timestamp) {
        self.streaks.remove(queue);
        self.expiry_runs.remove(queue);
        self.presumed_delay.remove(queue);
        if let Some(stall) = self.by_queue.remove(queue) {
            self.newly_expired.remove(queue);
            cx.losses.forget_expiries(queue);
            cx.report_alarms(queue, stall.end(), now);
        }
    }
}

/// Returns whether a consumer is subscribed to the queue, or has just completed a message on a
/// retry queue. On other queues, a completed get may be an operator's inspection.
fn has_working_consumer(cx: &Context, state: &QueueState, has_succeeded: bool) -> bool {
    cx.shared.consumers.count(&state.name) > 0
        || (has_succeeded && state.declaration().is_some_and(is_retry_queue))
}

fn has_consumers(cx: &Context, entry: &QueueEntry) -> bool {
    cx.consumed.contains(entry) && !entry.name.is_reserved()
}

/// Returns whether the queue's failed messages may leave no dead letters behind, because they are
/// forwarded, discarded or consumed elsewhere.
fn may_be_drained(cx: &Context, entry: &QueueEntry, state: &QueueState) -> bool {
    // Without a dead-letter exchange, a declared queue discards what its consumers reject.
    let is_for_consumers = entry.attributes.process.is_none() || cx.consumed.contains(entry);
    if state.has_dead_letter_exchange() || (state.declared.is_some() && is_for_consumers) {
        return true;
    }
    // A queue's own backout queue is assumed to be consumed. It may be on another queue manager,
    // where its consumers cannot be seen from here.
    // One manual get marks a queue as consumed for good. Dead letters that stay raise other alarms.
    let is_drained = |it: &QueueEntry| cx.consumed.contains(it) && cx.shared.depth(&it.name) == 0;
    let holder = cx.catalog.queues.get(&QueueName::dead_letter());
    entry.attributes.has_own_backout_queue()
        || holder.is_some_and(|it| it.attributes.process.is_some() || is_drained(it))
}

/// Returns whether a queue appears to be an AMQP delay queue, whose messages are meant to expire to
/// a dead-letter exchange.
fn is_delay_queue(cx: &Context, entry: &QueueEntry, is_stalled: bool) -> bool {
    // A queue qualifies if it has a dead-letter exchange and no handler, and an operator has not
    // paused or disabled it. It must also have no working consumer.
    let is_served = |state: &QueueState| {
        cx.shared.consumers.count(&entry.name) > 0
            || (cx.consumed).is_served(entry, state, is_stalled, cx.shared.now())
    };
    let state = cx.shared.queue_state(&entry.name);
    entry.attributes.process.is_none()
        && state.is_some_and(|it| it.has_dead_letter_exchange() && !is_served(&it))
        && !is_stopped(&cx.catalog.facts(entry))
}

/// Returns whether the queue has a trigger, but no process and no sign of consumers. A queue that
/// an AMQP client declared is meant for consumers, so it needs no process.
fn lacks_process(cx: &Context, entry: &QueueEntry) -> bool {
    entry.attributes.process.is_none()
        && !cx.consumed.contains(entry)
        && cx.catalog.unserved(entry).is_some()
        && (cx.shared.queue_state(&entry.name)).is_some_and(|it| it.declared.is_none())
}

/// Returns whether an operator has stopped the queue, or its handler is missing or cannot start.
pub(super) fn is_blocked(cx: &Context, entry: &QueueEntry) -> bool {
    let catalog = &cx.catalog;
    is_stopped(&catalog.facts(entry))
        || (entry.attributes.process.is_some() && catalog.unserved(entry).is_some())
        || lacks_process(cx, entry)
}
