//! The `plugin` commands. Those that need no host are delegated to `offline` and `oncue_authors`.

use std::time::{Duration, Instant};

use oncue_api_types::client::{PluginView, PluginsPage, ProcessView, QueueView, RolledBack};
use oncue_api_types::{NEXT_VERSION, PINNED};
use oncue_core::code::Code;
use oncue_core::definition::split_joined_faults;
use oncue_core::quantity::number_of;
use oncue_terminal::cells;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::{Cell, Table, Tone};
use serde_json::Value;

use super::{Context, done, failures, rollout, short_digest, workers};
use crate::args::operations::{PluginArg, PluginCommand, WaitArgs};
use crate::args::values::millis;
use crate::client::{Request, decode};

/// The default timeout of `plugin wait`.
const DEFAULT_WAIT: &str = "5m";

/// The maximum number of queues that a `plugin` command looks up to see whether they still exist.
/// The number is limited because each lookup is a separate HTTP request.
const MAX_CHECKED_QUEUES: usize = 100;

/// Runs a `plugin` subcommand.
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
    let none = "the host has no plugins yet; copy a WebAssembly component (.wasm) into the \
        plugins directory, or see \"oncue alarms\" if one is already there";
    context.present(&answer, |page: PluginsPage| {
        warn_of_queues(context, &page.plugins);
        context.screen.table(&table(page), none)
    })
}

/// Warns if a queue defined by one of the ready `plugins` has been deleted, or if an operator's
/// `trigger=none` keeps its handler from running. Lookup errors other than "unknown queue" are
/// ignored, because the user may not have permission to see the queue.
fn warn_of_queues(context: &Context, plugins: &[PluginView]) {
    let ready = plugins.iter().filter(|it| it.state == "ready");
    let queues = ready.flat_map(|it| it.queues.iter().map(move |queue| (&it.name, queue)));
    for (name, queue) in queues.take(MAX_CHECKED_QUEUES) {
        let answer = context
            .client
            .ask(Request::get(&["queues", queue.as_str()]));
        if let Ok(answer) = &answer
            && let Ok(view) = decode::<QueueView>(answer)
        {
            // This compares text, because the API's warnings have no codes.
            for warning in &view.warnings {
                if warning.ends_with("--reset trigger\"") {
                    context.screen.say(&format!("warning: {warning}"));
                }
            }
        }
        if answer.is_err_and(|failure| failure.code == Some(Code::UnknownQueue)) {
            context.screen.say(&format!(
                "warning: queue \"{queue}\" of plugin \"{name}\" does not exist; to create it \
                 again, run: oncue queue define {queue}"
            ));
        }
    }
}

/// Warns of each plugin that returns a result, but has no output queue and apparently no manifest.
/// Lookup errors are ignored, because the user may not have permission to see the process.
fn warn_of_logged_output(context: &Context, plugins: &[PluginView]) {
    // Without a manifest, a plugin reads only the queue of its own name.
    let suspects = plugins.iter().filter(|it| {
        matches!(it.style.as_deref(), Some("command" | "wasi-http"))
            && it.queues == std::slice::from_ref(&it.name)
    });
    for plugin in suspects.take(MAX_CHECKED_QUEUES) {
        let request = Request::get(&["processes", plugin.process.as_str()]);
        if let Ok(answer) = context.client.ask(request)
            && let Ok(process) = decode::<ProcessView>(&answer)
            && lacks_manifest_and_output(&process)
        {
            context.screen.say(&format!(
                "warning: plugin \"{}\" has no manifest that sets \"output\", so its output goes \
                 only to the task log, unless the message has a reply queue. Copy its manifest \
                 into the plugins directory",
                plugin.name
            ));
        }
    }
}

fn lacks_manifest_and_output(process: &ProcessView) -> bool {
    let origins = &process.origins;
    !origins.contains_key("output") && !origins.values().any(|it| it == "manifest")
}

