//! Redacts the texts that say why a queue does not start a task.
//!
//! Such a text can quote a manifest, a secret's name, a channel's address or a worker's error. A
//! caller without the right `observe` therefore gets the text only if its reason code, condition
//! or alarm is listed here. Every other text, including that of a newer version, is replaced.

use oncue_access::identity::{Identity, Right};

use super::{NEEDS_OBSERVE, handler_text};

/// The reason codes whose descriptions any client may read, even without the `observe` right. A
/// reason code says why a queue is not starting tasks.
///
/// These descriptions are safe because they mention only the queue itself, its process definition,
/// and the external service or database that its handler uses.
const OPEN_REASONS: &[&str] = &[
    "empty",
    "below-trigger-priority",
    "delayed",
    "leased",
    "in-open-unit",
    "trigger-pending",
    "trigger-off-by-operator",
    "trigger-off-by-depth",
    "trigger-type-none",
    "paused",
    "get-disabled",
    "consumer-open",
    "at-max-tasks",
    "already-in-process",
    "no-process",
    "component-missing",
    "component-compiling",
    "backing-off",
    "waiting-for-depth",
    "group-busy",
    "retry-delay",
    "parked-message",
    "no-channel",
    "store-stopped",
    "draining",
    "target-busy",
    "rate-limited",
    "circuit-open",
    "database-busy",
    "database-unavailable",
    "home-elsewhere",
    "queue-moving",
];

/// The reason codes for a task that cannot start for lack of resources.
///
/// Redaction treats these codes separately, because their descriptions require the `observe` right
/// only when they include the state of workers.
const SHORTAGES: &[&str] = &["insufficient-memory", "insufficient-fuel", "no-task-slot"];

/// The conditions for starting a task whose details are visible without the `observe` right.
///
/// An external service's task and failure counts are deliberately absent, because they reveal other
/// queues' activity.
const OPEN_CONDITIONS: &[&str] = &[
    "store-writes",
    "host-runs",
    "trigger-type",
    "trigger-control",
    "not-paused",
    "get-enabled",
    "messages-count",
    "not-backing-off",
    "no-start-under-way",
    "no-consumer-open",
    "starts-owed",
    "depth-reached",
    "below-max-tasks",
    "not-in-process-elsewhere",
    "within-rate",
    "channel-sends",
];

/// The queue alarms whose descriptions may be shown to a caller without the right `observe`.
const OPEN_ALARMS: &[&str] = &[
    "oldest-waiting",
    "service-interval",
    "depth-high",
    "depth-low",
    "queue-full",
    "parked-message",
    "dead-letter",
    "queue-dead-letters",
    "queue-failing",
    "no-progress",
    "alarms-undelivered",
    "schedule-stopped",
    "channel-dead-letters",
    "channel-duplicates",
    "home-disputed",
    "share-full",
    "repeated-returns",
    "repeated-deferrals",
    "messages-dropped",
    "request-in-doubt",
    "keys-unchecked",
];

fn is_open(reason: &str) -> bool {
    OPEN_REASONS.contains(&reason) || SHORTAGES.contains(&reason)
}

/// Returns a generic description of an alarm, or of the reason why a queue is not starting tasks.
/// `code` names the alarm or reason.
///
/// Clients without the `observe` right see this text instead of the details.
fn summary(code: &str) -> String {
    let fact = match code {
        "component-quarantined" => "the component is quarantined",
        "start-failed" => "a task could not be started",
        "held-by-error" => "an error prevents tasks from starting",
        "schedule-unserved" => "the queue has a schedule but no handler can run for it",
        "schedule-refused" => "the scheduled put was refused",
        "no-worker" => "no machine can run a task for this queue",
        "channel-stopped" => "the channel is stopped",
        "channel-retrying" => "the channel is retrying",
        "forwarding-failing" => "requests that are forwarded to the queue's home keep failing",
        "home-elsewhere" => {
            "the queue is stored at another queue manager, so its tasks do not \
            start here"
        }
        "move-stalled" => "the move of this queue to another queue manager is stalled",
        "home-disputed" => {
            "the queue managers have not agreed on which of them stores this queue, or a queue \
             that its handler uses"
        }
        _ if SHORTAGES.contains(&code) => "no machine has enough free resources for a task",
        _ => code,
    };
    format!("{fact}; {NEEDS_OBSERVE}")
}

/// Redacts `text`, which explains why a queue is not starting tasks.
///
/// If `identity` may read the details for the reason `code`, this only masks the queue and exchange
/// names that it may not see. Otherwise the text is replaced by a generic summary.
pub(crate) fn reason(identity: &Identity, code: &str, text: &mut String) {
    if identity.may(Right::Observe) || is_open(code) {
        handler_text(identity, text);
    } else {
        *text = summary(code);
    }
}

/// Redacts the "no handler can run" warning of `queue`. `code` identifies the cause, and `text` is
/// the warning.
///
/// If `identity` may not see the details of that cause, they are replaced by a generic summary.
pub(crate) fn unserved_warning(identity: &Identity, queue: &str, code: &str, text: &mut String) {
    if !identity.may(Right::Observe) && !is_open(code) {
        *text = format!(
            "no handler can run for queue \"{queue}\": {}",
            summary(code)
        );
    }
}

