//! `get`: messages under leases, printed, and then acknowledged.
//!
//! A message is acknowledged only after it was handed to the reader, so a closed pipe or a kill
//! loses nothing.

use std::io::{self, IsTerminal};
use std::time::Instant;

use oncue_api_types::client::{LeaseJson, MessageJson};
use oncue_core::code::Code;
use oncue_core::quantity::format_millis;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::time::format_timestamp;
use serde_json::Value;

use super::Context;
use super::message::{body_of, fetch_omitted_body, print_body};
use crate::args::messages::GetArgs;
use crate::client::{HttpAnswer, Request, decode};

/// Longest wait of one request, in milliseconds: the host's own bound.
const MAX_WAIT: u64 = 60_000;

/// A failed try uses up at least so many milliseconds of the wait, which bounds their number.
const LEAST_TRY: u64 = 1_000;

/// Gets, prints and acknowledges.
pub(super) fn run(context: &Context, args: &GetArgs) -> Result<(), Failure> {
    let Some(answer) = wait_for(context, args)? else {
        return Err(nothing(args));
    };
    let mut json = answer.json()?;
    if context.screen.is_json() && !args.keep {
        // Once a message is acknowledged, what was printed is its only copy.
        let messages = match &mut json {
            Value::Array(list) => list.as_mut_slice(),
            one => std::slice::from_mut(one),
        };
        for message in messages {
            fetch_omitted_body(context, args.queue.as_str(), message)?;
        }
    }
    let got: Vec<MessageJson> = match json.is_array() {
        true => decode(&json)?,
        false => vec![decode(&json)?],
    };
    if context.screen.is_json() {
        context.screen.json(&json)?;
        context.screen.flush()?;
    }
    let mut first_failure = Ok(());
    for message in &got {
        if !context.screen.is_json() {
            print(context, args, message)?;
            context.screen.flush()?;
        }
        if !args.keep {
            // The others were printed too, so one failure does not keep them from being settled.
            let acknowledged = acknowledge(context, message);
            first_failure = first_failure.and(acknowledged);
        }
    }
    first_failure
}

/// Asks until a message comes or the wait is over.
fn wait_for(context: &Context, args: &GetArgs) -> Result<Option<HttpAnswer>, Failure> {
    let mut left = args.wait;
    loop {
        let wait = left.min(MAX_WAIT);
        let request = Request::post(&["queues", args.queue.as_str(), "get"])
            .header("accept", "application/json")
            .query("wait", (wait > 0).then(|| format_millis(wait)))
            .query("max", (args.max > 1).then_some(args.max))
            .query("lease", args.lease.map(format_millis))
            .query("id", args.id)
            .query("correlation-id", args.correlation_id.as_ref())
            .wait(wait);
        let began = Instant::now();
        let answer = match context.client.send(request) {
            Err(failure) if failure.code == Some(Code::CommitUnknown) => {
                let waited = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                left = left.saturating_sub(waited.max(LEAST_TRY));
                if left == 0 {
                    return Err(failure);
                }
                context.screen.say(
                    "an answer was lost; still waiting. If it had a message, that returns when \
                     its lease ends",
                );
                continue;
            }
            answer => answer?,
        };
        if !answer.body.is_empty() {
            return Ok(Some(answer));
        }
        left -= wait;
        if left == 0 {
            return Ok(None);
        }
    }
}

fn nothing(args: &GetArgs) -> Failure {
    let queue = &args.queue;
    let which = match (&args.id, &args.correlation_id) {
        (Some(id), _) => format!("no message \"{id}\" that can be got"),
        (None, Some(id)) => format!("no message of correlation id \"{id}\" that can be got"),
        (None, None) => "no message that can be got".to_owned(),
    };
    let waited = match args.wait {
        0 => "; wait for one with --wait".to_owned(),
        wait => format!(" (waited {})", format_millis(wait)),
    };
    Failure::new(
        Exit::NotFound,
        format!("queue \"{queue}\" has {which}{waited}"),
    )
}

/// Prints one message for people: its token if it is kept, and its body.
fn print(context: &Context, args: &GetArgs, message: &MessageJson) -> Result<(), Failure> {
    let (screen, id) = (&context.screen, &message.id);
    let body = if message.body_omitted {
        // The list was too long; the message is ours under its lease, and can be read alone.
        let path = ["queues", args.queue.as_str(), "messages", id];
        context.client.send(Request::get(&path).raw_answer())?.body
    } else {
        body_of(message)?
    };
    if args.keep {
        let LeaseJson { token, until } = message.lease.clone().unwrap_or_default();
        let until = format_timestamp(until);
        if args.raw {
            screen.say(&format!("message {id}: lease {token} until {until}"));
        } else {
            screen.text(&format!("lease {token}"))?;
            screen.say(&format!("message {id}: yours until {until}"));
        }
    }
    let is_redirected = !io::stdout().is_terminal();
    if args.raw || (is_redirected && args.max == 1 && !args.keep) {
        screen.raw(&body)
    } else if is_redirected && let Ok(text) = std::str::from_utf8(&body) {
        // Only text: a line end could not tell binary bodies apart.
        screen.line(text)
    } else {
        print_body(screen, id, &body)
    }
}

fn acknowledge(context: &Context, message: &MessageJson) -> Result<(), Failure> {
    let token = message.lease.clone().unwrap_or_default().token;
    context
        .client
        .send(Request::post(&["leases", &token, "ack"]))
        .map(drop)
        .map_err(|failure| {
            let id = &message.id;
            let text = format!(
                "message \"{id}\" was printed, not acknowledged: {}",
                failure.message
            );
            Failure {
                message: text,
                ..failure
            }
        })
}
