//! The rules for a queue on which no message succeeds: `queue-failing` and `no-progress`.
//!
//! A queue's other alarm rules check whether work is started. These two check only whether work is
//! completed, so they also cover causes that have no alarm of their own. A message that expires or
//! becomes a dead letter is not a success.

use super::{Alarm, Change, ERROR_GRACE, coarse, is_channel_off, is_gathering};
use crate::definition::{TriggerType, Usage};
use crate::names::QueueName;
use crate::quantity::number_of;
use crate::time::{Millis, Timestamp};
use crate::trigger::gate::Control;
use crate::trigger::rule::{Facts, unsigned};

/// How long all of a queue's attempts must fail before the `queue-failing` alarm is raised. A lower
/// `alarm-oldest` on the queue overrides this.
///
/// The time is long enough that one bad message does not raise the alarm with the default retry
/// delays.
const FAILING_GRACE: Millis = 30_000;

/// How long a queue can still count as failing or stalled after a message expired unprocessed.
///
/// Without this, a broken queue would look healthy as soon as expiry emptied it.
const EXPIRY_MEMORY: Millis = 3_600_000;

/// How long an empty queue can still count as failing after its last failed attempt.
///
/// This applies only if the failed messages may leave no dead letters behind, which would make the
/// queue look healthy. See [`Observation::may_be_drained`].
const FAILURE_MEMORY: Millis = 60_000;

/// How long `queue-failing` stays raised on a declared queue after its last failed attempt.
///
/// The failed messages may be waiting on a retry queue. The extra minute covers a time to live of
/// exactly one hour.
const DECLARED_MEMORY: Millis = EXPIRY_MEMORY + FAILURE_MEMORY;

/// The length of a [`Streak`] at which the queue counts as failing. One or two bad messages on a
/// quiet queue are not an outage.
const FAILING_STREAK: u8 = 3;

/// Counts the separate occasions on which a queue has failed since its last success.
///
/// An occasion ends when the queue is empty and [`FAILURE_MEMORY`] has passed. Only queues whose
/// dead letters may be consumed are counted, because dead letters that stay raise their own alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Streak {
    /// The host's uptime at the first failure.
    since: Millis,
    length: u8,
}

/// A series of expiries on one queue, with no success and no long gap between them. A message
/// that a length limit pushes out counts as an expiry.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExpiryRun {
    /// The host's uptime at the first and at the latest expiry.
    span: Option<(Millis, Millis)>,
}

impl ExpiryRun {
    /// Records an expiry at the uptime `ran`, and returns the uptime at which the series began.
    pub fn extend(&mut self, facts: &Facts<'_>, ran: Millis) -> Millis {
        let attributes = facts.attributes;
        let max_gap = EXPIRY_MEMORY
            .max(attributes.alarm_oldest.unwrap_or(0))
            .max(attributes.service_interval);
        let first = match self.span {
            Some((first, latest)) if ran.saturating_sub(latest) <= max_gap => first,
            _ => ran,
        };
        self.span = Some((first, ran));
        first
    }
}

/// The state of a queue at one alarm check.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    pub queue: &'a QueueName,
    pub facts: Facts<'a>,
    /// The number of attempts that have failed since the last check.
    pub failures: u8,
    /// Whether this queue's failed messages may be consumed elsewhere, forwarded or discarded. If
    /// so, an absence of dead letters does not show that the queue is healthy.
    ///
    /// Ignored unless an attempt has failed or `was_failing` is true.
    pub may_be_drained: bool,
    /// Whether a client declared the queue.
    pub is_declared: bool,
    /// Whether external consumers have been getting messages from the queue.
    pub has_consumers: bool,
    /// Whether the queue is a delay queue or a buffer, whose messages are meant to wait.
    pub may_wait: bool,
    /// Whether the queue is currently unable to process messages: an operator has
    /// [stopped](is_stopped) it, its handler cannot start, or its channel cannot send.
    pub is_blocked: bool,
    pub now: Timestamp,
    /// Whether an alarm with a specific cause is already raised for the queue. If so, the generic
    /// `no-progress` alarm is not raised as well.
    pub is_explained: bool,
    /// Whether the `no-progress` alarm was raised before the host restarted.
    pub was_stalled: bool,
    /// Whether the `queue-failing` alarm was raised before the host restarted. This is set only for
    /// the first check after the restart.
    pub was_failing: bool,
    /// Whether a failed message is ready for its retry, but the queue [`awaits_traffic`].
    pub is_stranded: bool,
}

