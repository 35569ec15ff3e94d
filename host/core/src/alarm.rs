//! Alarms: what a person should know of without asking. Each is raised once and cleared once; a
//! level has hysteresis, so that one that wavers does not fire at every change.
//!
//! [`Watch::check_alarms`] is the rule for a queue: state, facts and now in, news out. Alarms of
//! plugins and of the host need no rule: they are states that somebody else has decided.

use crate::definition::{QueueAttributes, TriggerType};
use crate::names::QueueName;
use crate::quantity::{format_millis, number_of};
use crate::queue::Counts;
use crate::time::{Millis, Timestamp};
use crate::trigger::gate::Control;
use crate::trigger::hold::HoldReason;
use crate::trigger::rule::{Facts, open_for_input, unsigned};

mod list;
pub mod outbox;
pub mod progress;

pub use list::Alarm;

/// How long a start may be held for a reason that is an error before it is an alarm, milliseconds:
/// what comes and goes while plugins are replaced is none.
pub const ERROR_GRACE: Millis = 10_000;

/// How long a queue may wait for a worker without an alarm, milliseconds: one may be restarting.
const WORKER_GRACE: Millis = 30_000;

/// The percent of max-depth to which a queue that was full must fall when nothing says another.
const FULL_AGAIN: u64 = 80;

/// What became of an alarm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// It is raised; the text says what is.
    Raised(String),
    /// It stays raised; the text says what is now.
    Stands(String),
    /// It is over.
    Cleared,
    /// It was told and is over at once.
    Event(String),
}

/// One alarm's news.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub alarm: Alarm,
    /// What became of it.
    pub news: News,
}

impl Change {
    /// Returns the news of an alarm that `was` raised or not, and is now raised with this text or
    /// not.
    #[must_use]
    pub fn between(alarm: Alarm, was: bool, raised: Option<String>) -> Option<Self> {
        let news = match (raised, was) {
            (Some(text), false) => News::Raised(text),
            (Some(text), true) => News::Stands(text),
            (None, true) => News::Cleared,
            (None, false) => return None,
        };
        Some(Self { alarm, news })
    }
}

/// The two clocks that alarms go by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The time of day, which people set.
    pub time: Timestamp,
    /// How long the host has been running, milliseconds, at least 1: nobody sets it, and it stands
    /// still while the machine sleeps. How long nothing happened goes by it.
    pub ran: Millis,
}

/// What a queue remembers for its alarms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    raised: u16,
    /// Its messages waited when the host started, and that time is not yet in `carried`.
    inherited: bool,
    /// How long they had waited by then, in seconds; known once the queue is seen to be stuck.
    carried: u32,
    /// When a message was last got, or the queue last held none that counts, as [`Now::ran`]; zero
    /// before the first look.
    got: Millis,
    /// The caller's count of commits that took messages off, at the last look.
    removals: u64,
}

/// What the rule looks at, beside the watch.
#[derive(Clone, Copy, Debug)]
pub struct AlarmInput<'a> {
    pub queue: &'a QueueName,
    /// What the trigger rule sees of it.
    pub facts: Facts<'a>,
    /// When the oldest message that counts was put; looked at where [`Watch::wants_oldest`].
    pub oldest: Option<Timestamp>,
    /// A put was refused for want of room since the last look.
    pub refused: bool,
    /// Why the process table could not serve a start now, whether or not one was tried.
    pub unserved: Option<&'a HoldReason>,
}

impl Watch {
    /// Notes a change of the queue's counts, before it is added to `counts`. `removals` is a number
    /// that grows whenever messages leave the queue for good; `ran` is [`Now::ran`].
    pub fn notice(&mut self, counts: &Counts, change: &Counts, removals: u64, ran: Millis) {
        let taken = change.in_unit > 0 || change.leased > 0 || self.removals != removals;
        self.removals = removals;
        if taken || counts.counted(0) <= 0 {
            self.got = ran;
            (self.inherited, self.carried) = (false, 0);
        }
    }

    /// True when a change of the counts may raise or clear an alarm. Cheap: asked at each change.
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

    /// True when an alarm of the queue is raised.
    #[must_use]
    pub fn is_raised(&self) -> bool {
        self.raised != 0
    }

    /// Returns whether this alarm is raised.
    #[must_use]
    pub fn has(&self, alarm: Alarm) -> bool {
        self.raised & alarm.bit() != 0
    }

    /// Takes all raised alarms back, for a queue that is no more.
    pub fn take_raised(&mut self) -> Vec<Alarm> {
        let raised = std::mem::take(&mut self.raised);
        let all = Alarm::ALL.iter().copied();
        all.filter(|alarm| raised & alarm.bit() != 0).collect()
    }