fn table(mut page: PluginsPage) -> Table {
    let mut titles = vec!["PLUGIN", "STATE", "DIGEST", "STYLE", "QUEUES", "FILE"];
    let has_failures = page.plugins.iter().any(|it| it.failures.is_some());
    if has_failures {
        titles.extend(failures::COUNTS);
    }
    titles.push("REASON");
    let mut table = Table::new(&titles);
    // Keep the FILE column if there are ignored files, because it is their only identifier.
    if has_failures && page.ignored.is_empty() {
        table.set_minor(&["STYLE", "FILE"]);
    }
    page.plugins.sort_by_key(|it| {
        let is_failing = failures::is_failing(&it.failures);
        (!is_failing, it.state == "ready", it.failures.is_none())
    });
    for it in &page.plugins {
        let digest = it.digest.as_deref().map(short_digest);
        let mut row = cells![it.name, state(it), digest, it.style, it.queues, it.file];
        let failures = it.failures.clone().unwrap_or_default();
        if has_failures {
            row.extend(failures::counts(&failures));
        }
        let refusal = Some(reason(it)).filter(|text| !text.is_empty());
        row.push(refusal.map_or_else(|| failures::cause(&failures), Cell::new));
        table.row(row);
    }
    for file in &page.ignored {
        let state = Cell::new("ignored").tone(Tone::Bad);
        let mut row = cells!["", state, "", "", "", file.file];
        row.resize(titles.len() - 1, Cell::new(""));
        row.push(Cell::new(&file.reason));
        table.row(row);
    }
    table
}

/// Returns the text of a plugin's REASON column. The first case that applies is used:
///
/// - While a new version is compiling, the text is empty.
/// - During a rollout, the text is the rollout's status.
/// - Otherwise the text says why the plugin is not serving. If there are several errors, it gives
///   the first and explains how to see the rest.
fn reason(plugin: &PluginView) -> String {
    let reason = plugin.reason.clone().unwrap_or_default();
    if has_fact(plugin, NEXT_VERSION) {
        // A new version is compiling, so the previous file's error is obsolete.
        return String::new();
    }
    if let Some(summary) = rollout::summary(plugin) {
        return summary;
    }
    let faults = split_joined_faults(&reason);
    let first = faults.first().copied().unwrap_or_default();
    match faults.len().saturating_sub(1) {
        0 if reason.is_empty() && plugin.state == "missing" => {
            format!("\"{}\" is missing; copy the component there", plugin.file)
        }
        0 => first.to_owned(),
        more => format!(
            "{first}. To see all errors ({more} more), run: oncue plugin show {}",
            plugin.name
        ),
    }
}

fn state(plugin: &PluginView) -> Cell {
    let tone = match plugin.state.as_str() {
        _ if failures::is_failing(&plugin.failures) => Tone::Bad,
        "ready" => Tone::Good,
        "quarantined" => Tone::Bad,
        _ => Tone::Warn,
    };
    Cell::new(state_text(plugin)).tone(tone)
}

fn state_text(plugin: &PluginView) -> String {
    // When a new file is quarantined, the previous version keeps serving.
    let serves_on = plugin.state == "quarantined" && plugin.digest.is_some();
    let mut text = plugin.state.clone();
    text.extend(serves_on.then_some(", previous version active"));
    text.extend(plugin.rollout.is_some().then_some(", rolling out"));
    text.extend(failures::is_failing(&plugin.failures).then_some(", failing"));
    text.extend(has_fact(plugin, PINNED).then_some(", pinned"));
    text.extend(has_fact(plugin, NEXT_VERSION).then_some(", compiling next version"));
    text
}

fn has_fact(plugin: &PluginView, name: &str) -> bool {
    let mut names = plugin.facts.iter().filter_map(|fact| fact.first());
    names.any(|it| it == name)
}

fn show(context: &Context, args: &PluginArg) -> Result<(), Failure> {
    let (request, screen) = (Request::get(&["plugins", &args.plugin]), &context.screen);
    context.show(request, |view: PluginView| {
        screen.headline(&format!("plugin \"{}\": {}", view.name, state_text(&view)))?;
        let faults = split_joined_faults(view.reason.as_deref().unwrap_or_default());
        for fault in faults.into_iter().filter(|fault| !fault.is_empty()) {
            screen.text(&format!("  {fault}"))?;
        }
        if let Some(failures) = &view.failures {
            screen.text(&failures::line(failures))?;
        }
        rollout::show(context, &view)?;
        let mut facts = Table::new(&["", ""]);
        facts.row(cells!["file", view.file]);
        facts.row(cells!["digest", view.digest]);
        facts.row(cells!["style", view.style]);
        facts.row(cells!["process", view.process]);
        facts.row(cells!["queues", view.queues]);
        facts.row(cells!["previous", view.previous]);
        for fact in &view.facts {
            facts.row(fact.iter().take(2).map(Cell::new).collect());
        }
        screen.table(&facts, "")
    })
}

