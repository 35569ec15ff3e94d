//! Compares the attributes of a queue and its process at the old and new home before a move.
//!
//! A difference prevents the move if it could lose, duplicate, reorder or stop messages, loosen a
//! limit on the queue's target, or turn off an alarm about waiting messages. Other differences,
//! such as alarm thresholds, are allowed. The checks for a missing pause, limit or schedule are in
//! [`super::Safeguard`].

use std::collections::BTreeMap;

use crate::definition::{
    Delivery, Patch, ProcessAttributes, QueueAttributes, QueuePatch, Rearm, TargetAttributes,
    TriggerType,
};
use crate::names::QueueName;

/// A queue's attribute values by name, in command-line syntax. The values are kept as strings so
/// that an older queue manager can skip attributes that it does not know.
pub type AttributeValues = BTreeMap<String, String>;

/// An attribute's name, and whether that attribute prevents a queue move because the destination
/// has an incompatible value.
type Check = (&'static str, bool);

/// The process attributes whose absence loses data or removes a safeguard without any error.
///
/// Resource limits and the handler's own settings, such as `config`, may differ between queue
/// managers. Other grants are not compared, because a denied operation returns an error. For the
/// bindings behind `grants.publish`, see [`super::publish_routes`].
const COMPARED_PROCESS_ATTRIBUTES: [&str; 6] = [
    "output",
    "path",
    "grants.database",
    "runs-on",
    "rollout.share",
    "recordings",
];

/// Converts a queue's attributes to strings. Before the queue moves to another queue manager, they
/// are sent there to be compared with that manager's settings.
#[must_use]
pub fn attribute_values(attributes: &QueueAttributes) -> AttributeValues {
    let entries = attributes.entries().into_iter();
    entries
        .map(|(name, value)| (name.to_owned(), value.to_string()))
        .collect()
}

/// Compares a queue's attributes before it moves to another queue manager. `source` holds the
/// current values, and `new` holds the destination's.
///
/// Returns an instruction, such as "set delivery=fifo", for each difference that could lose,
/// duplicate, reorder or stop messages, or loosen a limit on an external service.
#[must_use]
pub fn required_changes(source: &AttributeValues, new: &QueueAttributes) -> Vec<String> {
    let (mut old, mut changes) = (new.clone(), Vec::new());
    for (name, own) in attribute_values(new) {
        let Some(value) = source.get(&name).filter(|value| **value != own) else {
            continue;
        };
        if name == "schedule" {
            // The instruction omits the value, because it may contain a message body.
            if !value.is_empty() && new.schedule.is_some() {
                changes.push(
                    "set the same schedule, with the same message body and \
                    options"
                        .to_owned(),
                );
            }
        } else if let Ok(patch) = QueuePatch::parse_flags(&[(name.clone(), value.clone())]) {
            patch.apply(&mut old);
        } else {
            changes.push(format!(
                "upgrade oncue (this version rejects the value of the queue's {name} attribute)"
            ));
        }
    }
    let checks = (message_checks(&old, new).into_iter())
        .chain(handler_checks(&old, new))
        .chain(target_checks(&old.target, &new.target));
    let values = attribute_values(&old);
    for (name, _) in checks.filter(|(_, is_unsafe)| *is_unsafe) {
        changes.extend(values.get(name).map(|value| match value.as_str() {
            "" => format!("set {name}=\"\""),
            _ if value.contains(' ') => format!("set {name}=\"{value}\""),
            _ => format!("set {name}={value}"),
        }));
    }
    changes
}

/// Returns the values of the process attributes that are compared before a queue move.
#[must_use]
pub fn process_values(attributes: &ProcessAttributes) -> AttributeValues {
    let entries = attributes.entries().into_iter();
    entries
        .filter(|(name, _)| COMPARED_PROCESS_ATTRIBUTES.contains(name))
        .map(|(name, value)| (name.to_owned(), value.to_string()))
        .collect()
}

/// Compares the process of a moving queue at the source (`source`) and the destination (`new`).
/// Returns an instruction for each attribute that must change at the destination.
///
/// `output` must name the same queue. The other attributes only need to be set, because values such
/// as labels and database names are specific to a queue manager.
#[must_use]
pub fn required_process_changes(source: &AttributeValues, new: &ProcessAttributes) -> Vec<String> {
    let defaults = process_values(&ProcessAttributes::default());
    let mut changes = Vec::new();
    for (name, own) in process_values(new) {
        let Some(value) = source.get(&name).filter(|value| **value != own) else {
            continue;
        };
        let is_unsafe = match name.as_str() {
            // The destination may address the source's queue "results" as "results@source".
            "output" => value.split('@').next() != own.split('@').next(),
            _ => defaults.get(&name) == Some(&own),
        };
        if is_unsafe {
            changes.push(format!("set {name} to \"{value}\" in the queue's process"));
        }
    }
    changes
}

/// Returns whether the duration `a` is shorter than `b`. `None` means "never".
fn is_shorter(a: Option<u64>, b: Option<u64>) -> bool {
    a.unwrap_or(u64::MAX) < b.unwrap_or(u64::MAX)
}

/// Compares a moving queue's delivery and retry settings at the source (`old`) and the destination
/// (`new`). These checks apply whether or not the queue has a handler.
fn message_checks(old: &QueueAttributes, new: &QueueAttributes) -> Vec<Check> {
    let backout_queue = |it: &QueueAttributes| {
        let queue = it.backout_queue.clone();
        queue.unwrap_or_else(QueueName::dead_letter)
    };
    // A handler at the new home must not take messages that were left for consumers.
    let trigger_matters =
        old.process.is_some() || (new.process.is_some() && old.trigger == TriggerType::None);
    let by_priority = old.delivery == Delivery::Priority;
    vec![
        ("trigger", trigger_matters && new.trigger != old.trigger),
        ("get", old.get && !new.get),
        ("delivery", new.delivery != old.delivery),
        ("retry.initial", new.retry.initial < old.retry.initial),
        ("retry.max", new.retry.max < old.retry.max),
        (
            "backout-threshold",
            new.backout_threshold != old.backout_threshold,
        ),
        ("backout-queue", backout_queue(new) != backout_queue(old)),
        ("hop-limit", new.hop_limit < old.hop_limit),
        (
            "idempotency-window",
            new.idempotency_window < old.idempotency_window,
        ),
        (
            "default-priority",
            by_priority && new.default_priority != old.default_priority,
        ),
        (
            "default-persistence",
            old.default_persistent && !new.default_persistent,
        ),
        (
            "default-expiry",
            is_shorter(new.default_expiry, old.default_expiry),
        ),
        (
            "service-interval",
            old.service_interval > 0 && new.service_interval == 0,
        ),
        (
            "alarm-oldest",
            old.alarm_oldest.is_some() && new.alarm_oldest.is_none(),
        ),
    ]
}

/// Checks the attributes that apply only to a queue with a handler.
fn handler_checks(old: &QueueAttributes, new: &QueueAttributes) -> Vec<Check> {
    if old.process.is_none() {
        return Vec::new();
    }
    let by_depth = old.trigger == TriggerType::Depth;
    let waits_longer = is_shorter(old.trigger_max_wait, new.trigger_max_wait);
    vec![
        ("process", new.process != old.process),
        (
            "trigger-control",
            old.trigger_control && !new.trigger_control,
        ),
        (
            "trigger-depth",
            by_depth && new.trigger_depth > old.trigger_depth,
        ),
        ("trigger-max-wait", by_depth && waits_longer),
        (
            "rearm",
            by_depth && old.rearm == Rearm::Auto && new.rearm != Rearm::Auto,
        ),
        (
            "trigger-priority",
            new.trigger_priority > old.trigger_priority,
        ),
        ("max-tasks", new.max_tasks > old.max_tasks),
        ("defer-max-age", new.defer_max_age < old.defer_max_age),
    ]
}

/// Compares a moving queue's limits on an external service at the source (`old`) and the
/// destination (`new`), and flags those that would become weaker.
///
/// A limit or circuit breaker is compared only if both sides configure it.
fn target_checks(old: &TargetAttributes, new: &TargetAttributes) -> Vec<Check> {
    let (tasks, rates) = (old.max_tasks.zip(new.max_tasks), old.rate.zip(new.rate));
    let has_breaker = old.breaker && new.breaker;
    vec![
        ("target.name", old.name.is_some() && new.name != old.name),
        (
            "target.max-tasks",
            tasks.is_some_and(|(old, new)| new > old),
        ),
        (
            "target.rate",
            rates.is_some_and(|(old, new)| new.gap() < old.gap()),
        ),
        (
            "target.failures",
            has_breaker && new.failures > old.failures,
        ),
        ("target.pause", has_breaker && new.pause < old.pause),
        (
            "target.max-pause",
            has_breaker && new.max_pause < old.max_pause,
        ),
        ("target.grace", has_breaker && new.grace < old.grace),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::QUEUE_ATTRIBUTES;

    #[test]
    fn every_attribute_is_compared_or_known_to_be_harmless() {
        let checked_elsewhere = "schedule max-depth max-message-length target.breaker put home";
        let harmless = "description trigger-data refire-interval backoff.initial backoff.max \
                        retry.jitter input-linger alarm-depth-high alarm-depth-low \
                        receives-alarms usage";
        let queue = QueueAttributes {
            process: Some("p".parse().expect("valid")),
            ..QueueAttributes::default()
        };
        let checks = (message_checks(&queue, &queue).into_iter())
            .chain(handler_checks(&queue, &queue))
            .chain(target_checks(&queue.target, &queue.target));
        let mut known = Vec::from_iter(checks.map(|(name, _)| name));
        known.extend(checked_elsewhere.split(' ').chain(harmless.split(' ')));
        let mut all = Vec::from_iter(QUEUE_ATTRIBUTES.iter().map(|it| it.name));
        known.sort_unstable();
        all.sort_unstable();
        assert_eq!(known, all);
    }

    #[test]
    fn a_move_may_change_an_alarm_threshold_but_not_turn_the_alarm_off() {
        let with = |service_interval, alarm_oldest| QueueAttributes {
            service_interval,
            alarm_oldest,
            ..QueueAttributes::default()
        };
        let source = attribute_values(&with(2_000, Some(2_000)));
        assert!(required_changes(&source, &with(9_000, Some(9_000))).is_empty());
        assert_eq!(required_changes(&source, &with(0, None)).len(), 2);
    }

    #[test]
    fn every_value_can_be_read_back() {
        let values = Vec::from_iter(attribute_values(&QueueAttributes::default()));
        QueuePatch::parse_flags(&values).expect("valid");
    }

    #[test]
    fn an_unknown_attribute_is_ignored_but_an_unknown_value_is_not() {
        let changes = |name: &str| {
            let source = AttributeValues::from([(name.to_owned(), "novel".to_owned())]);
            required_changes(&source, &QueueAttributes::default()).len()
        };
        assert_eq!((changes("novel"), changes("delivery")), (0, 1));
    }
}
