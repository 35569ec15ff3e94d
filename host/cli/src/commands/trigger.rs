//! `trigger`, `pause` and `resume`.

use oncue_api_types::TriggerRequest;
use oncue_api_types::client::QueueView;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::values::{items, plain};
use serde_json::Value;

use super::{Context, done};
use crate::args::operations::{OnOff, PauseArgs, TriggerArgs};
use crate::client::{Request, decode};

/// The maximum number of queues that `oncue resume --process` inspects. The command warns if a
/// queue served by the resumed process is itself paused.
const MAX_CHECKED_QUEUES: usize = 20;

/// The reason codes which mean that a queue will start no tasks until an operator acts.
const LASTING_REASONS: [&str; 10] = [
    "trigger-off-by-operator",
    "trigger-type-none",
    "paused",
    "get-disabled",
    "no-process",
    "component-missing",
    "component-quarantined",
    "parked-message",
    "no-channel",
    "channel-stopped",
];

/// Turns a trigger on or off.
pub(super) fn run(context: &Context, args: &TriggerArgs) -> Result<(), Failure> {
    let name = args.queue.as_str();
    let is_on = args.state == OnOff::On;
    let request = Request::post(&["queues", name, "trigger"]);
    let answer = context
        .client
        .ask(request.json(&TriggerRequest { on: is_on }))?;
    let note = only_here(&answer)?;
    if is_on {
        warn_if_held(context, &answer, &[]);
    } else if answer["attributes"]["trigger"] == "none" {
        context.screen.say(&format!(
            "warning: queue \"{name}\" has trigger=none, so turning its trigger off has no \
             effect; to stop deliveries to AMQP clients, run \"oncue pause --queue {name}\""
        ));
    }
    let word = if is_on { "on" } else { "off" };
    done(
        context,
        &answer,
        &format!("queue \"{name}\": trigger is {word}{note}"),
    )
}

/// Pauses or resumes the host, a queue or a process. `verb` is `pause` or `resume`.
pub(super) fn pause(context: &Context, args: &PauseArgs, verb: &str) -> Result<(), Failure> {
    let (request, what) = match (&args.queue, &args.process) {
        (Some(queue), _) => {
            let request = Request::post(&["queues", queue.as_str(), verb]);
            (request, format!("queue \"{queue}\""))
        }
        (None, Some(process)) => {
            let request = Request::post(&["processes", process.as_str(), verb]);
            (request, format!("process \"{process}\""))
        }
        (None, None) => (Request::post(&[verb]), "the host".to_owned()),
    };
    let answer = context.client.ask(request)?;
    let note = args.queue.as_ref().map(|_| only_here(&answer));
    let note = note.transpose()?.unwrap_or_default();
    let state = if verb == "pause" {
        if args.queue.is_none() {
            let process = args.process.as_ref().map(ToString::to_string);
            super::away::warn_of_moves(context, process.as_deref());
        }
        describe_pause(args).to_owned()
    } else if args.queue.is_none() && args.process.is_none() {
        "is resumed; any queue or process that was paused separately stays paused".to_owned()
    } else {
        let is_paused = |path: &[&str]| {
            let view = context.client.ask(Request::get(path));
            view.is_ok_and(|view| view["paused"].as_bool() == Some(true))
        };
        match other_pause(&answer, &is_paused) {
            Some(pause) => format!("is no longer paused itself, but {pause}"),
            None => {
                // A queue without a trigger is served by consumers, which the resume does affect.
                warn_if_held(context, &answer, &["trigger-type-none"]);
                "is resumed".to_owned()
            }
        }
    };
    done(context, &answer, &format!("{what} {state}{note}"))
}

/// Returns the text that tells the user what pausing the host, a queue or a process stops.
fn describe_pause(args: &PauseArgs) -> &'static str {
    // AMQP consumers read directly from queues, so pausing a process does not affect them.
    if args.process.is_some() {
        "is paused: running tasks finish, but new tasks wait; AMQP deliveries continue unless the \
         queue or the host is paused"
    } else if args.queue.is_some() {
        "is paused: running tasks finish, but new tasks and AMQP deliveries wait; if it is a \
         transmission queue, its channel stops sending"
    } else {
        "is paused: running tasks finish, but new tasks and AMQP deliveries wait, and channels \
         stop sending"
    }
}