fn wait(context: &Context, args: &WaitArgs) -> Result<(), Failure> {
    let time = args.timeout.as_deref().unwrap_or(DEFAULT_WAIT);
    let limit = millis(time).map_err(|why| Failure::new(Exit::Usage, why))?;
    let end = Instant::now() + Duration::from_millis(limit);
    let waited = |path: &[&str]| {
        let request = Request::get(path).query("wait", Some(time));
        context.client.ask(request.wait(limit)).map_err(as_wait)
    };
    context
        .screen
        .progress(|| "waiting for plugins to load ...".to_owned());
    if let Some(name) = &args.plugin {
        let answer = waited(&["plugins", name])?;
        let plugin: PluginView = decode(&answer)?;
        require_ready(std::slice::from_ref(&plugin))?;
        warn_of_queues(context, std::slice::from_ref(&plugin));
        warn_of_logged_output(context, std::slice::from_ref(&plugin));
        workers::await_loading(context, Some(name), end)?;
        let digest = short_digest(plugin.digest.as_deref().unwrap_or_default());
        let pinned = if has_fact(&plugin, PINNED) {
            ". It was rolled back to this version, and keeps it until the plugin's file changes"
        } else {
            ""
        };
        let next = rollout::summary(&plugin).map_or(String::new(), |text| format!("; {text}"));
        let process = plugin.process.as_str();
        let sentence = match context.client.ask(Request::get(&["processes", process])) {
            Err(failure) if failure.code == Some(Code::UnknownProcess) => format!(
                "plugin \"{name}\" has loaded version {digest}, but it cannot handle messages \
                 without a process definition. To create one, run: oncue process define {process}"
            ),
            _ => format!("plugin \"{name}\" serves version {digest}{pinned}{next}"),
        };
        return done(context, &answer, &sentence);
    }
    waited(&["plugins"])?;
    let all = context.client.list("plugins", &[], None)?;
    let PluginsPage {
        plugins, ignored, ..
    } = decode(&all)?;
    for it in &ignored {
        let warning = format!("warning: \"{}\" is ignored: {}", it.file, it.reason);
        context.screen.say(&warning);
    }
    for it in plugins.iter().filter(|it| has_fact(it, PINNED)) {
        context.screen.say(&format!(
            "warning: plugin \"{}\" was rolled back, so an earlier version runs instead of the \
             file in the plugins directory",
            it.name
        ));
    }
    require_ready(&plugins)?;
    warn_of_queues(context, &plugins);
    warn_of_logged_output(context, &plugins);
    workers::await_loading(context, None, end)?;
    let count = number_of(plugins.len() as u64, "plugin");
    done(context, &all, &format!("{count} ready"))
}

/// Rewords a `plugin-loading` error to say that `oncue plugin wait` timed out, which the host's
/// message does not mention. Other errors are returned unchanged.
fn as_wait(mut failure: Failure) -> Failure {
    if failure.code == Some(Code::PluginLoading) {
        failure.message.insert_str(0, "the wait timed out: ");
    }
    failure
}

/// Fails with one line for each plugin that is not ready.
fn require_ready(plugins: &[PluginView]) -> Result<(), Failure> {
    let fault = |it: &PluginView| {
        format!(
            "plugin \"{}\" is {}: {}",
            it.name,
            state_text(it),
            reason(it)
        )
    };
    let unready = plugins.iter().filter(|plugin| plugin.state != "ready");
    let faults: Vec<_> = unready.map(fault).collect();
    match faults.as_slice() {
        [] => Ok(()),
        [only] => Err(Failure::new(Exit::Refused, only.as_str())),
        _ => Err(Failure::new(Exit::Refused, "several plugins are not ready").with_faults(faults)),
    }
}

fn rollback(context: &Context, args: &PluginArg) -> Result<(), Failure> {
    let name = &args.plugin;
    let request = Request::post(&["plugins", name, "rollback"]).when_unknown(format!(
        "the plugin may have been rolled back already. If so, another rollback would select an \
         even older version; check \"oncue plugin show {name}\" first"
    ));
    let answer = context.client.ask(request)?;
    let digest = short_digest(&decode::<RolledBack>(&answer)?.digest);
    // The rollback has succeeded, so a failed lookup only makes the advice less specific.
    let look_up = |kind: &str| context.client.ask(Request::get(&[kind, name])).ok();
    let plugin = look_up("plugins").and_then(|it| decode::<PluginView>(&it).ok());
    let advice = rollback_advice(plugin.as_ref(), look_up("processes").as_ref());
    let sentence = format!(
        "plugin \"{name}\" now uses version {digest}. The rollback lasts until you put a \
         different build in the plugins directory; copying the same build again does not end the \
         rollback{advice}"
    );
    done(context, &answer, &sentence)
}

