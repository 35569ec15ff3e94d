//! The `check queue` command, which rates one queue by its depth, age, alarms and outages.

use oncue_api_types::client::QueueView;
use oncue_core::alarm::Alarm;
use oncue_terminal::render::time::{format_duration, number_of};

use super::{CheckState, Measure, Verdict, severity, unanswered};
use crate::args::check::CheckQueueArgs;
use crate::client::Request;
use crate::commands::Context;
use crate::commands::queue::hold_word;

/// Returns the Nagios status for a queue, given the code for why it is not starting tasks.
fn outage_state(reason: &str) -> CheckState {
    // The queue's own alarms are not enough. Some outages, such as an unavailable database, raise
    // their alarm on the host or another object, which the caller may not be allowed to see.
    match reason {
        "store-stopped" => CheckState::Critical,
        "circuit-open"
        | "database-unavailable"
        | "component-missing"
        | "component-quarantined"
        | "start-failed"
        | "no-worker"
        | "no-channel"
        | "channel-retrying"
        | "channel-stopped" => CheckState::Warning,
        _ => CheckState::Ok,
    }
}

/// Returns whether an outage would currently affect this queue. That is the case if the queue has
/// messages, or if the store has stopped, which makes puts fail even on an empty queue.
fn is_affected(view: &QueueView) -> bool {
    view.depth > 0 || view.reason.as_deref() == Some("store-stopped")
}

/// Adds a queue's outage, dead letters and alarms to its Nagios check result, and raises the
/// severity to match.
fn add_troubles(verdict: &mut Verdict, view: &QueueView) {
    if let Some(reason) = view.reason.as_deref().filter(|_| is_affected(view)) {
        verdict.state = verdict.state.max(outage_state(reason));
    }
    if let Some(count @ 1..) = view.failures.as_ref().map(|it| it.dead_letters) {
        let letters = number_of(count, "dead letter");
        verdict.text.push_str(&format!(", {letters}"));
        verdict.state = verdict.state.max(CheckState::Warning);
    }
    for name in &view.alarms {
        let is_critical = |alarm: &Alarm| alarm.as_str() == name && alarm.needs_a_person();
        let state = severity(Alarm::ALL.iter().any(is_critical));
        verdict.text.push_str(&format!(", alarm {name}"));
        verdict.state = verdict.state.max(state);
    }
}

pub(super) fn check(context: &Context, args: &CheckQueueArgs) -> Verdict {
    match context
        .client
        .read(Request::get(&["queues", args.queue.as_str()]))
    {
        Ok(view) => judge(&view, args),
        Err(failure) => unanswered(context, &failure),
    }
}

fn judge(view: &QueueView, args: &CheckQueueArgs) -> Verdict {
    let (name, depth, reason) = (&view.name, view.depth, view.reason_text.as_deref());
    // The queue's home cannot report that this manager's messages or requests do not reach it.
    let local = [Alarm::AlarmsUndelivered, Alarm::ForwardingFailing].map(Alarm::as_str);
    let has_local_fault = view.alarms.iter().any(|it| local.contains(&it.as_str()));
    if view.reason.as_deref() == Some("home-elsewhere") && !has_local_fault {
        let why = reason.unwrap_or_default();
        return Verdict {
            state: CheckState::Unknown,
            text: format!(
                "queue {name}: {why}; run this check against the queue manager that \
                stores the queue"
            ),
            data: Vec::new(),
        };
    }
    let whole = |number: Option<u64>| number.map(|number| number as f64);
    let seconds = |millis: Option<u64>| millis.map(|millis| millis as f64 / 1_000.0);
    // An older host reports only `oldest-age`, which covers ready messages.
    let oldest = view.oldest_age.max(view.oldest_message_age);
    let age = oldest.max(view.stalled_for);
    let data = vec![
        Measure {
            label: "depth",
            value: depth as f64,
            unit: "",
            warning: whole(args.warn_depth),
            critical: whole(args.crit_depth),
        },
        Measure {
            label: "age",
            value: seconds(age).unwrap_or_default(),
            unit: "s",
            warning: seconds(args.warn_age),
            critical: seconds(args.crit_age),
        },
    ];
    let worst = data.iter().map(Measure::state).max();
    let mut text = format!("queue {name}: {}", number_of(depth, "message"));
    if let Some(age) = age {
        let label = match view.stalled_for > oldest {
            true => "stalled for",
            false => "oldest",
        };
        text.push_str(&format!(", {label} {}", format_duration(age)));
    }
    if view.paused && view.reason.as_deref() == Some("trigger-type-none") {
        text.push_str(", paused");
    }
    let is_disputed = view.reason.as_deref() == Some("home-disputed");
    if let Some(reason) = reason.filter(|_| is_affected(view) || is_disputed) {
        text.push_str(&format!(", {}: {reason}", hold_word(view)));
    }
    let mut verdict = Verdict {
        state: match is_disputed {
            true => CheckState::Critical,
            false => worst.unwrap_or(CheckState::Ok),
        },
        text,
        data,
    };
    add_troubles(&mut verdict, view);
    if view.oldest_message_unread == Some(true) && args.warn_age.or(args.crit_age).is_some() {
        add_unknown_age(&mut verdict);
    }
    verdict
}

