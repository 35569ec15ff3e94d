//! The alarm rules for a queue. An alarm is raised once and cleared once. Thresholds have
//! hysteresis, so a fluctuating value does not raise an alarm at every change.
//!
//! [`Watch::check_alarms`] takes a queue's state and the time, and returns the changes. Alarms
//! about plugins and the host have no rule here, because they mirror states that are decided
//! elsewhere.

use crate::declared::Declaration;
use crate::names::QueueName;
use crate::quantity::format_duration;
use crate::time::{Millis, Timestamp};
use crate::trigger::hold::HoldReason;
use crate::trigger::rule::Facts;

mod capacity;
mod failed_messages;
mod list;
pub mod outbox;
pub mod progress;
mod service;
mod watch;

pub use list::Alarm;
pub use service::lowest_served_priority;
use service::{is_channel_off, is_gathering};
pub use watch::Watch;

/// How long an error may prevent tasks from starting before an alarm is raised, in milliseconds.
/// The delay avoids alarms for brief errors while a plugin is being replaced.
pub const ERROR_GRACE: Millis = 10_000;

/// What to report about an alarm after its condition has been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// The alarm is newly raised, with this description.
    Raised(String),
    /// The alarm remains raised, with this updated description.
    Stands(String),
    /// The alarm is cleared.
    Cleared,
    /// A one-time notification with this text. Unlike a raised alarm, it never needs to be cleared.
    Event(String),
}

/// An update to the status of one alarm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub alarm: Alarm,
    pub news: News,
}

impl Change {
    /// Compares an alarm's old and new state. `was` says whether the alarm was raised before.
    /// `raised` holds the alarm's description if it is raised now.
    ///
    /// Returns `None` if the alarm was not raised at either time.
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

/// The current wall-clock time and host uptime, for evaluating alarm rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The wall-clock time, which an operator can change.
    pub time: Timestamp,
    /// The host's uptime in milliseconds, from a monotonic clock. Alarm rules use it to measure how
    /// long a queue has been inactive.
    ///
    /// The value is never zero, and does not advance while the machine is suspended.
    pub ran: Millis,
}

/// The inputs of the alarm rules for one queue.
#[derive(Clone, Copy, Debug)]
pub struct AlarmInput<'a> {
    pub queue: &'a QueueName,
    /// The queue's attributes, message counts and task state.
    pub facts: Facts<'a>,
    /// When the oldest ready message was put, ignoring messages below the queue's
    /// [`lowest_served_priority`]. The caller may omit it if [`Watch::wants_oldest`] returns false.
    pub oldest: Option<Timestamp>,
    /// Whether a put was refused because the queue was full, since the last check.
    pub refused: bool,
    /// The options with which an AMQP client declared the queue, if one did.
    pub declaration: Option<&'a Declaration>,
    /// The problem that prevents the queue's handler from starting, if any. It comes from the
    /// process definition and its plugin, so it is known before any attempt to start a task.
    pub unserved: Option<&'a HoldReason>,
    /// Whether the queue was declared by an AMQP client and has no process definition. The messages
    /// of such a queue go only to external consumers, never to a handler.
    pub is_for_consumers: bool,
    /// Whether waiting is the queue's purpose, as on a delay queue that has never had a consumer.
    pub may_wait: bool,
    /// How long the queue has been stalled, or `None` if no message has expired unprocessed during
    /// the stall.
    pub missed_for: Option<Millis>,
}

/// Formats a duration, rounded down to hours, minutes or seconds according to its length.
#[must_use]
pub fn coarse(millis: Millis) -> String {
    const UNITS: [Millis; 3] = [3_600_000, 60_000, 1_000];
    let unit = UNITS.into_iter().find(|unit| millis >= 10 * unit);
    let unit = unit.unwrap_or(1);
    format_duration(millis - millis % unit)
}

#[cfg(test)]
mod tests;
