//! The alarm state of one queue, and the rules that depend on how long its messages have waited.
//!
//! The rules that need no timer are in `capacity` and `failed_messages`.

use super::capacity::{depth_high, depth_low, queue_full, reaches};
use super::failed_messages::{dead_letter, parked};
use super::service::{awaiting_service, is_error, is_stuck, nothing_serves};
use super::{Alarm, AlarmInput, Change, ERROR_GRACE, News, Now, coarse};
use crate::definition::QueueAttributes;
use crate::names::QueueName;
use crate::queue::Counts;
use crate::time::Millis;
use crate::trigger::hold::HoldReason;
use crate::trigger::rule::{Facts, unsigned};

/// Milliseconds that a queue may wait for a worker before an alarm is raised. The delay lets a
/// worker restart.
const WORKER_GRACE: Millis = 30_000;

/// Tracks which alarms are raised for one queue, and how long its messages have been waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    raised: u16,
    /// Whether the `carried` field has yet to be computed after a restart.
    inherited: bool,
    /// How many seconds the oldest message had already waited when the host started. Adding this to
    /// the measured wait keeps a restart from clearing the queue's alarms.
    ///
    /// It is zero unless the queue is stopped or cannot start tasks.
    carried: u32,
    /// The host's uptime when a message was last taken from the queue, or when the queue last had
    /// no waiting messages. Zero before the first alarm check.
    got: Millis,
    /// The last seen value of the queue's removal counter. A change in the counter means that
    /// messages were removed.
    removals: u64,
}

impl Watch {
    /// Restarts the queue's idle timer if a message was taken or none is waiting. Call this before
    /// adding `change` to `counts`.
    ///
    /// `removals` is a counter that grows whenever messages are removed. `ran` is the host's
    /// uptime, which becomes the timer's new start.
    pub fn notice(&mut self, counts: &Counts, change: &Counts, removals: u64, ran: Millis) {
        let taken = change.in_unit > 0 || change.leased > 0 || self.removals != removals;
        self.removals = removals;
        if taken || counts.counted(0) <= 0 {
            self.got = ran;
            (self.inherited, self.carried) = (false, 0);
        }
    }

    /// Returns whether the queue's alarms need to be evaluated, given its message `counts`. This is
    /// called whenever the counts change, so it must be cheap.
    #[must_use]
    pub fn needs_check(
        &self,
        queue: &QueueName,
        attributes: &QueueAttributes,
        counts: &Counts,
    ) -> bool {
        let depth = unsigned(counts.depth());
        let high = attributes.alarm_depth_high;
        self.raised != 0
            || counts.parked > 0
            || high.is_some_and(|high| reaches(depth, high, attributes.max_depth))
            || (depth > 0 && queue.is_dead_letter())
    }

    /// Returns whether any alarm is raised for the queue.
    #[must_use]
    pub fn is_raised(&self) -> bool {
        self.raised != 0
    }

    /// Returns whether this alarm is raised.
    #[must_use]
    pub fn has(&self, alarm: Alarm) -> bool {
        self.raised & alarm.bit() != 0
    }

    /// Clears and returns all raised alarms. Used when the queue is deleted.
    pub fn take_raised(&mut self) -> Vec<Alarm> {
        let raised = std::mem::take(&mut self.raised);
        let all = Alarm::ALL.iter().copied();
        all.filter(|alarm| raised & alarm.bit() != 0).collect()
    }

    /// Raises an alarm with the given description, or clears the alarm if `raised` is `None`.
    /// Returns the resulting change.
    pub fn turn(&mut self, alarm: Alarm, raised: Option<String>) -> Option<Change> {
        let was = self.raised & alarm.bit() != 0;
        if was != raised.is_some() {
            self.raised ^= alarm.bit();
        }
        Change::between(alarm, was, raised)
    }

    /// Returns whether the next alarm check needs the put time of the oldest message
    /// ([`AlarmInput::oldest`]). This lets the caller skip that lookup for healthy queues.
    #[must_use]
    pub fn wants_oldest(&self, seen: &AlarmInput<'_>, now: Now) -> bool {
        ((self.got == 0 || self.inherited) && is_stuck(seen, now.time))
            || (!seen.may_wait && self.is_overdue(&seen.facts, now))
    }

    /// Returns whether the queue is unattended: it has no task or consumer, and its messages have
    /// waited longer than the `alarm-oldest` threshold without any being taken.
    fn is_overdue(&self, facts: &Facts<'_>, now: Now) -> bool {
        let Some(limit) = facts.attributes.alarm_oldest else {
            return false;
        };
        // Tasks that keep ending without a message would otherwise clear the alarm at each start.
        let is_futile =
            self.has(Alarm::OldestWaiting) && facts.backoff.is_some() && facts.counted() > 0;
        self.got > 0 && self.idle(now) > limit && (is_futile || nothing_serves(facts, now.time))
    }

    /// Returns the time since a message was last taken.
    fn idle(&self, now: Now) -> Millis {
        now.ran
            .saturating_sub(self.got)
            .saturating_add(Millis::from(self.carried) * 1_000)
    }