/// Adds a note to a Nagios check result that the age of the oldest message could not be checked. An
/// OK status becomes UNKNOWN, but a warning or critical status is kept.
fn add_unknown_age(verdict: &mut Verdict) {
    let note = ", age unknown (the host is busy or could not read the oldest message)";
    verdict.text.push_str(note);
    if verdict.state == CheckState::Ok {
        verdict.state = CheckState::Unknown;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{judge_alarms, line};
    use super::*;
    use crate::client::sample;

    fn args(bounds: [Option<u64>; 4]) -> CheckQueueArgs {
        let [warn_depth, crit_depth, warn_age, crit_age] = bounds;
        CheckQueueArgs {
            queue: "q".parse().expect("a name"),
            warn_depth,
            crit_depth,
            warn_age,
            crit_age,
        }
    }

    fn view(depth: u64, age: Option<u64>) -> QueueView {
        sample(
            json!({ "name": "q", "depth": depth, "oldest-age": age, "reason": "paused",
                "reason-text": "paused | by hand" }),
        )
    }

    #[test]
    fn bounds_decide_and_are_told() {
        let check = |depth: u64, age: Option<u64>, bounds: [Option<u64>; 4], wanted: CheckState| {
            let verdict = judge(&view(depth, age), &args(bounds));
            assert_eq!(verdict.state, wanted, "{verdict:?}");
        };
        check(5, Some(1_000), [None; 4], CheckState::Ok);
        check(5, None, [Some(5), Some(9), None, None], CheckState::Warning);
        check(
            9,
            None,
            [Some(5), Some(9), None, None],
            CheckState::Critical,
        );
        check(
            1,
            Some(60_000),
            [None, None, Some(30_000), Some(90_000)],
            CheckState::Warning,
        );
        check(
            9,
            Some(30_000),
            [Some(5), None, None, Some(30_000)],
            CheckState::Critical,
        );
        check(0, None, [Some(1), None, Some(1), None], CheckState::Ok);
    }

    #[test]
    fn every_alarm_shows_in_both_checks() {
        for alarm in Alarm::ALL {
            let (name, is_critical) = (alarm.as_str(), alarm.needs_a_person());
            let listed = json!({ "alarm": name, "needs-a-person": is_critical });
            let of_host = judge_alarms(sample(json!({ "active": 1, "alarms": [listed] })));
            let of_queue = judge(
                &sample(json!({ "name": "q", "alarms": [name] })),
                &args([None; 4]),
            );
            for verdict in [of_host, of_queue] {
                assert_eq!(verdict.state as u8, 1 + u8::from(is_critical), "{name}");
                assert!(verdict.text.contains(name), "{}", verdict.text);
            }
        }
        let none = judge_alarms(sample(json!({ "active": 0, "alarms": [] })));
        assert_eq!(none.state, CheckState::Ok);
    }

    #[test]
    fn messages_that_wait_for_an_unavailable_database_are_a_warning() {
        let view = json!({ "name": "q", "depth": 5, "reason": "database-unavailable" });
        let verdict = judge(&sample(view), &args([None; 4]));
        assert_eq!(verdict.state, CheckState::Warning);
    }

    #[test]
    fn messages_that_wait_for_an_outage_are_not_ok_without_an_alarm_on_the_queue() {
        let state = |reason: &str, depth: u64| {
            let view = json!({ "name": "q", "depth": depth, "reason": reason });
            judge(&sample(view), &args([None; 4])).state
        };
        for reason in [
            "circuit-open",
            "component-missing",
            "component-quarantined",
            "start-failed",
            "no-worker",
            "no-channel",
            "channel-retrying",
            "channel-stopped",
        ] {
            assert!(oncue_core::trigger::hold::ALL_NAMES.contains(&reason));
            assert_eq!(state(reason, 5), CheckState::Warning, "{reason}");
            assert_eq!(state(reason, 0), CheckState::Ok, "{reason}");
        }
        assert_eq!(state("store-stopped", 5), CheckState::Critical);
        assert_eq!(state("store-stopped", 0), CheckState::Critical);
        assert_eq!(state("rate-limited", 5), CheckState::Ok);
    }

    #[test]
    fn a_queue_that_is_held_after_a_restore_is_critical() {
        let view = json!({ "name": "q", "reason": "home-disputed", "reason-text": "restored" });
        let verdict = judge(&sample(view), &args([None; 4]));
        assert_eq!(verdict.state, CheckState::Critical);
        assert_eq!(verdict.text, "queue q: 0 messages, held: restored");
    }

    #[test]
    fn an_alarm_queue_that_cannot_reach_its_home_is_a_warning() {
        let state = |alarms: &[&str]| {
            let view = json!({ "name": "q", "reason": "home-elsewhere", "alarms": alarms });
            judge(&sample(view), &args([None; 4])).state
        };
        assert_eq!(state(&[]), CheckState::Unknown);
        assert_eq!(state(&["alarms-undelivered"]), CheckState::Warning);
        assert_eq!(state(&["forwarding-failing"]), CheckState::Warning);
    }

    #[test]
    fn messages_that_wait_for_a_retry_have_an_age() {
        let view = json!({ "name": "q", "depth": 5, "oldest-age": null, "stalled-for": 3_000 });
        let verdict = judge(&sample(view), &args([None, None, None, Some(2_000)]));
        assert_eq!(verdict.state, CheckState::Critical);
        assert!(verdict.text.contains(", stalled for 3"), "{verdict:?}");
    }

    #[test]
    fn a_message_that_blocks_its_group_has_an_age() {
        let view = json!({ "name": "q", "depth": 5, "oldest-age": 1, "oldest-message-age": 3_000 });
        let verdict = judge(&sample(view), &args([None, None, None, Some(2_000)]));
        assert_eq!(verdict.state, CheckState::Critical);
        assert!(verdict.text.contains(", oldest 3"), "{verdict:?}");
    }

    #[test]
    fn an_age_that_could_not_be_read_is_not_ok() {
        let view = json!({ "name": "q", "depth": 5, "oldest-message-unread": true });
        let state = |bounds| judge(&sample(view.clone()), &args(bounds)).state;
        assert_eq!(state([None, None, Some(1), None]), CheckState::Unknown);
        assert_eq!(state([None, Some(5), Some(1), None]), CheckState::Critical);
        assert_eq!(state([None; 4]), CheckState::Ok);
    }

    #[test]
    fn the_pause_of_a_queue_without_a_trigger_is_shown() {
        let view = json!({ "name": "q", "reason": "trigger-type-none", "paused": true });
        let verdict = judge(&sample(view), &args([None; 4]));
        assert_eq!(verdict.text, "queue q: 0 messages, paused");
    }

    #[test]
    fn the_line_is_that_of_the_convention() {
        let verdict = judge(
            &view(5, Some(1_500)),
            &args([Some(5), Some(9), None, Some(60_000)]),
        );
        assert_eq!(
            line(&verdict),
            "ONCUE WARNING - queue q: 5 messages, oldest 1.5s, held: paused / by hand \
             | depth=5;5;9;0 age=1.5s;;60;0"
        );
        let idle = judge(&view(0, None), &args([None; 4]));
        assert_eq!(
            line(&idle),
            "ONCUE OK - queue q: 0 messages | depth=0;;;0 age=0s;;;0"
        );
    }
}
