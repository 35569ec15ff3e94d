//! `trigger`, `pause` and `resume`.

use oncue_api_types::TriggerRequest;
use oncue_api_types::client::QueueView;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::values::plain;
use serde_json::Value;

use super::{Context, done};
use crate::args::operations::{OnOff, PauseArgs, TriggerArgs};
use crate::client::{Request, decode};

/// Turns a trigger on or off.
pub(super) fn run(context: &Context, args: &TriggerArgs) -> Result<(), Failure> {
    let name = args.queue.as_str();
    let is_on = args.state == OnOff::On;
    let request = Request::post(&["queues", name, "trigger"]);
    let answer = context
        .client
        .ask(request.json(&TriggerRequest { on: is_on }))?;
    let note = only_here(&answer)?;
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
        "is paused: running tasks finish, but new tasks and AMQP deliveries wait"
    } else {
        "is resumed"
    };
    done(context, &answer, &format!("{what} {state}{note}"))
}

/// Returns a note for the user if the queue is stored on another queue manager, because the change
/// then affects only this one. Otherwise returns an empty string.
fn only_here(answer: &Value) -> Result<String, Failure> {
    let queue: QueueView = decode(answer)?;
    if queue.reason.as_deref() != Some("home-elsewhere") {
        return Ok(String::new());
    }
    let home = plain(&queue.attributes["home"]);
    Ok(format!(
        "; this change affects only the local queue manager, but the queue's tasks run at \
         \"{home}\" (its home queue manager), so repeat the command there"
    ))
}
