//! `schedule`: when the host itself puts messages, and running a schedule by hand.

use oncue_core::schedule::{on_clocks_of, zone};
use oncue_core::time::Timestamp;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{duration_cell, format_timestamp};
use oncue_terminal::render::values::{at, cell, items, plain};
use serde_json::Value;

use super::{Context, done};
use crate::args::definitions::ScheduleCommand;
use crate::client::Request;

/// Runs a command about schedules.
pub(super) fn run(context: &Context, command: &ScheduleCommand) -> Result<(), Failure> {
    match command {
        ScheduleCommand::List => list(context),
        ScheduleCommand::Run(args) => run_now(context, args.queue.as_str()),
    }
}

fn run_now(context: &Context, queue: &str) -> Result<(), Failure> {
    let request = Request::post(&["schedules", queue, "run"]);
    let answer = context.client.ask(request)?;
    let id = plain(at(&answer, "id"));
    done(
        context,
        &answer,
        &format!("queue \"{queue}\": message {id} is put"),
    )
}

fn list(context: &Context) -> Result<(), Failure> {
    let answer = context.client.list("schedules", &[], None)?;
    if context.screen.is_json() {
        return context.screen.json(&answer);
    }
    let none = "no queue has a schedule; set one with: oncue queue alter NAME schedule=@daily";
    context.screen.table(&table(&answer), none)
}

/// The name of the reader's time zone, unless it is UTC.
fn own_zone() -> Option<String> {
    let of_system = || {
        Some(
            std::fs::read_link("/etc/localtime")
                .ok()?
                .to_str()?
                .to_owned(),
        )
    };
    let named = std::env::var("TZ").ok().or_else(of_system)?;
    let name = named.trim_start_matches(':').rsplit("zoneinfo/").next()?;
    (!name.ends_with("UTC")).then(|| name.to_owned())
}

fn table(answer: &Value) -> Table {
    let own = own_zone().and_then(|name| zone(&name).ok());
    let mut titles = vec!["QUEUE", "CRON", "ZONE", ">IN", "NEXT", "UTC"];
    titles.extend(own.map(|_| "YOUR TIME"));
    titles.push("WARNING");
    let mut table = Table::new(&titles);
    let now = at(answer, "now").as_u64().unwrap_or_default();
    for schedule in items(answer) {
        let next = &schedule["runs"][0];
        let time = at(next, "time").as_u64();
        let text = |text: Option<String>| Cell::new(text.unwrap_or_default());
        let mut row = vec![
            cell(schedule, "queue"),
            cell(schedule, "cron"),
            cell(schedule, "zone"),
            text(time.map(|time| duration_cell(time.saturating_sub(now)))),
            cell(next, "local"),
            text(time.map(format_timestamp)),
        ];
        row.extend(own.map(|own| text(time.and_then(|time| on_clocks_of(own, Timestamp(time))))));
        row.push(cell(schedule, "warnings").tone(Tone::Warn));
        table.row(row);
    }
    table
}

/// What stands beside the next run in UTC: the same in the schedule's zone, if that is another.
pub(super) fn beside_utc(view: &Value) -> String {
    let local = at(view, "next-scheduled-local").as_str();
    let local = local.filter(|local| !local.ends_with(" UTC"));
    local.map(|local| format!(", {local}")).unwrap_or_default()
}
