//! The `check` command, which prints one status line in the Nagios plugin format.
//!
//! Its exit codes follow that convention and differ from those of other commands: 0 ok, 1 warning,
//! 2 critical, 3 unknown. Errors are therefore reported in the status line rather than as a
//! [`Failure`], unless the output cannot be written.

use oncue_api_types::client::{AlarmView, AlarmsView, QueueView, StatusView};
use oncue_core::alarm::Alarm;
use oncue_core::code::Code;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::text::escape_line;
use oncue_terminal::render::time::{format_duration, number_of};
use serde_json::{Value, json};

use super::Context;
use crate::args::check::{CheckCommand, CheckQueueArgs};
use crate::client::{Client, Request};

/// The Nagios exit code for "unknown". `oncue check` also uses it for usage errors.
pub(crate) const UNKNOWN: u8 = CheckState::Unknown as u8;

/// The maximum number of alarms named in the output of `check alarms`.
const NAMED_ALARMS: usize = 5;

/// The status of a check. The values are the exit codes of the Nagios plugin convention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckState {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

impl CheckState {
    fn word(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
            Self::Critical => "CRITICAL",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// The result of an `oncue check` monitoring command.
#[derive(Clone, Debug)]
struct Verdict {
    state: CheckState,
    text: String,
    /// The Nagios performance data that is printed after the status text.
    data: Vec<Measure>,
}

#[derive(Clone, Debug)]
struct Measure {
    label: &'static str,
    value: f64,
    unit: &'static str,
    warning: Option<f64>,
    critical: Option<f64>,
}

impl Measure {
    fn state(&self) -> CheckState {
        let reaches = |bound: Option<f64>| bound.is_some_and(|bound| self.value >= bound);
        if reaches(self.critical) {
            CheckState::Critical
        } else if reaches(self.warning) {
            CheckState::Warning
        } else {
            CheckState::Ok
        }
    }

    /// Formats the measurement as Nagios performance data:
    /// `'label'=value[unit];[warning];[critical];0`.
    fn written(&self) -> String {
        let bound = |bound: Option<f64>| bound.map(|bound| bound.to_string()).unwrap_or_default();
        format!(
            "{}={}{};{};{};0",
            self.label,
            self.value,
            self.unit,
            bound(self.warning),
            bound(self.critical)
        )
    }
}

/// Runs a check, prints its status line, and sets the Nagios exit code.
pub(super) fn run(context: &Context, command: &CheckCommand) -> Result<(), Failure> {
    let verdict = match command {
        CheckCommand::Ready => ready(context),
        CheckCommand::Live => live(context),
        CheckCommand::Alarms => match context.client.read(Request::get(&["alarms"])) {
            Ok(answer) => judge_alarms(answer),
            Err(failure) => unanswered(context, &failure),
        },
        CheckCommand::Queue(args) => queue(context, args),
    };
    if context.screen.is_json() {
        let data: Vec<Value> = verdict.data.iter().map(measure_json).collect();
        context.screen.json(&json!({
            "state": verdict.state.word().to_ascii_lowercase(), "text": verdict.text,
            "data": data,
        }))?;
    } else {
        context.screen.line(&escape_line(&line(&verdict)))?;
    }
    match verdict.state {
        CheckState::Ok => Ok(()),
        // The status is already on stdout, so these failures only carry the exit code.
        CheckState::Warning => Err(Failure::new(Exit::Failed, "")),
        CheckState::Critical => Err(Failure::new(Exit::Usage, "")),
        CheckState::Unknown => Err(Failure::new(Exit::NotFound, "")),
    }
}

fn measure_json(measure: &Measure) -> Value {
    json!({
        "label": measure.label, "value": measure.value, "unit": measure.unit,
        "warning": measure.warning, "critical": measure.critical,
    })
}

fn line(verdict: &Verdict) -> String {
    let mut line = format!("ONCUE {} - {}", verdict.state.word(), verdict.text);
    // A `|` starts the performance data, so the text must not contain one.
    line = line.replace('|', "/");
    if !verdict.data.is_empty() {
        let data: Vec<String> = verdict.data.iter().map(Measure::written).collect();
        line.push_str(&format!(" | {}", data.join(" ")));
    }
    line
}

/// Converts a failed request to the host into a Nagios check result.
fn failed(failure: &Failure) -> Verdict {
    let state = match failure.exit {
        Exit::Unreachable | Exit::Failed => CheckState::Critical,
        Exit::Refused | Exit::NotFound | Exit::Usage | Exit::Done => CheckState::Unknown,
    };
    Verdict {
        state,
        text: failure.message.clone(),
        data: Vec::new(),
    }
}

/// Converts a failed request into a Nagios check result. Use it for requests that only the host
/// that owns the shared store can serve.
///
/// If no host owns the store, the result is critical. The cause is then read from `/v1/hosts`,
/// because listing alarms also needs an owner.
fn unanswered(context: &Context, failure: &Failure) -> Verdict {
    let mut verdict = failed(failure);
    if failure.code == Some(Code::StoreMoved) {
        verdict.state = CheckState::Critical;
        let hosts = context.client.ask(Request::get(&["hosts"]));
        if let Some(why) = hosts.unwrap_or_default()["database-error"].as_str() {
            let alarm = Alarm::DatabaseUnreachable.as_str();
            verdict.text =
                format!("the host cannot reach the database or the store's owner: {why} [{alarm}]");
        }
    }
    verdict
}

fn ready(context: &Context) -> Verdict {
    let answered = context.client.probe(&context.config, "readyz");
    // A fallback client has no token, so its request would add a denial to the audit log.
    let status = |client: Client| -> Option<StatusView> {
        let is_ours = client.base() == context.client.base();
        is_ours
            .then(|| client.read(Request::get(&["status"])))?
            .ok()
    };
    match answered.map(status) {
        Ok(Some(status)) => Verdict {
            state: CheckState::Ok,
            text: format!(
                "{} {} is ready, {}, {} running",
                status.name,
                status.version,
                number_of(status.queues, "queue"),
                status.running
            ),
            data: [
                ("depth", status.depth),
                ("running", status.running),
                (
                    "dead-letters",
                    status.dead_letters + status.backout_dead_letters,
                ),
                ("alarms", status.alarms),
            ]
            .map(|(label, value)| Measure {
                label,
                value: value as f64,
                unit: "",
                warning: None,
                critical: None,
            })
            .into(),
        },
        // A host that is not ready is critical regardless of the error code.
        Err(failure) => Verdict {
            state: CheckState::Critical,
            ..failed(&failure)
        },
        // The host is ready, but this client may not read its status.
        Ok(None) => Verdict {
            state: CheckState::Ok,
            text: "the host is ready".to_owned(),
            data: Vec::new(),
        },
    }
}

fn live(context: &Context) -> Verdict {
    match context.client.probe(&context.config, "livez") {
        Ok(_) => Verdict {
            state: CheckState::Ok,
            text: "the host process is responding".to_owned(),
            data: Vec::new(),
        },
        Err(failure) => failed(&failure),
    }
}

/// Returns the Nagios status for an alarm: critical if it needs an operator, and otherwise a
/// warning.
fn severity(needs_a_person: bool) -> CheckState {
    match needs_a_person {
        true => CheckState::Critical,
        false => CheckState::Warning,
    }
}

fn judge_alarms(AlarmsView { active, mut alarms }: AlarmsView) -> Verdict {
    let state_of = |alarm: &AlarmView| severity(alarm.needs_a_person);
    alarms.sort_by_key(|alarm| std::cmp::Reverse(state_of(alarm)));
    let mut text = number_of(active, "alarm");
    for alarm in alarms.iter().take(NAMED_ALARMS) {
        text.push_str(&format!("; {} [{}]", alarm.detail, alarm.alarm));
    }
    let measure = Measure {
        label: "alarms",
        value: active as f64,
        unit: "",
        warning: Some(1.0),
        critical: None,
    };
    Verdict {
        state: alarms.first().map_or(measure.state(), state_of),
        text,
        data: vec![measure],
    }
}

/// Returns the Nagios status for `reason`, the code that says why a queue is not starting tasks.
///
/// Checking only the queue's alarms could miss an outage, because the alarm may be raised on the
/// host or on another object. The reason code is available to every caller who may see the queue.
fn outage_state(reason: &str) -> CheckState {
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

/// Returns whether a queue's hold reason matters. A stopped store affects even an empty queue,
/// because puts fail.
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

fn queue(context: &Context, args: &CheckQueueArgs) -> Verdict {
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
    if view.reason.as_deref() == Some("home-elsewhere") {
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
        text.push_str(&format!(", {}: {reason}", super::queue::hold_word(view)));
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

/// Adds a note that the message age limits could not be checked. An OK status becomes UNKNOWN, but
/// a warning or critical status is kept.
fn add_unknown_age(verdict: &mut Verdict) {
    let note = ", age unknown (the host is busy or could not read the oldest message)";
    verdict.text.push_str(note);
    if verdict.state == CheckState::Ok {
        verdict.state = CheckState::Unknown;
    }
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

    use super::*;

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

    #[test]
    fn who_cannot_be_asked_is_critical_and_what_is_not_there_unknown() {
        let of = |exit: Exit| failed(&Failure::new(exit, "x")).state;
        assert_eq!(of(Exit::Unreachable), CheckState::Critical);
        assert_eq!(of(Exit::Failed), CheckState::Critical);
        assert_eq!(of(Exit::NotFound), CheckState::Unknown);
        assert_eq!(of(Exit::Refused), CheckState::Unknown);
        assert_eq!(
            [
                CheckState::Ok,
                CheckState::Warning,
                CheckState::Critical,
                CheckState::Unknown
            ]
            .map(|state| state as u8),
            [0, 1, 2, 3]
        );
    }
}
