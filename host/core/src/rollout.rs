//! A rollout: a plugin's next version gets a share of the messages beside the current one. Here is
//! which version gets a message, and when the next one is promoted or taken back.
//!
//! A message that the next version fails goes to the current one. That comparison on the same input
//! tells a bad version from a bad message; the rates of both tell it from a flaky service.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::message::MessageId;
use crate::outcome::Outcome;
use crate::quantity::{format_millis, number_of};
use crate::time::Millis;
use crate::trigger::TaskId;

/// Groups that are remembered as returned to the current version. At this number all are.
const MAX_RETURNED_GROUPS: usize = 1024;

/// Standard deviations by which two failure rates must differ. The test is repeated after every
/// failure, so the usual two would often take back a good version.
const DEVIATIONS: f64 = 3.0;

/// The `rollout.*` attributes of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Percent of the messages that the next version gets.
    pub share: u8,
    /// Messages that it must handle to be promoted.
    pub messages: u32,
    /// How long it must run to be promoted; none: a person promotes it.
    pub time: Option<Millis>,
    /// Regressions at which it is taken back.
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

/// One of the two versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side {
    Current,
    Next,
}

/// What is assigned to a version as a whole: a group, or a message without one.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    hash: u64,
    is_group: bool,
}

impl Ticket {
    /// The same on every host and in every release. With the next version's digest in it, each
    /// rollout picks other groups.
    #[must_use]
    pub fn new(digest: &str, group: Option<&str>, id: MessageId) -> Self {
        let sequence = id.sequence.0.to_le_bytes();
        let key = group.map_or(&sequence[..], str::as_bytes);
        // FNV-1a, written out because the hashers at hand promise no stable results.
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

/// The calls of one version for the messages of its own share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calls {
    /// Those that ended ok.
    pub handled: u64,
    /// Those that were stopped, or answered retry, reject or defer.
    pub failed: u64,
    /// Fuel that all of them burnt.
    pub fuel: u64,
    /// Microseconds that all of them took.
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

    /// How many there were.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.handled + self.failed
    }

    fn failure_rate(&self) -> f64 {
        self.failed as f64 / self.count().max(1) as f64
    }
}

/// A failure of the next version on a message that the current one then handled. It leaves out the
/// handler's words, which not everybody may read who sees plugins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regression {
    pub task: TaskId,
    pub outcome: Outcome,
}

/// What a rollout has shown so far. Kept over a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    pub current: Calls,
    pub next: Calls,
    /// How many [`Regression`]s there were.
    pub regressions: u64,
    pub last_regression: Option<Regression>,
    /// How long the next version has had a share.
    pub time: Millis,
    returned_groups: BTreeSet<u64>,
}

/// What follows from a tally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing yet, and what is waited for.
    Wait(String),
    Promote,
    /// With the reason.
    TakeBack(String),
}

impl Tally {
    /// Who is called first. A larger share only ever moves tickets to the next version.
    #[must_use]
    pub fn side(&self, share: u8, ticket: Ticket) -> Side {
        let returned = &self.returned_groups;
        let is_returned = ticket.is_group
            && (returned.len() >= MAX_RETURNED_GROUPS || returned.contains(&ticket.hash));
        if ticket.hash % 100 < u64::from(share) && !is_returned {
            Side::Next
        } else {
            Side::Current
        }
    }

    /// The current version took over a message of the next one's share: its group stays there.
    pub fn return_group(&mut self, ticket: Ticket) {
        if ticket.is_group && self.returned_groups.len() < MAX_RETURNED_GROUPS {
            self.returned_groups.insert(ticket.hash);
        }
    }

    /// Counts a regression.
    pub fn regressed(&mut self, ticket: Ticket, regression: Regression) {
        self.regressions += 1;
        self.last_regression = Some(regression);
        self.return_group(ticket);
    }

    /// Whether the next version is promoted, taken back, or goes on.
    #[must_use]
    pub fn verdict(&self, policy: &Policy) -> Verdict {
        let regressions = || {
            let messages = number_of(self.regressions, "message");
            format!("it failed {messages} that the current version then handled")
        };
        if self.regressions >= u64::from(policy.failures) && self.is_clearly_worse() {
            return Verdict::TakeBack(format!("{} ({})", regressions(), self.evidence()));
        }
        let missing = u64::from(policy.messages).saturating_sub(self.next.handled);
        let is_worse = self.next.failure_rate() > self.current.failure_rate();
        Verdict::Wait(match policy.time {
            _ if policy.share == 0 => "a share: rollout.share is 0".to_owned(),
            _ if self.regressions > 0 && is_worse => format!("a person: {}", regressions()),
            None => "a person: rollout.time is never".to_owned(),
            Some(_) if missing > 0 => number_of(missing, "more message"),
            Some(time) if self.time < time => {
                let left = (time - self.time).next_multiple_of(1000);
                format!("{} more", format_millis(left))
            }
            Some(_) => return Verdict::Promote,
        })
    }

    /// Whether chance does not explain the next version's failures: a two-proportion z-test.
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
            format!(", the last {} in task {task}", outcome.as_str())
        });
        format!(
            "{} calls failed{}; of the current version's {}",
            failed(&self.next),
            last.unwrap_or_default(),
            failed(&self.current)
        )
    }
}

#[cfg(test)]
mod tests;