/// A record of a message that expired while it waited to be processed.
///
/// A stuck queue would look healthy once all its messages had expired. To prevent that, the alarm
/// rules count such a message as unfinished work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissedMessage {
    /// The host's uptime when the message expired.
    pub expired: Millis,
    /// Whether the queue was unable to process messages when this message expired. See
    /// [`Observation::is_blocked`].
    pub was_blocked: bool,
}

impl MissedMessage {
    /// Returns whether the queue should still count as stalled because this message expired
    /// unprocessed.
    fn is_outstanding(self, seen: &Observation<'_>, ran: Millis) -> bool {
        let facts = &seen.facts;
        let is_recent = ran.saturating_sub(self.expired) < EXPIRY_MEMORY;
        let is_long_ago = |time| seen.now.since(time) >= EXPIRY_MEMORY;
        let is_deserted = !has_handler(facts)
            && facts.waiting_inputs == 0
            && facts.last_input_closed.is_none_or(is_long_ago);
        // A queue that has a trigger is blocked until it gets a process.
        let was_held = self.was_blocked && facts.attributes.trigger != TriggerType::None;
        (was_held || has_handler(facts) || seen.has_consumers || awaits_consumers(facts))
            && (seen.is_blocked || (!self.was_blocked && (is_recent || is_deserted)))
    }
}

/// Tracks how long a queue has gone without processing a message successfully. All timestamps are
/// milliseconds of host uptime ([`Now::ran`](super::Now::ran)).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stall {
    /// The time since which the queue has had unfinished work, or `None` if it has none.
    pending_since: Option<Millis>,
    /// The time since which the queue has been stuck without any other alarm to explain why. The
    /// `no-progress` alarm waits for a grace period from this time.
    unexplained_since: Option<Millis>,
    first_failure: Option<Millis>,
    /// The time of the last failed attempt. This is set only for queues whose dead letters may be
    /// consumed; see [`FAILURE_MEMORY`].
    last_failure: Option<Millis>,
    /// The number of failed attempts since `last_failure` was last unset.
    failures: u32,
    /// The most recent time at which a message expired after failing to be processed.
    last_expiry: Option<Millis>,
    /// The latest message that expired unprocessed. It is remembered so that a stalled queue does
    /// not look healthy once all its messages have expired.
    pub missed: Option<MissedMessage>,
    /// The time of the first expiry since the last success, if the queue [`keeps_expiring`]. The
    /// next check counts the stall from this time.
    pub expiring_since: Option<Millis>,
    /// The failures since the last success. The caller must keep the streak when it drops an
    /// [empty](Self::is_empty) stall, and restore it at the next failure.
    pub streak: Option<Streak>,
    is_failing: bool,
    is_stalled: bool,
    is_stranded: bool,
}