/// Returns the sentences of advice that may apply after a rollback, given the views of the plugin
/// and its process. A view is `None` if it could not be read.
fn rollback_advice(plugin: Option<&PluginView>, process: Option<&Value>) -> String {
    // An embedded manifest is reverted together with its component.
    let is_embedded = plugin.iter().flat_map(|it| &it.facts).any(|fact| {
        matches!(fact.as_slice(), [key, at] if key == "manifest" && at.starts_with("embedded in "))
    });
    let may_be_paused = process.is_none_or(|it| {
        !it["origins"]["rollout.share"].is_null() && it["attributes"]["rollout"]["share"] == 0
    });
    let mut advice = String::new();
    if !is_embedded {
        advice.push_str(". A manifest file is not reverted; if you changed one, undo that change");
    }
    if may_be_paused {
        advice.push_str(
            ". If you paused a rollout, rollout.share is still 0; raise it, or the next version \
             gets all messages at once",
        );
    }
    advice
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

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
        let text = table(sample(json!({ "plugins": answer }))).render(None, false);
        let lines: Vec<&str> = text.lines().collect();
        let width = "quarantined, previous version active".len();
        let ready = format!("a       {:width$}  0123456789ab  message", "ready");
        assert!(lines[3].starts_with(&ready), "{text}");
        assert!(
            lines[1].contains("quarantined, previous version active"),
            "{text}"
        );
        assert!(
            lines[1].ends_with("file \"b.wasm\" is no component"),
            "{text}"
        );
        assert!(lines[2].contains("quarantined  "), "{text}");
        let held = json!({
            "state": "ready", "facts": [["size", "1"], ["pinned", "by"], ["next version", "is"]],
        });
        assert_eq!(
            state_text(&sample(held)),
            "ready, pinned, compiling next version"
        );
        let mended: PluginView = sample(json!({
            "state": "quarantined", "digest": "ff", "reason": "of the file before",
            "facts": [["next version", "is"]],
        }));
        assert_eq!(
            state_text(&mended),
            "quarantined, previous version active, compiling next version"
        );
        assert_eq!(reason(&mended), "");
    }

    #[test]
    fn a_manifest_or_an_output_queue_prevents_the_output_warning() {
        let warns = |origins| lacks_manifest_and_output(&sample(json!({ "origins": origins })));
        assert!(warns(json!({})));
        assert!(warns(json!({ "memory": "operator" })));
        assert!(!warns(json!({ "output": "operator" })));
        assert!(!warns(json!({ "memory": "manifest" })));
    }

    #[test]
    fn a_rollback_gives_only_the_advice_that_may_apply() {
        let plugin = |at: &str| sample::<PluginView>(json!({ "facts": [["manifest", at]] }));
        let packed = plugin("embedded in p.wasm");
        let advice = |share: u8, origins: Value| {
            let attributes = json!({ "rollout": { "share": share } });
            let process = json!({ "attributes": attributes, "origins": origins });
            rollback_advice(Some(&packed), Some(&process))
        };
        assert_eq!(advice(0, json!({})), "");
        assert_eq!(advice(10, json!({ "rollout.share": "operator" })), "");
        assert!(advice(0, json!({ "rollout.share": "operator" })).contains("still 0"));
        let overridden = plugin("p.toml, which overrides the manifest embedded in p.wasm");
        for plugin in [Some(&overridden), None] {
            let advice = rollback_advice(plugin, None);
            assert!(advice.contains("not reverted") && advice.contains("still 0"));
        }
    }

    #[test]
    fn a_wait_that_times_out_reports_the_timeout() {
        let text = "it is compiling";
        let failure = as_wait(Failure::coded(Code::PluginLoading, text));
        let wanted = "the wait timed out: it is compiling";
        assert!(failure.message.contains(wanted), "{failure:?}");
    }

    #[test]
    fn a_list_tells_the_first_fault() {
        let check = |state: &str, text: Option<&str>, told: &str| {
            let plugin = json!({ "name": "a", "file": "b.wasm", "state": state, "reason": text });
            assert_eq!(reason(&sample(plugin)), told);
        };
        check("ready", None, "");
        check(
            "missing",
            None,
            "\"b.wasm\" is missing; copy the component there",
        );
        check("quarantined", Some("bad [x]"), "bad [x]");
        check(
            "quarantined",
            Some("one; also two; also three [x]"),
            "one. To see all errors (2 more), run: oncue plugin show a",
        );
    }
}
