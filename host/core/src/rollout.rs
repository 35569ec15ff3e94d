//! Canary rollouts, in which a plugin's new ("next") version gets a share of the messages. This
//! module decides which version gets a message, and when the next version is promoted or rolled
//! back.
//!
//! A message that fails on the next version is retried on the current one. That comparison
//! distinguishes a bad version from a bad message, and the two failure rates keep a flaky service
//! from causing a rollback. The rates never justify a promotion, because an outage or the retries
//! of one message can raise the rate of only one version.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::message::MessageId;
use crate::outcome::Outcome;
use crate::quantity::{format_millis, number_of};
use crate::time::Millis;
use crate::trigger::TaskId;

/// The maximum number of message groups that a rollout remembers as having fallen back to the old
/// plugin version. Once the limit is reached, all groups go to the old version.
const MAX_RETURNED_GROUPS: usize = 1024;

/// The significance threshold for rolling back a new plugin version. The new version's failure rate
/// must exceed the old version's by this many standard deviations.
///
/// The customary value of 2 would give too many false positives, because the test is repeated after
/// every failure.
const DEVIATIONS: f64 = 3.0;

/// How many messages the new plugin version's share must amount to before a rollout counts as
/// stalled. The chance that ungrouped messages give it none of these is about one in 500 million.
const STALLED_AFTER_MESSAGES: u64 = 20;

/// The settings for gradually rolling out a new plugin version, taken from a process's `rollout.*`
/// attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The percentage of messages that the new plugin version gets during a rollout.
    pub share: u8,
    /// The number of messages that the new plugin version must handle before it replaces the old
    /// one.
    pub messages: u32,
    /// How long the new plugin version must run before it replaces the old one. `None` means that
    /// only an operator can promote it.
    pub time: Option<Millis>,
    /// The minimum number of regressions for an automatic rollback. A regression is a message that
    /// fails on the new plugin version but succeeds when retried on the old one.
    pub failures: u32,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            share: 0,
            messages: 100,
            time: Some(300_000),
            failures: 3,
        }
    }
}

/// Identifies the old (current) or the new (next) plugin version in a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side {
    Current,
    Next,
}

/// A hash of a message's group, or of its id if it has no group. During a rollout, the hash decides
/// which plugin version gets the message.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    hash: u64,
    is_group: bool,
}

impl Ticket {
    /// Hashes a message's `group`, or its `id` if it has no group, to assign the message to the old
    /// or the new plugin version. The hash is the same on every host and in every release.
    ///
    /// `digest`, the new version's digest, salts the hash so that each rollout selects different
    /// groups.
    #[must_use]
    pub fn new(digest: &str, group: Option<&str>, id: MessageId) -> Self {
        let sequence = id.sequence.0.to_le_bytes();
        let key = group.map_or(&sequence[..], str::as_bytes);
        // FNV-1a, implemented here because the available hashers do not promise stable results.
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let hash = digest
            .as_bytes()
            .iter()
            .chain(key)
            .fold(0xcbf2_9ce4_8422_2325, step);
        Self {
            hash: hash ^ (hash >> 29),
            is_group: group.is_some(),
        }
    }
}

/// Statistics of the handler calls made to one plugin version during a rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calls {
    /// The number of successful calls.
    pub handled: u64,
    /// The number of calls in which the handler trapped, hit a limit, or asked for the message to
    /// be retried, rejected or deferred.
    pub failed: u64,
    /// The total fuel consumed by all calls.
    pub fuel: u64,
    /// The total duration of all calls, in microseconds.
    pub micros: u64,
}

impl Calls {
    /// Counts a call.
    pub fn add(&mut self, is_ok: bool, fuel: u64, micros: u64) {
        self.handled += u64::from(is_ok);
        self.failed += u64::from(!is_ok);
        self.fuel = self.fuel.saturating_add(fuel);
        self.micros = self.micros.saturating_add(micros);
    }

    /// Returns the total number of calls.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.handled + self.failed
    }

    fn failure_rate(&self) -> f64 {
        self.failed as f64 / self.count().max(1) as f64
    }
}

/// A record of a message that failed on the new plugin version but succeeded on the old one.
///
/// The handler's error text is omitted, because permission to view plugins does not imply
/// permission to read that text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regression {
    pub task: TaskId,
    pub outcome: Outcome,
}

/// The statistics of a rollout so far. They survive a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    pub current: Calls,
    pub next: Calls,
    /// The number of messages that failed on the new plugin version but succeeded when retried on
    /// the old one.
    pub regressions: u64,
    pub last_regression: Option<Regression>,
    /// How long the new plugin version has been receiving messages.
    pub time: Millis,
    returned_groups: BTreeSet<u64>,
}

/// How far a rollout had come at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of messages that the current plugin version has handled.
    pub current: u64,
    /// The number of calls to the new plugin version.
    pub next: u64,
    /// The value of [`Tally::time`].
    pub time: Millis,
}