impl Stall {
    /// Returns whether no stall is being tracked. A streak alone needs no periodic check.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let empty = Self {
            streak: self.streak,
            ..Self::default()
        };
        *self == empty
    }

    /// Returns how long the queue's pending work has made no progress, or `None` if no work is
    /// pending. `ran` is the current time, as host uptime.
    #[must_use]
    pub fn duration(&self, ran: Millis) -> Option<Millis> {
        self.pending_since.map(|since| ran.saturating_sub(since))
    }

    /// Records that a failed message expired before it could be retried successfully. `ran` is the
    /// host's uptime.
    pub fn failed_message_expired(&mut self, ran: Millis) {
        // An expired message leaves no dead letter, so the `queue-failing` alarm would otherwise
        // miss the failure.
        self.first_failure.get_or_insert(ran);
        self.last_expiry = Some(ran);
    }

    /// Clears the `queue-failing` and `no-progress` alarms after a message has succeeded or the
    /// queue was deleted.
    pub fn end(self) -> impl Iterator<Item = Change> {
        let failing = Change::between(Alarm::QueueFailing, self.is_failing, None);
        let stalled = Change::between(Alarm::NoProgress, self.is_stalled, None);
        failing.into_iter().chain(stalled)
    }

    /// Evaluates the `queue-failing` and `no-progress` alarms, and returns their changes in that
    /// order. `ran` is the host's uptime.
    ///
    /// Call this only if no message has succeeded since the last check.
    pub fn check(&mut self, seen: &Observation<'_>, ran: Millis) -> [Option<Change>; 2] {
        let was = *self;
        let is_raised = was.is_stalled || seen.was_stalled;
        self.missed = was.missed.filter(|it| it.is_outstanding(seen, ran));
        let has_missed = self.missed.is_some();
        // A message that was missed only because of `service-interval` raises only that alarm.
        let is_due = (has_missed && (has_handler(&seen.facts) || seen.has_consumers))
            || has_pending_work(seen, is_raised);
        let is_pending = has_missed || is_due;
        let expiring_since = self.expiring_since.take().filter(|_| has_missed);
        let since = was.pending_since.into_iter().chain(expiring_since).min();
        self.pending_since = is_pending.then(|| since.unwrap_or(ran));
        self.note_stranded(seen);
        let mut failing = self.failing(seen, ran);
        if let Some(text) = failing.as_mut().filter(|_| seen.is_stranded) {
            text.push_str(
                "; a failed message is not retried until the trigger fires again, so lower \
                 trigger-depth or trigger-priority, or put more messages",
            );
        }
        self.is_failing = failing.is_some();
        let stalled = if is_due {
            self.stalled(seen, ran)
        } else {
            self.unexplained_since = None;
            None
        };
        self.is_stalled = stalled.is_some();
        [
            Change::between(Alarm::QueueFailing, was.is_failing, failing),
            Change::between(Alarm::NoProgress, was.is_stalled, stalled),
        ]
    }

    /// Records whether a failed message waits for the trigger. Ends the failure if that message was
    /// removed and the remaining messages are meant to wait.
    fn note_stranded(&mut self, seen: &Observation<'_>) {
        let was_stranded = std::mem::replace(&mut self.is_stranded, seen.is_stranded);
        let is_gone = was_stranded && !seen.is_stranded && awaits_traffic(&seen.facts, seen.now);
        if is_gone && seen.facts.counts.retrying == 0 && self.last_expiry.is_none() {
            (self.first_failure, self.is_failing) = (None, false);
        }
    }

    /// Counts a new occasion of failure. If the streak is long enough, the queue counts as having
    /// failed since the streak began.
    fn extend_streak(&mut self, ran: Millis) {
        let streak = self.streak.get_or_insert(Streak {
            since: ran,
            length: 0,
        });
        streak.length = streak.length.saturating_add(1);
        if streak.length >= FAILING_STREAK {
            self.first_failure = Some(streak.since);
        }
    }

    fn failing(&mut self, seen: &Observation<'_>, ran: Millis) -> Option<String> {
        let counts = seen.facts.counts;
        self.last_expiry
            .take_if(|time| ran.saturating_sub(*time) >= EXPIRY_MEMORY);
        let (has_expired, has_failed) = (self.last_expiry.is_some(), seen.failures > 0);
        // The time of the last failure is not stored, so a restart counts as one.
        if (has_failed || seen.was_failing) && seen.may_be_drained {
            self.last_failure = Some(ran);
        }
        if has_failed && seen.may_be_drained && self.first_failure.is_none() {
            self.extend_streak(ran);
        }
        let is_raised = self.is_failing || seen.was_failing;
        let has_streak = self.streak.is_some_and(|it| it.length >= FAILING_STREAK);
        // Infrequent failures are remembered for longer, so that the alarm lasts between them.
        let memory = if seen.is_declared && is_raised {
            DECLARED_MEMORY
        } else if has_streak {
            EXPIRY_MEMORY
        } else {
            FAILURE_MEMORY
        };
        self.last_failure
            .take_if(|time| ran.saturating_sub(*time) >= memory);
        self.failures = match self.last_failure {
            Some(_) => self.failures.saturating_add(u32::from(seen.failures)),
            None => 0,
        };
        // One or two bad messages cannot fail this often, even if they use up their attempts.
        let attempts = seen.facts.attributes.backout_threshold.max(1);
        let is_burst = self.failures / attempts >= u32::from(FAILING_STREAK);
        if counts.depth() <= counts.delayed && !has_expired {
            if self.last_failure.is_none() {
                self.first_failure = None;
                return None;
            }
            // Clients routinely reject a bad message, and two of those are not an outage.
            let is_repeated = has_streak || self.failures >= u32::from(FAILING_STREAK);
            if seen.is_declared && !is_raised && !is_repeated {
                self.first_failure.get_or_insert(ran);
                return None;
            }
        }
        // A first retry that is still running is no evidence that the queue keeps failing.
        let awaits_retry = counts.retrying > 0 || seen.is_stranded;
        if !(is_raised || has_failed || is_burst || awaits_retry || has_expired) {
            return None;
        }
        let lasted = ran.saturating_sub(*self.first_failure.get_or_insert(ran));
        let limit = seen.facts.attributes.alarm_oldest;
        let grace = limit.map_or(FAILING_GRACE, |limit| limit.min(FAILING_GRACE));
        (is_raised || lasted >= grace).then(|| {
            // A restart resets the count, but the grace period had already passed.
            let lasted = lasted.max(grace);
            let expired = match has_expired {
                true => "; failed messages have expired",
                false => "",
            };
            format!(
                "queue \"{queue}\": at least one attempt has failed, and none has succeeded in the \
                 last {duration} ({messages} on the queue, {retrying} waiting for a \
                 retry){expired}",
                queue = seen.queue,
                duration = coarse(lasted),
                messages = number_of(unsigned(counts.depth()), "message"),
                retrying = counts.retrying
            )
        })
    }

    fn stalled(&mut self, seen: &Observation<'_>, ran: Millis) -> Option<String> {
        let unexplained_since = self.unexplained_since.take().unwrap_or(ran);
        let (limit, lasted) = (seen.facts.attributes.alarm_oldest?, self.duration(ran)?);
        if !self.is_stalled && !seen.was_stalled {
            if seen.is_explained || seen.may_wait || self.is_failing {
                return None;
            }
            // A queue whose hold has just ended gets time to complete its first message.
            self.unexplained_since = Some(unexplained_since);
            if lasted <= limit || ran.saturating_sub(unexplained_since) < limit.min(ERROR_GRACE) {
                return None;
            }
        }
        // A restart resets the count, but the limit had already passed.
        let lasted = lasted.max(limit);
        let counts = seen.facts.counts;
        let expired = match self.missed.is_some() {
            true => "; messages have expired or been pushed out by a length limit",
            false => "",
        };
        let pause = seen
            .facts
            .paused
            .map(|by| format!("; the {} is paused", by.as_str()));
        Some(format!(
            "queue \"{queue}\": no message has finished processing for at least {duration} \
             ({ready} ready for delivery, {in_flight} in flight){expired}{pause}",
            queue = seen.queue,
            duration = coarse(lasted),
            ready = counts.counted(0),
            in_flight = counts.in_unit + counts.leased,
            pause = pause.unwrap_or_default()
        ))
    }
}

