//! Decides whether anything is serving a queue's messages, and whether they are meant to wait.
//!
//! The alarm rules share these conditions. This module raises no alarm itself.

use super::AlarmInput;
use crate::definition::{QueueAttributes, TriggerType, Usage};
use crate::time::Timestamp;
use crate::trigger::gate::Control;
use crate::trigger::hold::HoldReason;
use crate::trigger::rule::{Facts, open_for_input, ripe_at, unsigned};

/// Returns the lowest priority of the messages that are not meant to wait. A channel must send all
/// of its messages, whatever its queue's `trigger-priority`.
#[must_use]
pub fn lowest_served_priority(attributes: &QueueAttributes) -> u8 {
    match attributes.usage == Usage::Transmission {
        true => 0,
        false => attributes.trigger_priority,
    }
}

/// Returns the number of ready messages that have at least the [`lowest_served_priority`].
pub(super) fn awaiting_service(facts: &Facts<'_>) -> u64 {
    let priority = lowest_served_priority(facts.attributes);
    unsigned(facts.counts.counted(priority))
}

/// Returns whether the queue has messages that should trigger its handler, but has neither a
/// running task nor an active consumer.
pub(super) fn nothing_serves(facts: &Facts<'_>, now: Timestamp) -> bool {
    // For a depth trigger, `alarm-oldest` counts from the end of `trigger-max-wait`.
    let limit = facts.attributes.alarm_oldest.unwrap_or(0);
    // Nothing ensures that a channel's trigger depth is ever reached, and only a counted message
    // starts the timer of `trigger-max-wait`.
    let may_gather = facts.attributes.usage != Usage::Transmission
        || (facts.attributes.trigger_max_wait.is_some() && facts.counted() > 0);
    awaiting_service(facts) > 0
        && facts.running == 0
        && (facts.attributes.trigger != TriggerType::None || is_channel_off(facts))
        && !(may_gather && is_gathering(facts, Timestamp(now.0.saturating_sub(limit))))
        && open_for_input(facts, now).is_none()
}

/// Returns whether this is a transmission queue that has no trigger. The messages on such a queue
/// are never sent.
pub(super) fn is_channel_off(facts: &Facts<'_>) -> bool {
    facts.attributes.usage == Usage::Transmission && facts.attributes.trigger == TriggerType::None
}

/// Returns whether the queue is still accumulating messages at `time` before it starts a task.
///
/// A queue with a `depth` trigger does so until it has enough messages or `trigger-max-wait`
/// elapses.
pub(super) fn is_gathering(facts: &Facts<'_>, time: Timestamp) -> bool {
    is_below_depth(facts) && ripe_at(facts).is_none_or(|ripe| time < ripe)
}

/// Returns whether a depth trigger is on and the queue has not reached its trigger depth.
fn is_below_depth(facts: &Facts<'_>) -> bool {
    facts.attributes.trigger == TriggerType::Depth
        && facts.control == Control::On
        && facts.counted() < facts.attributes.trigger_depth
}

/// Returns whether this reason for not starting tasks is an error that an operator must fix.
pub(super) fn is_error(reason: &HoldReason) -> bool {
    matches!(
        reason,
        HoldReason::NoProcess(_)
            | HoldReason::ComponentMissing(_)
            | HoldReason::ComponentQuarantined(_)
            | HoldReason::StartFailed(_)
    )
}

/// Returns whether messages are waiting with nothing to serve them, because the queue is stopped or
/// an error prevents its task from starting.
pub(super) fn is_stuck(seen: &AlarmInput<'_>, now: Timestamp) -> bool {
    let facts = &seen.facts;
    let is_off = (facts.control != Control::On && !facts.start_owed) || is_channel_off(facts);
    let is_stopped = is_off || facts.paused.is_some() || !facts.attributes.get;
    let fails = facts
        .held
        .is_some_and(|held| matches!(held.reason, HoldReason::StartFailed(_)));
    (is_stopped || fails || seen.unserved.is_some_and(is_error)) && nothing_serves(facts, now)
}
