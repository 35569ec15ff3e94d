//! The `apply` command, which applies a definitions file atomically and prints each change.
//!
//! The host computes the changes, so a dry run and a real run follow the same rules.

use std::collections::BTreeSet;

use oncue_api_types::client::{Changes, DefinitionChange, QueuesPage};
use oncue_core::names::QueueName;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::text::escape_line;
use oncue_terminal::render::time::number_of;
use oncue_terminal::render::values::items;
use serde_json::{Value, json};

use super::writing::toml_of;
use super::{Context, ObjectKind, document, nested, rabbitmq, reading, topology};
use crate::args::files::ApplyArgs;
use crate::client::{Request, decode};
use crate::commands::dangling;

/// Applies a definitions file to the host and prints the changes.
pub(in crate::commands) fn run(context: &Context, args: &ApplyArgs) -> Result<(), Failure> {
    let mut file = reading::file(&args.file, args.vhost.as_deref())?;
    if let Some(skipped) = &mut file.skipped {
        let on_host = topology::keep_additions(context, &mut file.topology)?;
        rabbitmq::resolve(skipped, &mut file.topology, &on_host);
    }
    let wanted = &file.objects;
    if wanted.is_empty() && file.topology.count() == 0 {
        let text = "the input has no definitions to apply; check the file, or the command that \
                    produced it";
        context.screen.warn_incomplete(text);
    }
    let body = request_body(&file);
    let request = if args.dry_run {
        Request::post(&["definitions", "changes"]).read_only()
    } else {
        Request::post(&["definitions"])
    };
    let targets = dangling::targets(context);
    let answer = context.client.ask(request.json(&body));
    let answer = answer.map_err(|failure| with_outcome(failure, args.dry_run))?;
    let screen = &context.screen;
    let Changes { changes } = decode(&answer)?;
    let changed = changes.iter().map(|it| (it.what.clone(), it.name.clone()));
    let changed: BTreeSet<(String, String)> = changed.collect();
    let is_import = file.skipped.is_some();
    let warn = || {
        if is_import {
            for warning in rabbitmq::expiry_warnings(&file.topology) {
                screen.warn_incomplete(&warning);
            }
        }
        if let Some(warning) = rabbitmq::vhost_warning(file.vhost.as_deref()) {
            screen.warn_incomplete(&warning);
        }
        topology::warn_of_defined_queues(context, &file.topology);
        if !args.dry_run && !changed.is_empty() {
            warn_of_queues(context, &changed);
            dangling::warn_of_lost_limits(context, targets);
        }
    };
    if screen.is_json() {
        warn();
        let changes = items(&answer["changes"]);
        let mut report = json!({ "changes": changes, "dry-run": args.dry_run });
        if let Some(skipped) = &file.skipped {
            report["not-imported"] = json!(skipped);
        }
        return screen.json(&report);
    }
    for change in &changes {
        screen.line(&escape_line(&line(change)))?;
    }
    let total = count_definitions(&file);
    let skipped = file.skipped.unwrap_or_default();
    for it in &skipped {
        let line = format!(
            "! {} \"{}\" is not imported: {}",
            it.what, it.name, it.reason
        );
        screen.line(&escape_line(&line))?;
    }
    let mut summary = summary(total, changed.len(), args.dry_run);
    if !skipped.is_empty() {
        summary.push_str(&format!("; {} not imported (marked !)", skipped.len()));
    }
    screen.say(&summary);
    warn();
    Ok(())
}

/// Counts the objects in a definitions file.
///
/// A queue can appear twice, with its AMQP declaration under `[declared.NAME]` and its attributes
/// under `[queue.NAME]`. Such a queue is counted once.
fn count_definitions(file: &reading::DefinitionsFile) -> usize {
    let declared = BTreeSet::from_iter(file.topology.declared.keys().map(QueueName::as_str));
    let objects = file.objects.iter();
    let others =
        objects.filter(|it| it.what != ObjectKind::Queue || !declared.contains(it.name.as_str()));
    others.count() + file.topology.count()
}

fn request_body(file: &reading::DefinitionsFile) -> Value {
    let tables = ObjectKind::ALL.map(|what| {
        let of_kind = file.objects.iter().filter(|one| one.what == what);
        let named = of_kind.map(|one| (one.name.clone(), nested(one.entries.iter())));
        (what.word().to_owned(), Value::Object(named.collect()))
    });
    let tables = tables.into_iter().chain(topology::tables(&file.topology));
    document(tables.collect())
}