/// Returns whether the queue holds messages that a handler or consumer should be processing.
///
/// Set `is_raised` if the `no-progress` alarm is already raised. A queue without a trigger is then
/// assumed to have consumers.
fn has_pending_work(seen: &Observation<'_>, is_raised: bool) -> bool {
    let (facts, counts) = (&seen.facts, seen.facts.counts);
    let is_served = is_served(seen, is_raised);
    // A channel has alarms of its own for messages that are still on the queue.
    facts.attributes.usage != Usage::Transmission
        && ((is_served && facts.counted() > 0)
            || counts.in_unit + counts.leased + counts.retrying > 0)
}

/// Returns whether a handler or consumer is expected to take messages from the queue now.
///
/// `is_raised` says whether the `no-progress` alarm is already raised.
#[inline]
fn is_served(seen: &Observation<'_>, is_raised: bool) -> bool {
    // A crash can make the host forget that the queue had consumers. They are assumed to exist
    // while the alarm is raised, so that a restart does not clear it.
    match seen.facts.attributes.trigger {
        TriggerType::None => seen.has_consumers || is_raised,
        _ => !is_gathering(&seen.facts, seen.now),
    }
}

/// Returns whether the host itself consumes the queue, either by triggering a handler or by sending
/// the messages to another queue manager.
fn has_handler(facts: &Facts<'_>) -> bool {
    let attributes = facts.attributes;
    attributes.usage == Usage::Transmission
        || (attributes.process.is_some() && attributes.trigger != TriggerType::None)
}

