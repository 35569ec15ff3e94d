//! `message lineage`: a message's way from queue to queue, as a tree.

use oncue_terminal::exit::Failure;
use oncue_terminal::render::text::{cut_line, last_words};
use oncue_terminal::render::time::{format_duration, format_timestamp};
use oncue_terminal::render::values::{at, items, plain};
use serde_json::Value;

use super::Context;
use crate::args::messages::IdArg;
use crate::client::Request;

/// Characters of a dead letter's detail.
const DETAIL_LENGTH: usize = 160;

pub(super) fn run(context: &Context, args: &IdArg) -> Result<(), Failure> {
    let (id, screen) = (args.id.to_string(), &context.screen);
    let lineage = context
        .client
        .ask(Request::get(&["messages", &id, "lineage"]))?;
    if screen.is_json() {
        return screen.json(&lineage);
    }
    if at(&lineage, "earlier-unknown") == true {
        screen.say("what came before is forgotten, or on a queue that you may not browse");
    }
    screen.text(&tree(items(&lineage), &id).join("\n"))?;
    if at(&lineage, "truncated") == true {
        screen.say("only the nearest messages are shown; name another to see those around it");
    }
    Ok(())
}

fn number(value: &Value, field: &str) -> u64 {
    at(value, field).as_u64().unwrap_or_default()
}

fn tree(messages: &[Value], asked: &str) -> Vec<String> {
    let mut lines = Vec::new();
    // What each ancestor draws in the lines below it.
    let mut margin: Vec<&str> = Vec::new();
    for (index, message) in messages.iter().enumerate() {
        let depth = number(message, "depth");
        let mut later = messages[index + 1..]
            .iter()
            .map(|next| number(next, "depth"));
        let stem = if later.clone().next() > Some(depth) {
            "│"
        } else {
            " "
        };
        let (branch, below) = match later.find(|next| *next <= depth) {
            _ if depth == 0 => ("", ""),
            Some(next) if next == depth => ("├─ ", "│  "),
            _ => ("└─ ", "   "),
        };
        margin.truncate(depth as usize);
        let (queue, id) = (plain(at(message, "queue")), plain(at(message, "id")));
        let put = format_timestamp(number(message, "put-time"));
        let mark = if id == asked { "  <- this one" } else { "" };
        lines.push(format!(
            "{}{branch}{queue}  {id}  put {put}{mark}",
            margin.concat()
        ));
        margin.push(below);
        let indent = margin.concat();
        lines.extend(
            facts(message)
                .iter()
                .map(|fact| format!("{indent}{stem} {fact}")),
        );
    }
    lines
}

/// What happened to a message, and where it is.
fn facts(message: &Value) -> Vec<String> {
    let events = items(at(message, "events")).iter();
    let mut facts: Vec<_> = events
        .map(|event| sentence(event, number(message, "put-time")))
        .collect();
    if let Some(queue) = at(message, "now-on").as_str() {
        let how = at(message, "detail")
            .as_str()
            .map(last_words)
            .or(at(message, "state").as_str());
        facts.push(format!(
            "now on {queue}: {}",
            cut_line(how.unwrap_or_default(), DETAIL_LENGTH)
        ));
    }
    facts
}

fn sentence(event: &Value, put_time: u64) -> String {
    let more = match (at(event, "reason").as_str(), number(event, "count")) {
        (Some(reason), _) => format!(" ({reason})"),
        (None, 1) => String::new(),
        (None, count) => format!(" {count} times, last"),
    };
    let after = format_duration(number(event, "time").saturating_sub(put_time));
    let task = at(event, "task")
        .as_u64()
        .map(|task| format!(", task {task}"))
        .unwrap_or_default();
    format!("{}{more} after {after}{task}", plain(at(event, "event")))
}
