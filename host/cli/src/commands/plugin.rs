//! `plugin`: what the host serves; with no host, what a component is and whether it would load.

use std::time::{Duration, Instant};

use oncue_core::definition::NEXT_FAULT;
use oncue_core::quantity::number_of;
use oncue_manager::contract::plugin::NEXT_VERSION;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::values::{at, cell, items, plain};
use serde_json::Value;

use super::{Context, done, failures, rollout, short_digest, workers};
use crate::args::operations::{PluginArg, PluginCommand, WaitArgs};
use crate::args::values::millis;
use crate::client::Request;

/// How long `plugin wait` waits unless told.
const USUAL_WAIT: &str = "5m";

/// Runs a command about plugins.
pub(super) fn run(context: &Context, command: &PluginCommand) -> Result<(), Failure> {
    match command {
        PluginCommand::List => list(context),
        PluginCommand::Show(args) => show(context, args),
        PluginCommand::Wait(args) => wait(context, args),
        PluginCommand::Promote(args) => rollout::promote(context, args),
        PluginCommand::Rollback(args) => rollback(context, args),
        PluginCommand::Inspect(args) => crate::offline::inspect(&context.screen, &args.file),
        PluginCommand::Check(args) => {
            crate::offline::check(&context.screen, &context.config, &args.file)
        }
        PluginCommand::Componentize(args) => {
            oncue_authors::commands::component::componentize(&context.screen, args)
        }
        PluginCommand::Pack(args) => {
            oncue_authors::commands::component::pack(&context.screen, args)
        }
    }
}

fn list(context: &Context) -> Result<(), Failure> {
    let answer = context.client.list("plugins", &[], None)?;
    if context.screen.is_json() {
        return context.screen.json(&answer);
    }
    context.screen.table(
        &table(&answer),
        "no plugin is known yet; drop one into the plugins directory",
    )
}

fn table(answer: &Value) -> Table {
    let mut titles = vec!["PLUGIN", "STATE", "DIGEST", "STYLE", "QUEUES", "FILE"];
    let has_failures = items(answer).iter().any(failures::has_any);
    if has_failures {
        titles.extend(failures::COUNTS);
    }
    titles.push("REASON");
    let mut table = Table::new(&titles);
    // An ignored file has no other name.
    if has_failures && items(at(answer, "ignored")).is_empty() {
        table.set_minor(&["STYLE", "FILE"]);
    }
    let mut plugins: Vec<_> = items(answer).iter().collect();
    plugins.sort_by_key(|plugin| {
        (
            !failures::is_failing(plugin),
            at(plugin, "state") == "ready",
            !failures::has_any(plugin),
        )
    });
    for plugin in plugins {
        let mut row = vec![
            cell(plugin, "name"),
            state(plugin),
            Cell::new(short_digest(&plain(at(plugin, "digest")))),
            cell(plugin, "style"),
            cell(plugin, "queues"),
            cell(plugin, "file"),
        ];
        if has_failures {
            row.extend(failures::counts(plugin));
        }
        let refusal = Some(reason(plugin)).filter(|text| !text.is_empty());
        row.push(refusal.map_or_else(|| failures::cause(plugin), Cell::new));
        table.row(row);
    }
    for file in items(at(answer, "ignored")) {
        let none = || Cell::new("");
        let state = Cell::new("ignored").tone(Tone::Bad);
        let mut row = vec![none(), state, none(), none(), none(), cell(file, "file")];
        row.resize_with(titles.len() - 1, none);
        row.push(cell(file, "reason"));
        table.row(row);
    }
    table
}

/// Why it does not serve, in a line: of several faults the first, and where the others are.
fn reason(plugin: &Value) -> String {
    let reason = plain(at(plugin, "reason"));
    let name = plain(at(plugin, "name"));
    if has_fact(plugin, NEXT_VERSION) {
        // What was wrong with the file before needs no cure any more.
        return String::new();
    }
    if let Some(summary) = rollout::summary(plugin) {
        return summary;
    }
    let mut faults = reason.split(NEXT_FAULT);
    let first = faults.next().unwrap_or_default();
    match faults.count() {
        0 if reason.is_empty() && at(plugin, "state") == "missing" => {
            "its file is not there; drop it".to_owned()
        }
        0 => reason,
        more => format!("{first}; {more} more: oncue plugin show {name}"),
    }
}

fn state(plugin: &Value) -> Cell {
    let tone = match plain(at(plugin, "state")).as_str() {
        _ if failures::is_failing(plugin) => Tone::Bad,
        "ready" => Tone::Good,
        "quarantined" => Tone::Bad,
        _ => Tone::Warn,
    };
    Cell::new(state_text(plugin)).tone(tone)
}

fn state_text(plugin: &Value) -> String {
    let state = plain(at(plugin, "state"));
    let mut text = state;
    if text == "quarantined" && !at(plugin, "digest").is_null() {
        // The version before the bad one goes on.
        text.push_str(", serving on");
    }
    if !at(plugin, "rollout").is_null() {
        text.push_str(", rolling out");
    }
    if failures::is_failing(plugin) {
        text.push_str(", failing");
    }
    for (fact, told) in [("pinned", "pinned"), (NEXT_VERSION, "compiling the next")] {
        if has_fact(plugin, fact) {
            text.push_str(", ");
            text.push_str(told);
        }
    }
    text
}

fn has_fact(plugin: &Value, name: &str) -> bool {
    let mut facts = at(plugin, "facts").as_array().into_iter().flatten();
    facts.any(|fact| fact.get(0).and_then(Value::as_str) == Some(name))
}