    /// Notes that an alarm is raised, with what is, or is not. Also for those of other rules.
    pub fn turn(&mut self, alarm: Alarm, raised: Option<String>) -> Option<Change> {
        let was = self.raised & alarm.bit() != 0;
        if was != raised.is_some() {
            self.raised ^= alarm.bit();
        }
        Change::between(alarm, was, raised)
    }

    /// True when [`AlarmInput::oldest`] matters. A healthy queue's is never looked for.
    #[must_use]
    pub fn wants_oldest(&self, seen: &AlarmInput<'_>, now: Now) -> bool {
        ((self.got == 0 || self.inherited) && is_stuck(seen, now.time))
            || self.is_overdue(&seen.facts, now)
    }

    /// Whether nothing serves the queue, and nothing was got for longer than `alarm-oldest`.
    fn is_overdue(&self, facts: &Facts<'_>, now: Now) -> bool {
        let Some(limit) = facts.attributes.alarm_oldest else {
            return false;
        };
        // Tasks that keep ending without a message would otherwise clear the alarm at each start.
        let is_futile =
            self.has(Alarm::OldestWaiting) && facts.backoff.is_some() && facts.counted() > 0;
        self.got > 0 && self.idle(now) > limit && (is_futile || nothing_serves(facts, now.time))
    }

    /// How long no message was got.
    fn idle(&self, now: Now) -> Millis {
        now.ran
            .saturating_sub(self.got)
            .saturating_add(Millis::from(self.carried) * 1_000)
    }

    /// The rule. Costs the same whatever the queue holds; answers with nothing while all is well.
    pub fn check_alarms(&mut self, seen: &AlarmInput<'_>, now: Now) -> Vec<Change> {
        // A queue that is full when the host starts was so before: who puts there is refused.
        let mut refused = seen.refused;
        if self.got == 0 {
            self.got = now.ran;
            self.inherited = true;
            let depth = unsigned(seen.facts.counts.depth());
            refused |= depth >= seen.facts.attributes.max_depth;
        }
        // A queue that can be served is given its time after a start; one that cannot counts on.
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
        if !self.is_overdue(&seen.facts, now) {
            return None;
        }
        let put = seen.oldest?;
        let age = if put > now.time {
            // The clock was set back since: it has waited at least as long as nothing was got.
            self.idle(now)
        } else {
            now.time.since(put)
        };
        let counted = seen.facts.counted();
        (age > limit).then(|| {
            format!(
                "queue \"{}\": the oldest of {counted} waiting messages is {} old and nothing is \
                 started for it",
                seen.queue,
                coarse(age)
            )
        })
    }

    fn held_by_error(&self, seen: &AlarmInput<'_>, now: Now) -> Option<String> {
        let held = seen.facts.held.filter(|held| is_error(&held.reason));
        let reason = if self.raised & Alarm::HeldByError.bit() != 0 {
            // Any change has the start tried afresh; that alone is no cure.
            held.map(|held| &held.reason).or(seen.unserved)?
        } else {
            let held = held?;
            let lasted = now
                .time
                .since(held.since)
                .saturating_add(Millis::from(self.carried) * 1_000);
            // Of a hold that began later than now, nobody knows for how long.
            (held.since > now.time || lasted >= ERROR_GRACE).then_some(&held.reason)?
        };
        let counted = seen.facts.counted();
        (counted > 0).then(|| {
            format!(
                "queue \"{}\": {} and no task can be started: {reason} [{}]",
                seen.queue,
                waiting(counted),
                reason.as_str()
            )
        })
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
        (interval > 0 && counted > 0 && idle >= interval).then(|| {
            format!(
                "queue \"{}\": {} and none was got for {}",
                seen.queue,
                waiting(counted),
                coarse(idle)
            )
        })
    }
}

fn waiting(counted: u64) -> String {
    match counted {
        1 => "1 message waits".to_owned(),
        _ => format!("{counted} messages wait"),
    }
}

/// Whether messages count, a start is to be thought of, and neither a task nor a consumer is there.
fn nothing_serves(facts: &Facts<'_>, now: Timestamp) -> bool {
    facts.counted() > 0
        && facts.running == 0
        && facts.attributes.trigger != TriggerType::None
        && !is_gathering(facts)
        && open_for_input(facts, now).is_none()
}

/// Returns whether a depth trigger waits for more messages, as it was configured to.
fn is_gathering(facts: &Facts<'_>) -> bool {
    facts.attributes.trigger == TriggerType::Depth
        && facts.control == Control::On
        && facts.counted() < facts.attributes.trigger_depth
}

