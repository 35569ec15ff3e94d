//! Rollouts: `plugin promote`, and both versions in what the other plugin commands print.

use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table};
use oncue_terminal::render::time::format_number;
use oncue_terminal::render::values::{at, plain};
use serde_json::Value;

use super::{Context, done, short_digest};
use crate::args::operations::PromoteArgs;
use crate::client::Request;

pub(super) fn promote(context: &Context, args: &PromoteArgs) -> Result<(), Failure> {
    let name = &args.plugin;
    let request = Request::post(&["plugins", name, "promote"]);
    let answer = context
        .client
        .ask(request.query("digest", args.digest.as_deref()))?;
    let sentence = format!("plugin \"{name}\" serves version {}", digest(&answer));
    done(context, &answer, &sentence)
}

/// A plugin's rollout in one line, if it has one.
pub(super) fn summary(plugin: &Value) -> Option<String> {
    let rollout = at(plugin, "rollout");
    let next = rollout.get("next")?;
    Some(format!(
        "next version {} gets {} % and waits for {}",
        digest(next),
        number(next, "share"),
        plain(at(rollout, "waits-for"))
    ))
}

/// Prints both versions side by side, if the plugin has a rollout.
pub(super) fn show(context: &Context, plugin: &Value) -> Result<(), Failure> {
    let Some(summary) = summary(plugin) else {
        return Ok(());
    };
    let (screen, rollout) = (&context.screen, at(plugin, "rollout"));
    screen.text(&format!("  {summary}"))?;
    let last = at(rollout, "last-regression");
    if !last.is_null() {
        screen.text(&format!(
            "  regressions: {}, the last {} in task {}",
            number(rollout, "regressions"),
            plain(at(last, "outcome")),
            number(last, "task")
        ))?;
    }
    let name = plain(at(plugin, "name"));
    screen.text(&format!(
        "  to end it: oncue plugin promote {name}, or oncue plugin rollback {name}"
    ))?;
    screen.line("")?;
    screen.table(&table(rollout), "")?;
    screen.line("")
}

fn table(rollout: &Value) -> Table {
    let mut table = Table::new(&["ROLLOUT", "CURRENT", "NEXT"]);
    let mut row = |label: &str, show: fn(&Value) -> String| {
        let [current, next] = ["current", "next"].map(|side| Cell::new(show(at(rollout, side))));
        table.row(vec![Cell::new(label), current, next]);
    };
    row("version", digest);
    row("share", |it| format!("{} %", number(it, "share")));
    row("handled", |it| format_number(number(it, "handled")));
    row("failed", |it| {
        let percent = 100.0 * per_call(it, "failed");
        format!("{} ({percent:.1} %)", format_number(number(it, "failed")))
    });
    row("time per call", |it| {
        format!("{:.2} ms", per_call(it, "micros") / 1e3)
    });
    row("fuel per call", |it| {
        format_number(per_call(it, "fuel") as u64)
    });
    table
}

fn digest(version: &Value) -> String {
    short_digest(&plain(at(version, "digest")))
}

fn number(value: &Value, name: &str) -> u64 {
    at(value, name).as_u64().unwrap_or_default()
}

fn per_call(version: &Value, name: &str) -> f64 {
    let calls = number(version, "handled") + number(version, "failed");
    number(version, name) as f64 / calls.max(1) as f64
}