/// Warns if the queue in `view` cannot start tasks even after it was resumed or its trigger was
/// turned on.
///
/// Only problems that need an operator to act ([`LASTING_REASONS`]) cause a warning. `expected`
/// lists reason codes to ignore.
fn warn_if_held(context: &Context, view: &Value, expected: &[&str]) {
    let reason = view["reason"].as_str().unwrap_or_default();
    if LASTING_REASONS.contains(&reason) && !expected.contains(&reason) {
        let text = plain(&view["reason-text"]);
        context
            .screen
            .say(&format!("warning: the queue is still held: {text}"));
    }
}

/// Checks whether a queue or process that was just resumed is blocked by a different pause, such as
/// a pause of the whole host. If so, returns a description of that pause.
///
/// `view` is the resumed object. The callback `is_paused` takes an object's API path and returns
/// whether that object is known to be paused.
fn other_pause(view: &Value, is_paused: &dyn Fn(&[&str]) -> bool) -> Option<String> {
    let reason = view["reason"].as_str().unwrap_or_default();
    if reason == "paused" {
        return Some(plain(&view["reason-text"]));
    }
    // A queue reports only its first reason, and a disabled trigger comes before a pause.
    let is_process = view["queues"].is_array();
    if !is_process && !reason.starts_with("trigger-") {
        return None;
    }
    if is_paused(&["status"]) {
        return Some("the host is paused; run \"oncue resume\"".to_owned());
    }
    if is_process {
        let queues = items(&view["queues"]).iter().take(MAX_CHECKED_QUEUES);
        let mut queues = queues.filter_map(Value::as_str);
        let queue = queues.find(|&queue| is_paused(&["queues", queue]))?;
        return Some(format!(
            "queue \"{queue}\" is paused; run \"oncue resume --queue {queue}\""
        ));
    }
    let process = view["attributes"]["process"].as_str()?;
    (!process.is_empty() && is_paused(&["processes", process])).then(|| {
        format!("process \"{process}\" is paused; run \"oncue resume --process {process}\"")
    })
}

/// Returns a note telling the user to repeat a pause, resume or trigger change on the queue manager
/// that stores the queue. `answer` is the host's description of the queue.
///
/// Returns an empty string if the queue is stored locally and no move affects it.
fn only_here(answer: &Value) -> Result<String, Failure> {
    let queue: QueueView = decode(answer)?;
    if queue.reason.as_deref() == Some("queue-moving") {
        return Ok(format!(
            "; a queue move is under way, and this change affects only the local queue manager. \
             If \"oncue queue home {name}\" shows that this queue is moving, repeat the command at \
             its destination, where it may already run",
            name = queue.name
        ));
    }
    if queue.reason.as_deref() != Some("home-elsewhere") {
        return Ok(String::new());
    }
    let home = plain(&queue.attributes["home"]);
    Ok(format!(
        "; this change affects only the local queue manager, but the queue's tasks run at \
         \"{home}\" (its home queue manager), so repeat the command there"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resume_names_the_pause_that_still_applies() {
        let check = |view: &Value, paused: &str, wanted: &str| {
            let pause = other_pause(view, &|path: &[&str]| path.join("/") == paused);
            assert_eq!(pause.unwrap_or_default(), wanted);
        };
        let held = json!({ "reason": "paused", "reason-text": "the host is paused" });
        check(&held, "", "the host is paused");
        let queue = json!({ "reason": "trigger-type-none", "attributes": { "process": "p" } });
        check(&queue, "", "");
        check(&queue, "status", "the host is paused; run \"oncue resume\"");
        check(
            &queue,
            "processes/p",
            "process \"p\" is paused; run \"oncue resume --process p\"",
        );
        let process = json!({ "queues": ["a", "b"] });
        check(
            &process,
            "queues/b",
            "queue \"b\" is paused; run \"oncue resume --queue b\"",
        );
    }

    #[test]
    fn pausing_a_process_does_not_claim_to_stop_deliveries() {
        let mut args = PauseArgs {
            queue: None,
            process: None,
        };
        assert!(describe_pause(&args).contains("AMQP deliveries wait"));
        assert!(describe_pause(&args).contains("channels stop sending"));
        args.process = Some(crate::args::values::process_name("p").expect("a name"));
        assert!(describe_pause(&args).contains("AMQP deliveries continue"));
    }
}
