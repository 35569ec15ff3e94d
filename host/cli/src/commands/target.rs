//! `target`: shared limits and circuit breakers.

use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::values::{at, items, plain};
use serde_json::Value;

use super::{Context, done};
use crate::args::target::TargetCommand;
use crate::client::Request;

pub(super) fn run(context: &Context, command: &TargetCommand) -> Result<(), Failure> {
    let (name, verb) = match command {
        TargetCommand::List => return list(context),
        TargetCommand::Probe(args) => (args.target.as_str(), "probe"),
        TargetCommand::Close(args) => (args.target.as_str(), "close"),
    };
    let answer = context
        .client
        .ask(Request::post(&["targets", name, verb]))?;
    let state = match at(&answer, "circuit").as_str() {
        Some("open") => "the next message that is due probes it; see \"oncue target list\"",
        Some("probing") => "a probe is under way; see \"oncue target list\"",
        Some("off") => "it has no circuit breaker; set target.breaker=on for one of its queues",
        _ => "its circuit is closed",
    };
    done(context, &answer, &format!("target \"{name}\": {state}"))
}

fn list(context: &Context) -> Result<(), Failure> {
    let answer = context.client.ask(Request::get(&["targets"]))?;
    if context.screen.is_json() {
        return context.screen.json(&answer);
    }
    let targets = items(at(&answer, "targets"));
    let mut table = Table::new(&[
        "TARGET",
        "CIRCUIT",
        "RUNNING",
        "MAX-TASKS",
        "RATE",
        "WAITING",
        "QUEUES",
        "DETAIL",
    ]);
    for target in targets {
        table.row(row(target));
    }
    context
        .screen
        .table(&table, "no queue has a target; see \"oncue target --help\"")?;
    let defined = at(&answer, "defined").as_u64().unwrap_or_default();
    let more = defined.saturating_sub(targets.len() as u64);
    if more > 0 {
        context.screen.say(&format!("{more} more are not listed"));
    }
    Ok(())
}

fn row(target: &Value) -> Vec<Cell> {
    let cell = |field| Cell::new(plain(at(target, field)));
    let circuit = match at(target, "next-probe") {
        Value::Null => cell("circuit"),
        _ => cell("circuit").tone(Tone::Bad),
    };
    let mut row = vec![cell("name"), circuit];
    row.extend(
        [
            "running",
            "max-tasks",
            "rate",
            "waiting",
            "queues",
            "detail",
        ]
        .map(cell),
    );
    row
}
