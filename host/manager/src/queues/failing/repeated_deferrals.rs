//! The queues on which a handler keeps deferring a message. A deferral counts no failed attempt, so
//! nothing else would show the problem before the message reaches `defer-max-age`.
//!
//! A long delay is a request to wait, not an outage. A message is therefore overdue only if the
//! time since its first deferral exceeds `alarm-oldest` and is many times the delay now requested.

use std::collections::BTreeMap;

use oncue_core::alarm::coarse;
use oncue_core::definition::QueueAttributes;
use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

/// The minimum ratio of a message's total deferral time to the handler's requested delay before an
/// alarm is raised.
///
/// For example, a handler that keeps deferring a message by one minute raises no alarm in the first
/// ten minutes.
const DELAYS: u64 = 10;

/// The grace period before the alarm is raised for a message that has been deferred for too long,
/// in milliseconds.
///
/// The alarm is raised only if the handler is still deferring the message after this period. This
/// avoids an alarm for one long deferral followed by a few quick retries.
const GRACE: Millis = 30_000;

/// How long the alarm about a repeatedly deferred message stays raised after its last delay ends,
/// in milliseconds.
const ALARM_TIME: Millis = 300_000;

#[derive(Clone, Copy, Debug)]
struct Overdue {
    id: MessageId,
    /// When the host first noticed that a handler had been deferring the message for too long.
    noticed: Timestamp,
    /// When the deferred message is next due for delivery.
    due: Timestamp,
    /// The total deferral time to report in the alarm, or `None` while the alarm is held back for
    /// the [`GRACE`] period.
    lasted: Option<Millis>,
    /// When the message expires, if it does.
    expires: Option<Timestamp>,
}

/// Tracks messages that handlers have kept deferring for too long, in order to raise an alarm. At
/// most one message is tracked per queue.
#[derive(Debug, Default)]
pub(crate) struct RepeatedDeferrals(Mutex<BTreeMap<QueueName, Overdue>>);

impl RepeatedDeferrals {
    /// Records that a handler has asked to defer `message` by `delay`.
    pub(crate) fn note(
        &self,
        queue: &QueueName,
        attributes: &QueueAttributes,
        message: &Message,
        delay: Millis,
        now: Timestamp,
    ) {
        let (Some(since), Some(limit)) = (message.attempts.deferred_since, attributes.alarm_oldest)
        else {
            return;
        };
        let (id, lasted) = (message.header.id, now.since(since));
        let delay = delay.max(attributes.backoff.initial);
        if lasted <= limit || lasted / DELAYS < delay {
            return;
        }
        let (due, expires) = (now.after(delay), message.header.expires);
        self.note_overdue(queue, (id, expires), lasted, due, now);
    }

    /// Records that a handler has again postponed a message that has already waited too long. This
    /// raises an alarm once the [`GRACE`] period is over.
    ///
    /// `lasted` is the time since the message was first postponed, and `due` is when the new delay
    /// ends.
    fn note_overdue(
        &self,
        queue: &QueueName,
        (id, expires): (MessageId, Option<Timestamp>),
        lasted: Millis,
        due: Timestamp,
        now: Timestamp,
    ) {
        let first = Overdue {
            id,
            noticed: now,
            due,
            lasted: None,
            expires,
        };
        let mut queues = self.0.lock();
        let overdue = queues.entry(queue.clone()).or_insert(first);
        // A message that was not deferred again has probably finished, and must not hide this one.
        if overdue.id != id && overdue.lasted.is_none() && now > overdue.due.after(GRACE) {
            *overdue = first;
        }
        if overdue.id == id || overdue.lasted.is_some() {
            let is_raised = now.since(overdue.noticed) >= GRACE;
            (overdue.id, overdue.expires) = (id, expires);
            overdue.due = overdue.due.max(due);
            overdue.lasted = is_raised.then_some(lasted);
        }
    }

    /// Returns the state of the repeated-deferral alarm for each tracked queue: `Some` with the
    /// alarm's text, or `None` if the caller must clear the alarm.
    ///
    /// `has_messages` must return false for a queue that is empty or deleted.
    pub(crate) fn alarms(
        &self,
        now: Timestamp,
        has_messages: impl Fn(&QueueName) -> bool,
    ) -> Vec<(QueueName, Option<String>)> {
        let mut alarms = Vec::new();
        self.0.lock().retain(|queue, overdue| {
            // A queue that is empty because the message expired has not recovered.
            let has_expired = overdue.expires.is_some_and(|time| time <= now);
            let is_current =
                now < overdue.due.after(ALARM_TIME) && (has_expired || has_messages(queue));
            let detail = overdue.lasted.filter(|_| is_current).map(|lasted| {
                format!(
                    "queue \"{queue}\": message {id} has been deferred repeatedly for {duration}, \
                     because its handler keeps asking to retry later",
                    id = overdue.id,
                    duration = coarse(lasted)
                )
            });
            alarms.push((queue.clone(), detail));
            is_current
        });
        alarms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_has_finished_does_not_hide_one_that_is_stuck() {
        let (deferrals, queue) = (RepeatedDeferrals::default(), QueueName::replies());
        let [finished, stuck] =
            [1, 2].map(|it| format!("{it:024x}").parse::<MessageId>().expect("an id"));
        let defer = |id, second: u64| {
            let now = Timestamp(second * 1_000);
            deferrals.note_overdue(&queue, (id, None), 600_000, now.after(1_000), now);
            deferrals.alarms(now, |_| true).remove(0).1
        };
        assert_eq!(defer(finished, 0), None);
        let alarm = (1..=70).find_map(|second| defer(stuck, second));
        assert!(alarm.expect("an alarm").contains(&stuck.to_string()));
    }

    #[test]
    fn the_alarm_outlasts_a_message_that_expires() {
        let (queue, id) = (QueueName::replies(), "0".repeat(24).parse().expect("an id"));
        let end = Timestamp(GRACE + 1_000);
        for (expires, stays) in [(end, true), (end.after(1), false)] {
            let deferrals = RepeatedDeferrals::default();
            for now in [Timestamp(0), Timestamp(GRACE)] {
                deferrals.note_overdue(&queue, (id, Some(expires)), 600_000, end, now);
            }
            let alarm = deferrals.alarms(end, |_| false).remove(0).1;
            assert_eq!(alarm.is_some(), stays);
        }
    }
}