/// Returns whether the queue's messages are meant to start tasks of a process.
#[must_use]
pub fn triggers_process(facts: &Facts<'_>) -> bool {
    has_handler(facts) && facts.attributes.usage != Usage::Transmission
}

/// Returns whether the queue's ready messages cannot start its handler until more messages arrive.
#[must_use]
pub fn awaits_traffic(facts: &Facts<'_>, now: Timestamp) -> bool {
    let needs_depth = is_gathering(facts, now) && facts.attributes.trigger_max_wait.is_none();
    triggers_process(facts)
        && facts.running == 0
        && facts.counts.counted(0) > 0
        && (facts.counted() == 0 || needs_depth)
}

/// Returns whether a queue that [`triggers_process`] has been losing messages to expiry for long
/// enough to raise an alarm. `span` is the time from the first to the latest expiry of an
/// [`ExpiryRun`].
///
/// Unlike [`is_missed`], this deliberately ignores why the messages waited, so that no trigger
/// condition or hold can hide a continuing loss.
#[must_use]
pub fn keeps_expiring(facts: &Facts<'_>, span: Millis) -> bool {
    let (oldest, interval) = (
        facts.attributes.alarm_oldest,
        facts.attributes.service_interval,
    );
    oldest.is_some_and(|limit| span >= limit) || (interval > 0 && span >= interval)
}

/// Returns whether the queue expects external consumers, even if none has connected yet.
fn awaits_consumers(facts: &Facts<'_>) -> bool {
    // `service-interval` requires messages to be taken within a set time. If the queue has no
    // handler, only a consumer can take them.
    facts.attributes.service_interval > 0 && !has_handler(facts)
}

/// Returns whether a message is expiring even though a handler or consumer was expected to take it.
/// If so, the caller records a [`MissedMessage`].
///
/// `facts` is the queue's state just before the expiry.
#[must_use]
pub fn is_missed(facts: &Facts<'_>, has_consumers: bool, now: Timestamp) -> bool {
    let counts = facts.counts;
    // Delayed messages and those below `trigger-priority` are meant to wait.
    let all_may_wait = counts.depth() > counts.in_unit
        && facts.counted() == 0
        && counts.leased + counts.retrying == 0;
    let is_expected = match has_handler(facts) {
        true => !is_gathering(facts, now),
        false => has_consumers && facts.attributes.alarm_oldest.is_some(),
    };
    !all_may_wait && (is_expected || awaits_consumers(facts))
}

/// Returns whether an operator has paused the queue, turned off its trigger or disabled `get`.
#[must_use]
pub fn is_stopped(facts: &Facts<'_>) -> bool {
    facts.paused.is_some()
        || facts.control == Control::OffByOperator
        || !facts.attributes.get
        || is_channel_off(facts)
}
