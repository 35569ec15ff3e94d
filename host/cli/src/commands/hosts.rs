//! `hosts`: the owner of the store, its followers, and the last take-overs.

use std::time::Duration;

use oncue_store::cluster::UNFIT;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{duration_cell, format_duration};
use oncue_terminal::render::values::{at, cell, items, plain};
use serde_json::Value;

use super::Context;
use crate::client::Request;

/// Take-overs in the table; `-o json` has the rest.
const TAKEOVERS: usize = 10;

/// How long the owner, which alone knows of drains, is waited for. It may be what has failed.
const OWNER_WAIT: Duration = Duration::from_secs(1);

pub(super) fn run(context: &Context) -> Result<(), Failure> {
    let (view, screen) = (
        context.client.ask(Request::get(&["hosts"]))?,
        &context.screen,
    );
    if screen.is_json() {
        return screen.json(&view);
    }
    screen.headline(&plain(at(&view, "summary")))?;
    if at(&view, "shared") != true {
        return Ok(());
    }
    if at(&view, "database-error").is_string() {
        screen.line("as it was seen last:")?;
    }
    let machines = at(&view, "owner").as_str().and_then(|_| {
        let client = context.client.waiting(OWNER_WAIT);
        client.ask(Request::get(&["workers"])).ok()
    });
    let machines = machines.unwrap_or_default();
    let drained = items(at(&machines, "drained-hosts"));
    screen.table(&hosts(&view, drained), "no host is known")?;
    for why in items(at(&view, "unreached")) {
        screen.line(&plain(why))?;
    }
    screen.line("")?;
    screen.table(&takeovers(&view), "no take-over is known")
}

fn hosts(view: &Value, drained: &[Value]) -> Table {
    let mut table = Table::new(&["HOST", "ROLE", ">LAG", ">CLOCK", "VERSION", "URL", "STATE"]);
    for host in items(at(view, "hosts")) {
        let (mut tone, mut state) = state(host);
        if drained.contains(at(host, "name")) {
            state = match tone {
                Tone::Good => "drained; takes over only when no other can".to_owned(),
                _ => format!("drained; {state}"),
            };
            tone = Tone::Warn;
        }
        let offset = at(host, "clock-offset").as_i64().unwrap_or_default();
        let sign = if offset < 0 { '-' } else { '+' };
        table.row(vec![
            cell(host, "name"),
            cell(host, "role").tone(tone),
            Cell::new(
                at(host, "lag")
                    .as_u64()
                    .map(duration_cell)
                    .unwrap_or_default(),
            ),
            Cell::new(format!("{sign}{}", duration_cell(offset.unsigned_abs()))),
            cell(host, "version"),
            cell(host, "url"),
            Cell::new(state),
        ]);
    }
    table
}

fn state(host: &Value) -> (Tone, String) {
    match (at(host, "role").as_str(), at(host, "trouble").as_str()) {
        (Some("owner"), _) => (Tone::Strong, "runs the queues".to_owned()),
        (Some("follower"), None) => (Tone::Good, "can take over".to_owned()),
        (Some("follower"), Some(why)) if why.starts_with(UNFIT) => (
            Tone::Warn,
            format!("{why}; can take over only as a last resort"),
        ),
        (Some("follower"), Some(why)) => (Tone::Warn, format!("cannot take over: {why}")),
        _ => {
            let age = at(host, "heard-age").as_u64().unwrap_or_default();
            (Tone::Bad, format!("not heard for {}", format_duration(age)))
        }
    }
}

fn takeovers(view: &Value) -> Table {
    let mut table = Table::new(&["TAKE-OVER", "FROM", "TO", "REASON", "DETAIL"]);
    for takeover in items(at(view, "takeovers")).iter().take(TAKEOVERS) {
        let tone = if at(takeover, "planned") == true {
            Tone::Plain
        } else {
            Tone::Warn
        };
        table.row(vec![
            cell(takeover, "time"),
            cell(takeover, "from"),
            cell(takeover, "to"),
            cell(takeover, "reason").tone(tone),
            cell(takeover, "detail"),
        ]);
    }
    table
}