/// Redacts `text`, the one-sentence summary of why `queue` is or is not starting tasks.
///
/// `reason` is the reason code, if any. Set `has_workers` if the text may describe the state of
/// workers, which requires the `observe` right.
pub(crate) fn sentence(
    identity: &Identity,
    queue: &str,
    reason: Option<&str>,
    has_workers: bool,
    text: &mut String,
) {
    let is_closed = |code: &&str| !is_open(code) || (has_workers && SHORTAGES.contains(code));
    match reason.filter(is_closed) {
        Some(code) if !identity.may(Right::Observe) => {
            *text = format!("queue \"{queue}\" is held: {}", summary(code));
        }
        _ => handler_text(identity, text),
    }
}

/// Redacts `value`, the text that describes one of the conditions for starting a task. `name`
/// identifies the condition.
///
/// If `identity` may not see the details, they are replaced by generic text, such as "not met".
/// `reason` is the reason code for an unmet condition, if known.
pub(crate) fn condition(
    identity: &Identity,
    name: &str,
    is_met: bool,
    reason: Option<&str>,
    value: &mut String,
) {
    let is_shown = match name {
        "start-not-held" | "resources" | "process-serves" => is_met || reason.is_some_and(is_open),
        // For a remote home, the value describes the channel and its transmission queue.
        "at-home" => is_met,
        // For an available database, the value counts the connections of all queues.
        "database-connection" => reason == Some("database-unavailable"),
        _ => OPEN_CONDITIONS.contains(&name),
    };
    if is_shown || identity.may(Right::Observe) {
        handler_text(identity, value);
    } else if let Some(code @ "home-elsewhere") = reason {
        // This value is also shown for the condition `home-answers`, which is met.
        *value = summary(code);
    } else {
        let state = if is_met { "met" } else { "not met" };
        *value = format!("{state}; {NEEDS_OBSERVE}");
    }
}

/// Redacts `detail`, the description of an alarm on `queue`, so that it contains only what
/// `identity` may see.
pub(crate) fn alarm(identity: &Identity, queue: &str, name: &str, detail: &mut String) {
    if identity.may(Right::Observe) || OPEN_ALARMS.contains(&name) {
        handler_text(identity, detail);
    } else {
        *detail = format!("queue \"{queue}\": {}", summary(name));
    }
}

#[cfg(test)]
mod tests {
    use oncue_access::identity::Role;
    use oncue_core::alarm::Alarm;
    use oncue_core::trigger::hold::ALL_NAMES;

    use super::*;

    const MARKER: &str = "k4711";

    /// Returns whether an application sees the marker. An administrator must always see it.
    fn is_shown(redact: &dyn Fn(&Identity, &mut String)) -> bool {
        let application = Identity {
            role: Role::Application,
            ..Identity::local()
        };
        let (mut whole, mut narrow) = (MARKER.to_owned(), MARKER.to_owned());
        redact(&Identity::local(), &mut whole);
        redact(&application, &mut narrow);
        assert_eq!(whole, MARKER);
        narrow.contains(MARKER)
    }

    #[test]
    fn every_listed_code_exists() {
        for code in OPEN_REASONS.iter().chain(SHORTAGES) {
            assert!(ALL_NAMES.contains(code), "{code}");
        }
        for name in OPEN_ALARMS {
            assert!(Alarm::ALL.iter().any(|it| it.as_str() == *name), "{name}");
        }
    }

    #[test]
    fn only_the_text_of_a_listed_reason_is_shown_whatever_the_wording() {
        for (code, wanted) in [
            ("at-max-tasks", true),
            ("no-process", true),
            ("component-quarantined", false),
            ("start-failed", false),
            ("no-worker", false),
            ("channel-stopped", false),
            ("channel-retrying", false),
            ("home-disputed", false),
            ("of-a-newer-version", false),
        ] {
            let shown = [
                is_shown(&|who, text| reason(who, code, text)),
                is_shown(&|who, text| sentence(who, "a", Some(code), true, text)),
                is_shown(&|who, text| condition(who, "start-not-held", false, Some(code), text)),
                is_shown(&|who, text| condition(who, "process-serves", false, Some(code), text)),
                is_shown(&|who, text| unserved_warning(who, "a", code, text)),
            ];
            assert_eq!(shown, [wanted; 5], "{code}");
        }
        for has_workers in [false, true] {
            let code = Some("no-task-slot");
            let shown = is_shown(&|who, text| sentence(who, "a", code, has_workers, text));
            assert_eq!(shown, !has_workers);
        }
    }

    #[test]
    fn only_listed_conditions_and_alarms_are_shown_whatever_the_wording() {
        for (name, is_met, wanted) in [
            ("messages-count", false, true),
            ("target-has-room", true, false),
            ("database-connection", true, false),
            ("circuit-closed", true, false),
            ("circuit-closed", false, false),
            ("resources", false, false),
            ("at-home", false, false),
            ("machine-fits", true, false),
            ("host-owns-store", true, false),
            ("of-a-newer-version", true, false),
        ] {
            let shown = is_shown(&|who, text| condition(who, name, is_met, None, text));
            assert_eq!(shown, wanted, "{name}");
        }
        for name in [
            "held-by-error",
            "no-worker",
            "channel-retrying",
            "move-stalled",
            "schedule-unserved",
        ] {
            assert!(
                !is_shown(&|who, text| alarm(who, "a", name, text)),
                "{name}"
            );
        }
        assert!(is_shown(&|who, text| alarm(who, "a", "queue-full", text)));
    }
}