/// Fetches and prints the configuration warnings for each changed queue. Request errors are
/// ignored, because the changes have already been applied.
pub(in crate::commands) fn warn_of_queues(context: &Context, changed: &BTreeSet<(String, String)>) {
    let page = context.client.list("queues", &[], None);
    let page: QueuesPage = page.and_then(|json| decode(&json)).unwrap_or_default();
    // A backout queue needs no lookup if it is listed or has already been checked.
    let mut known: BTreeSet<&str> = page.queues.iter().map(|it| it.name.as_str()).collect();
    for queue in &page.queues {
        if changed.contains(&(ObjectKind::Queue.word().to_owned(), queue.name.clone())) {
            crate::commands::process::warn(context, &queue.warnings);
            let backout = queue.attributes["backout-queue"].as_str();
            if backout.is_some_and(|name| known.insert(name)) {
                dangling::warn_of_missing_backout_queue(context, &queue.attributes);
            }
        }
    }
}

/// Adds a note to `failure` that says whether the host's definitions were changed.
fn with_outcome(mut failure: Failure, dry_run: bool) -> Failure {
    let note = match failure.exit {
        _ if dry_run => return failure,
        // After a lost connection or a disk error, the outcome is unknown.
        Exit::Unreachable | Exit::Failed => {
            "it is unknown whether the file was applied; repeat the command with --dry-run to \
             see any remaining changes"
        }
        _ => "nothing was changed",
    };
    failure.faults.push(note.to_owned());
    failure
}

fn summary(wanted: usize, changed: usize, dry_run: bool) -> String {
    let how = if dry_run {
        "would change; nothing was done"
    } else {
        "changed"
    };
    match changed {
        0 if wanted == 0 => "nothing to change".to_owned(),
        0 if wanted == 1 => "nothing to change: the definition already matches the file".to_owned(),
        0 => format!("nothing to change: all {wanted} definitions already match the file"),
        changed => format!(
            "{changed} of {} {how}",
            number_of(wanted as u64, "definition")
        ),
    }
}

/// Formats one change as a line, with values in TOML syntax.
fn line(change: &DefinitionChange) -> String {
    let head = format!("{} {} {}", change.change, change.what, change.name);
    let Some(attribute) = &change.attribute else {
        return head;
    };
    let values = Vec::from_iter(change.from.iter().chain(&change.to).map(toml_of));
    format!("{head} {attribute} = {}", values.join(" -> "))
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

    use super::*;

    #[test]
    fn changes_are_told_line_by_line() {
        let check = |change: Value, wanted: &str| assert_eq!(line(&sample(change)), wanted);
        check(
            json!({ "change": "+", "what": "queue", "name": "q" }),
            "+ queue q",
        );
        let with = |mut change: Value, values: &[(&str, Value)]| {
            for (name, value) in values {
                change[*name] = value.clone();
            }
            change
        };
        let of = |mark: &str, attribute: &str| {
            let change = json!({ "change": mark, "what": "queue", "name": "q" });
            with(change, &[("attribute", json!(attribute))])
        };
        check(
            with(of("+", "description"), &[("to", json!("x"))]),
            "+ queue q description = \"x\"",
        );
        check(
            with(
                of("~", "max-tasks"),
                &[("from", json!(4)), ("to", json!(8))],
            ),
            "~ queue q max-tasks = 4 -> 8",
        );
        check(
            with(of("-", "retry.max"), &[("from", json!("1m"))]),
            "- queue q retry.max = \"1m\"",
        );
    }

    #[test]
    fn a_failure_says_what_became_of_it() {
        let failure = |exit| Failure::new(exit, "no".to_owned());
        let faults = |exit, dry_run| with_outcome(failure(exit), dry_run).faults;
        assert_eq!(faults(Exit::Refused, false), ["nothing was changed"]);
        assert!(faults(Exit::Unreachable, false)[0].contains("--dry-run"));
        assert!(faults(Exit::Refused, true).is_empty());
        assert_eq!(
            summary(3, 0, false),
            "nothing to change: all 3 definitions already match the file"
        );
        assert_eq!(summary(1, 1, false), "1 of 1 definition changed");
        assert_eq!(
            summary(3, 1, true),
            "1 of 3 definitions would change; nothing was done"
        );
    }
}