impl Progress {
    /// Returns whether the new plugin version has had no message since `earlier`, although the
    /// current version has had many and `rollout.time` has passed. This happens if the share
    /// selects none of the message groups. `policy` must have been in effect since `earlier`.
    #[must_use]
    pub fn is_stalled(self, earlier: Self, policy: &Policy) -> bool {
        let handled = self.current.saturating_sub(earlier.current);
        let passed = self.time.saturating_sub(earlier.time);
        self.next == earlier.next
            && handled.saturating_mul(u64::from(policy.share)) / 100 >= STALLED_AFTER_MESSAGES
            && policy.messages > 0
            && policy.time.is_some_and(|time| passed >= time)
    }
}

/// The decision about a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Continue the rollout. The string says what it is waiting for.
    Wait(String),
    Promote,
    /// Roll the new plugin version back, for this reason.
    TakeBack(String),
}

impl Tally {
    /// Chooses the old or the new plugin version for a message's first attempt during a rollout.
    ///
    /// About `share` percent of messages get the new version. The choice depends on `ticket`, a
    /// hash of the message's group or id.
    #[must_use]
    pub fn side(&self, share: u8, ticket: Ticket) -> Side {
        // The hash is stable, so raising `share` never moves a message back to the old version.
        let returned = &self.returned_groups;
        let is_returned = ticket.is_group
            && (returned.len() >= MAX_RETURNED_GROUPS || returned.contains(&ticket.hash));
        if ticket.hash % 100 < u64::from(share) && !is_returned {
            Side::Next
        } else {
            Side::Current
        }
    }

    /// Pins the message group identified by `ticket` to the old plugin version, for the rest of the
    /// rollout of a new version.
    ///
    /// Call this when one of the group's messages has to be retried on the old version.
    pub fn return_group(&mut self, ticket: Ticket) {
        if ticket.is_group && self.returned_groups.len() < MAX_RETURNED_GROUPS {
            self.returned_groups.insert(ticket.hash);
        }
    }

    /// Records that a message failed on the new plugin version but succeeded on the old one.
    pub fn regressed(&mut self, ticket: Ticket, regression: Regression) {
        self.regressions += 1;
        self.last_regression = Some(regression);
        self.return_group(ticket);
    }

    /// Decides whether to promote the new plugin version, roll it back, or continue the rollout.
    #[must_use]
    pub fn verdict(&self, policy: &Policy) -> Verdict {
        let regressions = || {
            let messages = number_of(self.regressions, "message");
            format!(
                "the new version failed on {messages} that the current version then handled \
                successfully"
            )
        };
        if self.regressions >= u64::from(policy.failures) && self.is_clearly_worse() {
            return Verdict::TakeBack(format!("{} ({})", regressions(), self.evidence()));
        }
        let missing = u64::from(policy.messages).saturating_sub(self.next.handled);
        Verdict::Wait(match policy.time {
            _ if policy.share == 0 => {
                "an operator to set the process's rollout.share attribute above 0".to_owned()
            }
            _ if self.regressions > 0 => {
                format!(
                    "an operator to promote or roll back the new version, because \
                    {}",
                    regressions()
                )
            }
            None => "an operator to promote the new version (rollout.time is set to never, which \
                 disables automatic promotion)"
                .to_owned(),
            Some(_) if missing > 0 => number_of(missing, "more message"),
            Some(time) if self.time < time => {
                let left = (time - self.time).next_multiple_of(1000);
                format!("{} more", format_millis(left))
            }
            Some(_) => return Verdict::Promote,
        })
    }

    /// Returns whether `rollout.time` has passed, and a regression prevents the promotion.
    #[must_use]
    pub fn is_blocked(&self, policy: &Policy) -> bool {
        self.regressions > 0 && policy.time.is_some_and(|time| self.time >= time)
    }

    /// Returns the counters by which [`Progress::is_stalled`] compares two points in time.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress {
            current: self.current.handled,
            next: self.next.count(),
            time: self.time,
        }
    }

    /// Returns whether the new plugin version fails significantly more often than the old one,
    /// according to a two-proportion z-test.
    fn is_clearly_worse(&self) -> bool {
        let Self { current, next, .. } = self;
        if current.failed == 0 {
            return true;
        }
        let (of_current, of_next) = (current.count() as f64, next.count() as f64);
        let pooled = (current.failed + next.failed) as f64 / (of_current + of_next);
        let variance = pooled * (1.0 - pooled) * (1.0 / of_current + 1.0 / of_next);
        next.failure_rate() - current.failure_rate() > DEVIATIONS * variance.sqrt()
    }

    fn evidence(&self) -> String {
        let failed = |calls: &Calls| format!("{} of {}", calls.failed, calls.count());
        let last = self.last_regression.map(|Regression { task, outcome }| {
            format!(
                ", most recently task {task} with the outcome {}",
                outcome.as_str()
            )
        });
        // The current version's statistics exclude the messages that the new version failed first.
        let others = match self.current.count() {
            0 => "the current version had no other calls".to_owned(),
            _ => format!(
                "on the current version, {} other calls failed",
                failed(&self.current)
            ),
        };
        format!(
            "on the new version, {new_failures} calls failed{last_failure}; {others}",
            new_failures = failed(&self.next),
            last_failure = last.unwrap_or_default()
        )
    }
}

#[cfg(test)]
mod tests;