/// Whether `depth` is at least `percent` of `max`.
fn reaches(depth: u64, percent: u8, max: u64) -> bool {
    depth.saturating_mul(100) >= max.saturating_mul(u64::from(percent))
}

/// Whether `depth` is at most `percent` of `max`.
fn is_down_to(depth: u64, percent: u8, max: u64) -> bool {
    depth.saturating_mul(100) <= max.saturating_mul(u64::from(percent))
}

fn filled(seen: &AlarmInput<'_>) -> String {
    let depth = unsigned(seen.facts.counts.depth());
    format!("depth {depth} of {}", seen.facts.attributes.max_depth)
}

fn depth_high(seen: &AlarmInput<'_>, was: bool) -> Option<String> {
    let attributes = seen.facts.attributes;
    let high = attributes.alarm_depth_high?;
    let depth = unsigned(seen.facts.counts.depth());
    let max = attributes.max_depth;
    let low = attributes.alarm_depth_low.unwrap_or(high - high / 10);
    let above = depth > 0 && reaches(depth, high, max);
    // Once raised it stays until the low level is reached.
    let stays = was && !is_down_to(depth, low, max);
    (above || stays).then(|| {
        let text = filled(seen);
        format!(
            "queue \"{}\" has reached {high} % of its max-depth ({text}); over at {low} %",
            seen.queue
        )
    })
}

/// The pair of [`depth_high`], asked when that is over. It may be over because its level is another
/// now, and then the queue has not run low.
fn depth_low(seen: &AlarmInput<'_>) -> Option<String> {
    let attributes = seen.facts.attributes;
    let low = attributes.alarm_depth_low?;
    let depth = unsigned(seen.facts.counts.depth());
    is_down_to(depth, low, attributes.max_depth).then(|| {
        let text = filled(seen);
        format!(
            "queue \"{}\" is down to {low} % of its max-depth ({text})",
            seen.queue
        )
    })
}

fn queue_full(seen: &AlarmInput<'_>, refused: bool, was: bool) -> Option<String> {
    let attributes = seen.facts.attributes;
    let depth = unsigned(seen.facts.counts.depth());
    let max = attributes.max_depth;
    let room = attributes.alarm_depth_high.map_or(FULL_AGAIN, u64::from);
    let has_room = depth < max && depth.saturating_mul(100) <= max.saturating_mul(room);
    (refused || (was && !has_room)).then(|| {
        let text = filled(seen);
        format!("queue \"{}\" is full ({text}) and refuses puts", seen.queue)
    })
}

/// Whether a reason to hold a start does not go away by itself.
fn is_error(reason: &HoldReason) -> bool {
    matches!(
        reason,
        HoldReason::NoProcess(_)
            | HoldReason::ComponentMissing(_)
            | HoldReason::ComponentQuarantined(_)
            | HoldReason::StartFailed(_)
    )
}

/// Whether messages wait for a task that will not start until a person acts.
fn is_stuck(seen: &AlarmInput<'_>, now: Timestamp) -> bool {
    let facts = &seen.facts;
    let is_off = facts.control != Control::On && !facts.start_owed;
    let is_stopped = is_off || facts.paused.is_some() || !facts.attributes.get;
    let fails = facts
        .held
        .is_some_and(|held| matches!(held.reason, HoldReason::StartFailed(_)));
    (is_stopped || fails || seen.unserved.is_some_and(is_error)) && nothing_serves(facts, now)
}

fn parked(seen: &AlarmInput<'_>) -> Option<String> {
    let parked = unsigned(seen.facts.counts.parked);
    (parked > 0).then(|| {
        format!(
            "queue \"{}\": {} parked: neither a backout queue nor the dead-letter queue can take \
             {}",
            seen.queue,
            if parked == 1 {
                "1 message is".to_owned()
            } else {
                format!("{parked} messages are")
            },
            if parked == 1 { "it" } else { "them" },
        )
    })
}

fn dead_letter(seen: &AlarmInput<'_>) -> Option<String> {
    let depth = unsigned(seen.facts.counts.depth());
    (depth > 0 && seen.queue.is_dead_letter()).then(|| {
        let letters = number_of(depth, "dead letter");
        format!("queue \"{}\" holds {letters}", seen.queue)
    })
}

/// A time of which nobody wants the last digits.
#[must_use]
pub fn coarse(millis: Millis) -> String {
    const UNITS: [Millis; 3] = [3_600_000, 60_000, 1_000];
    let unit = UNITS.into_iter().find(|unit| millis >= 10 * unit);
    let unit = unit.unwrap_or(1);
    format_millis(millis - millis % unit)
}

#[cfg(test)]
mod tests;