fn show(context: &Context, args: &PluginArg) -> Result<(), Failure> {
    let view = context
        .client
        .ask(Request::get(&["plugins", &args.plugin]))?;
    if context.screen.is_json() {
        return context.screen.json(&view);
    }
    let name = plain(at(&view, "name"));
    let state = state_text(&view);
    context
        .screen
        .headline(&format!("plugin \"{name}\": {state}"))?;
    for fault in plain(at(&view, "reason")).split(NEXT_FAULT) {
        if !fault.is_empty() {
            context.screen.text(&format!("  {fault}"))?;
        }
    }
    if let Some(line) = failures::line(&view) {
        context.screen.text(&line)?;
    }
    rollout::show(context, &view)?;
    let mut facts = Table::new(&["", ""]);
    for name in ["file", "digest", "style", "process", "queues", "previous"] {
        facts.row(vec![Cell::new(name), cell(&view, name)]);
    }
    for fact in at(&view, "facts").as_array().into_iter().flatten() {
        let part = |index: usize| fact.get(index).map(plain).unwrap_or_default();
        facts.row(vec![Cell::new(part(0)), Cell::new(part(1))]);
    }
    context.screen.table(&facts, "")
}

fn wait(context: &Context, args: &WaitArgs) -> Result<(), Failure> {
    let time = args.timeout.as_deref().unwrap_or(USUAL_WAIT);
    let limit = millis(time).map_err(|why| Failure::new(Exit::Usage, why))?;
    let end = Instant::now() + Duration::from_millis(limit);
    let waited = |path: &[&str]| {
        let request = Request::get(path).query("wait", Some(time));
        context.client.ask(request.wait(limit))
    };
    context
        .screen
        .progress(|| "waiting for the plugins directory ...".to_owned());
    if let Some(name) = &args.plugin {
        let plugin = waited(&["plugins", name])?;
        demand_ready(std::slice::from_ref(&plugin))?;
        workers::await_loading(context, Some(name), end)?;
        let digest = short_digest(&plain(at(&plugin, "digest")));
        let facts = items(at(&plugin, "facts"));
        let is_pinned = facts
            .iter()
            .any(|fact| fact.get(0).is_some_and(|name| name == "pinned"));
        let pinned = if is_pinned {
            ", pinned by a rollback until its file has other bytes"
        } else {
            ""
        };
        let next = rollout::summary(&plugin).map_or(String::new(), |text| format!("; {text}"));
        return done(
            context,
            &plugin,
            &format!("plugin \"{name}\" serves version {digest}{pinned}{next}"),
        );
    }
    waited(&["plugins"])?;
    let all = context.client.list("plugins", &[], None)?;
    demand_ready(items(&all))?;
    workers::await_loading(context, None, end)?;
    let count = number_of(items(&all).len() as u64, "plugin");
    done(context, &all, &format!("{count} ready"))
}

/// Fails with a line for each plugin whose files do not serve.
fn demand_ready(plugins: &[Value]) -> Result<(), Failure> {
    let unready = plugins
        .iter()
        .filter(|plugin| at(plugin, "state") != "ready");
    let faults: Vec<_> = unready
        .map(|plugin| {
            let (name, state) = (plain(at(plugin, "name")), state_text(plugin));
            format!("plugin \"{name}\" is {state}: {}", reason(plugin))
        })
        .collect();
    match faults.as_slice() {
        [] => Ok(()),
        [only] => Err(Failure::new(Exit::Refused, only.as_str())),
        _ => Err(Failure::new(Exit::Refused, "several plugins are not ready").with_faults(faults)),
    }
}

fn rollback(context: &Context, args: &PluginArg) -> Result<(), Failure> {
    let name = &args.plugin;
    let answer = context
        .client
        .ask(Request::post(&["plugins", name, "rollback"]))?;
    let digest = short_digest(&plain(at(&answer, "digest")));
    let sentence = format!("plugin \"{name}\" serves version {digest} until its file changes");
    done(context, &answer, &sentence)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bad_drop_over_a_good_version_is_told_apart() {
        let answer = json!([
            { "name": "a", "file": "a.wasm", "state": "ready", "digest": "0123456789abcdef",
              "style": "message", "queues": ["a", "b"], "reason": null },
            { "name": "b", "file": "b.wasm", "state": "quarantined", "digest": "ff",
              "style": "message", "queues": ["c"], "reason": "file \"b.wasm\" is no component" },
            { "name": "c", "file": "c.wasm", "state": "quarantined", "digest": null,
              "style": null, "queues": [], "reason": "no" },
        ]);
        let text = table(&answer).render(None, false);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[3].starts_with("a       ready                    0123456789ab  message"));
        assert!(lines[1].contains("quarantined, serving on"), "{text}");
        assert!(
            lines[1].ends_with("file \"b.wasm\" is no component"),
            "{text}"
        );
        assert!(lines[2].contains("quarantined  "), "{text}");
        let held = json!({
            "state": "ready", "facts": [["size", "1"], ["pinned", "by"], ["next version", "is"]],
        });
        assert_eq!(state_text(&held), "ready, pinned, compiling the next");
        let mended = json!({
            "state": "quarantined", "digest": "ff", "reason": "of the file before",
            "facts": [["next version", "is"]],
        });
        assert_eq!(
            state_text(&mended),
            "quarantined, serving on, compiling the next"
        );
        assert_eq!(reason(&mended), "");
    }

    #[test]
    fn a_list_tells_the_first_fault() {
        let check = |state: &str, text: Option<&str>, told: &str| {
            let plugin = json!({ "name": "a", "state": state, "reason": text });
            assert_eq!(reason(&plugin), told);
        };
        check("ready", None, "");
        check("missing", None, "its file is not there; drop it");
        check("quarantined", Some("bad [x]"), "bad [x]");
        check(
            "quarantined",
            Some("one; also two; also three [x]"),
            "one; 2 more: oncue plugin show a",
        );
    }
}