    /// Evaluates the queue's alarm rules in constant time. Returns no changes for a healthy queue.
    pub fn check_alarms(&mut self, seen: &AlarmInput<'_>, now: Now) -> Vec<Change> {
        // A queue that is full at startup was already refusing puts before the restart.
        let mut refused = seen.refused;
        if self.got == 0 {
            self.got = now.ran;
            self.inherited = true;
            let depth = unsigned(seen.facts.counts.depth());
            refused |= depth >= seen.facts.attributes.max_depth;
        }
        // A restart resets the idle time, unless the queue is stuck.
        if let Some(put) = seen.oldest
            && self.inherited
            && is_stuck(seen, now.time)
        {
            let waited = now.time.since(put).saturating_sub(self.idle(now));
            self.carried = u32::try_from(waited / 1_000).unwrap_or(u32::MAX);
            self.inherited = false;
        }
        let was_high = self.raised & Alarm::DepthHigh.bit() != 0;
        let was_full = self.raised & Alarm::QueueFull.bit() != 0;
        let now_raised = [
            (Alarm::OldestWaiting, self.oldest_waiting(seen, now)),
            (Alarm::ServiceInterval, self.none_got(seen, now)),
            (Alarm::DepthHigh, depth_high(seen, was_high)),
            (Alarm::QueueFull, queue_full(seen, refused, was_full)),
            (Alarm::HeldByError, self.held_by_error(seen, now)),
            (Alarm::NoWorker, self.no_worker(seen, now)),
            (Alarm::ParkedMessage, parked(seen)),
            (Alarm::DeadLetter, dead_letter(seen)),
        ];
        let mut changes = Vec::new();
        for (alarm, raised) in now_raised {
            changes.extend(self.turn(alarm, raised));
        }
        let is_high = self.raised & Alarm::DepthHigh.bit() != 0;
        if was_high && !is_high {
            changes.extend(depth_low(seen).map(|text| Change {
                alarm: Alarm::DepthLow,
                news: News::Event(text),
            }));
        }
        changes
    }

    fn oldest_waiting(&self, seen: &AlarmInput<'_>, now: Now) -> Option<String> {
        let limit = seen.facts.attributes.alarm_oldest?;
        if seen.may_wait || !self.is_overdue(&seen.facts, now) {
            return None;
        }
        let put = seen.oldest?;
        let age = if put > now.time {
            // The clock was set back, so use the idle time as a lower bound.
            self.idle(now)
        } else {
            now.time.since(put)
        };
        let counted = awaiting_service(&seen.facts);
        let cause = match seen.is_for_consumers {
            true => "no consumer is attached",
            false => "no task is running",
        };
        (age > limit).then(|| {
            let oldest = match counted {
                1 => "its only waiting message".to_owned(),
                _ => format!("the oldest of its {counted} waiting messages"),
            };
            format!(
                "queue \"{queue}\": {oldest} is {age} old, and {cause}",
                queue = seen.queue,
                age = coarse(age)
            )
        })
    }

    fn held_by_error(&self, seen: &AlarmInput<'_>, now: Now) -> Option<String> {
        let held = seen.facts.held.filter(|held| is_error(&held.reason));
        let (counted, is_raised) = (seen.facts.counted(), self.has(Alarm::HeldByError));
        let reason = if counted == 0 {
            // Expiry empties the queue without fixing the error.
            let lasts = seen.missed_for? >= ERROR_GRACE;
            seen.unserved
                .filter(|reason| is_raised || (lasts && is_error(reason)))?
        } else if is_raised {
            // Any change retries the start, which alone does not mean that the error is fixed.
            held.map(|held| &held.reason).or(seen.unserved)?
        } else {
            let held = held?;
            let lasted = now
                .time
                .since(held.since)
                .saturating_add(Millis::from(self.carried) * 1_000);
            // If the clock was set back, the duration is unknown, so raise the alarm.
            (held.since > now.time || lasted >= ERROR_GRACE).then_some(&held.reason)?
        };
        // The cause may already end with the error code.
        let (text, code) = (reason.to_string(), format!(" [{}]", reason.as_str()));
        Some(format!(
            "queue \"{queue}\": {waiting} and no task can be started: {why}{code}",
            queue = seen.queue,
            waiting = match counted {
                0 => "messages have expired or been pushed out".to_owned(),
                _ => waiting(counted),
            },
            why = text.strip_suffix(code.as_str()).unwrap_or(&text)
        ))
    }

    fn no_worker(&self, seen: &AlarmInput<'_>, now: Now) -> Option<String> {
        let (held, counted) = (seen.facts.held?, seen.facts.counted());
        let lasts =
            self.raised & Alarm::NoWorker.bit() != 0 || now.time.since(held.since) >= WORKER_GRACE;
        (matches!(held.reason, HoldReason::NoWorker(_)) && lasts && counted > 0).then(|| {
            format!(
                "queue \"{}\": {} and {}",
                seen.queue,
                waiting(counted),
                held.reason
            )
        })
    }

    fn none_got(&self, seen: &AlarmInput<'_>, now: Now) -> Option<String> {
        let interval = seen.facts.attributes.service_interval;
        let counted = seen.facts.counted();
        let idle = self.idle(now);
        if interval == 0 {
            return None;
        }
        if counted > 0 && idle >= interval {
            return Some(format!(
                "queue \"{queue}\": {waiting}, and no task or consumer has taken a message for \
                 {idle_time}",
                queue = seen.queue,
                waiting = waiting(counted),
                idle_time = coarse(idle)
            ));
        }
        // Expiry resets the idle time, although it is no service.
        let lasted = seen.missed_for.filter(|lasted| *lasted >= interval)?;
        Some(format!(
            "queue \"{queue}\": messages have expired or been pushed out, and none has been \
             completed for {duration}",
            queue = seen.queue,
            duration = coarse(lasted)
        ))
    }
}

fn waiting(counted: u64) -> String {
    match counted {
        1 => "1 message waits".to_owned(),
        _ => format!("{counted} messages wait"),
    }
}
