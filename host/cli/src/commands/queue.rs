//! The `queue` commands.

use std::collections::BTreeMap;

use oncue_api_types::client::{
    Cleared, DeclarationView, QueueView, QueuesPage, Retried, TargetView,
};
use oncue_api_types::implied_attributes;
use oncue_core::amqp;
use oncue_core::code::Code;
use oncue_terminal::cells;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{duration_cell, format_number, format_timestamp};
use oncue_terminal::render::values::plain;

use super::parts::DefinitionPatch;
use super::process::warn;
use super::{Context, attributes, bulk, dangling, done, failures, messages};
use crate::args::attributes::{Attributes, OfQueue};
use crate::args::definitions::{
    AlterQueueArgs, ClearQueueArgs, DefineQueueArgs, DeleteQueueArgs, ListQueuesArgs, QueueArg,
    QueueCommand, QueueSort, SortOrder,
};
use crate::client::{Request, decode};

/// Runs a `queue` subcommand.
pub(super) fn run(context: &Context, command: &QueueCommand) -> Result<(), Failure> {
    match command {
        QueueCommand::List(args) => list(context, args),
        QueueCommand::Show(args) => show(context, args),
        QueueCommand::Define(args) => define(context, args),
        QueueCommand::Alter(args) => alter(context, args),
        QueueCommand::Delete(args) => delete(context, args),
        QueueCommand::Clear(args) => clear(context, args),
        QueueCommand::Retry(args) => retry(context, args),
        QueueCommand::Home(args) => super::home::show(context, args.queue.as_str()),
        QueueCommand::Move(args) => super::home::move_queue(context, args),
    }
}

fn list(context: &Context, args: &ListQueuesArgs) -> Result<(), Failure> {
    let by_name = context.screen.is_json() || args.order.is_some();
    let usual = if by_name {
        QueueSort::Name
    } else {
        QueueSort::Failures
    };
    let query = [
        ("search", args.search.as_deref()),
        ("hide-empty", args.hide_empty.then_some("true")),
        ("sort", Some(args.sort.unwrap_or(usual).word())),
        ("order", args.order.map(SortOrder::word)),
    ];
    let most = args.max.map(|max| max as usize);
    let answer = context.client.list("queues", &query, most)?;
    context.present(&answer, |page: QueuesPage| {
        let none = match page.defined {
            0 => "no queue was found (only queues that you may see are listed)".to_owned(),
            1 => "one queue is defined, and it does not match the filter".to_owned(),
            defined => format!(
                "none of the {count} queues match the filter",
                count = format_number(defined)
            ),
        };
        context.screen.table(&table(&page.queues), &none)?;
        let (shown, matching) = (page.queues.len() as u64, page.matching);
        if shown < matching {
            let (shown, matching) = (format_number(shown), format_number(matching));
            let said = format!("showing {shown} of {matching} queues; raise --max to see more");
            context.screen.say(&said);
        }
        Ok(())
    })
}

fn table(queues: &[QueueView]) -> Table {
    let mut titles = vec![
        "QUEUE", ">DEPTH", ">RUNNING", "TRIGGER", "STATE", ">OLDEST", "PROCESS",
    ];
    let has_failures = queues.iter().any(|queue| queue.failures.is_some());
    if has_failures {
        titles.extend(failures::COUNTS);
        titles.push("LAST FAILURE");
    }
    let mut table = Table::new(&titles);
    if has_failures {
        table.set_minor(&["TRIGGER", "PROCESS"]);
    }
    for it in queues {
        let mut row = cells![it.name, it.depth, it.running, trigger(it), state(it)];
        let process = plain(&it.attributes["process"]);
        row.extend(cells![it.oldest_age.map(duration_cell), process]);
        if let Some(failures) = &it.failures {
            row.extend(failures::counts(failures));
            row.push(failures::cause(failures));
        }
        table.row(row);
    }
    table
}

/// Returns a table cell with the queue's trigger type. If triggering is turned off, the cell also
/// says so.
fn trigger(queue: &QueueView) -> Cell {
    let kind = plain(&queue.attributes["trigger"]);
    match queue.control.as_str() {
        "on" | "" => Cell::new(kind),
        control => Cell::new(format!("{kind}, {control}")).tone(Tone::Warn),
    }
}

/// Returns a cell that says whether the queue's trigger fires, or the reason why it does not.
fn state(queue: &QueueView) -> Cell {
    let is_failing = failures::is_failing(&queue.failures);
    let reason = hold_reason(queue);
    match (queue.verdict.as_str(), reason.as_deref()) {
        (_, None | Some("empty")) if is_failing => Cell::new("failing").tone(Tone::Bad),
        (_, Some(reason)) if is_failing => Cell::new(format!("failing, {reason}")).tone(Tone::Bad),
        ("fire", _) => Cell::new("fire").tone(Tone::Good),
        (_, Some("empty")) => Cell::new("empty"),
        (_, Some("home-elsewhere")) => {
            Cell::new(format!("at {}", plain(&queue.attributes["home"])))
        }
        (_, Some(reason @ "home-disputed")) => Cell::new(reason).tone(Tone::Bad),
        (_, Some(reason)) => Cell::new(reason).tone(Tone::Warn),
        (verdict, None) => Cell::new(verdict),
    }
}

/// Returns why a queue is not starting tasks, as a short code for display.
///
/// If the queue is paused and its trigger is also off, the result lists both, separated by a comma.
pub(super) fn hold_reason(queue: &QueueView) -> Option<String> {
    // The host reports only one reason. If a paused queue also has its trigger turned off, the host
    // names only the trigger. The pause is then added to the result, because it also stops
    // deliveries to AMQP consumers.
    let reason = match queue.reason.as_deref()? {
        "no-process" if is_for_consumers(queue) => match queue.waiting_inputs {
            0 => "no-consumer",
            _ => "consumer-open",
        },
        reason => reason,
    };
    Some(match queue.paused && reason.starts_with("trigger-") {
        true => format!("paused, {reason}"),
        false => reason.to_owned(),
    })
}

/// Returns whether the queue was declared by an AMQP client and has no process definition. The
/// messages of such a queue go only to external consumers, never to a handler.
pub(super) fn is_for_consumers(queue: &QueueView) -> bool {
    let process = queue.attributes["process"].as_str();
    queue.declaration.is_some() && process.is_none_or(str::is_empty)
}

/// Returns the status label for a queue that is not running its handler.
///
/// The label is not "held" if the reason is that external consumers read the queue.
pub(super) fn hold_word(queue: &QueueView) -> &'static str {
    match queue.reason.as_deref() {
        Some("consumer-open" | "leased") => "in use",
        Some("in-open-unit") if is_for_consumers(queue) => "in use",
        Some("trigger-type-none") => "not triggered",
        _ => "held",
    }
}

fn show(context: &Context, args: &QueueArg) -> Result<(), Failure> {
    let request = Request::get(&["queues", args.queue.as_str()]);
    let screen = &context.screen;
    context.show(request, |view: QueueView| {
        warn(context, &view.warnings);
        screen.headline(&headline(&view))?;
        if let Some(failures) = &view.failures {
            screen.text(&failures::line(failures))?;
        }
        screen.table(&counts(&view), "")?;
        if let Some(declaration) = &view.declaration {
            screen.line("")?;
            screen.table(&declared(&view.name, declaration), "")?;
        }
        screen.line("")?;
        screen.table(&attributes(&view.attributes, &origins(&view)), "")
    })
}

/// Maps each queue attribute's name to the source of its value, such as `operator` or
/// `declaration`.
fn origins(view: &QueueView) -> BTreeMap<String, String> {
    // The host reports `operator` as the source even if an AMQP client set the value when it
    // declared the queue. Such values are recognised by comparing them with the declared arguments.
    let declaration = view.declaration.as_ref();
    let implied = declaration.map(|it| implied_attributes(&it.arguments));
    let implied = implied.unwrap_or_default();
    let mut origins = view.origins.clone();
    for (name, origin) in &mut origins {
        let is_implied = implied
            .get(name)
            .is_some_and(|it| view.attributes.get(name) == Some(it));
        if is_implied && origin == "operator" {
            "declaration".clone_into(origin);
        }
    }
    origins
}

/// Builds a table of the flags and arguments with which a client declared a queue.
fn declared(name: &str, declaration: &DeclarationView) -> Table {
    let mut table = Table::new(&["DECLARATION", "VALUE"]);
    table.row(cells!["amqp-name", amqp::names::decode(name).into_owned()]);
    table.row(cells!["declared-by", declaration.declared_by]);
    table.row(cells!["durable", declaration.durable]);
    table.row(cells!["exclusive", declaration.exclusive]);
    table.row(cells!["auto-delete", declaration.auto_delete]);
    for (argument, value) in &declaration.arguments {
        table.row(cells![*argument, *value]);
    }
    let kind = declaration.arguments.get("x-queue-type");
    if kind.is_none_or(|it| it != "quorum") {
        let rule = "per message: AMQP messages are persistent only with delivery mode 2, \
            regardless of the default-persistence attribute";
        table.row(cells!["amqp-persistence", rule]);
    }
    table.row(cells!["dead-lettered", declaration.dead_lettered]);
    table.row(cells!["dropped", declaration.dropped]);
    table
}

fn headline(view: &QueueView) -> String {
    // The host reports only the first reason, which may hide the pause.
    let hides_pause = view.paused && view.reason.as_deref() != Some("paused");
    match &view.reason_text {
        Some(reason) if hides_pause => {
            let name = &view.name;
            format!("queue \"{name}\" is paused, and resuming it is not enough: {reason}")
        }
        Some(reason) if view.reason.as_deref() == Some("empty") => {
            format!("queue \"{}\" is idle: {reason}", view.name)
        }
        Some(reason) => format!("queue \"{}\" is {}: {reason}", view.name, hold_word(view)),
        None => format!("queue \"{}\": {}", view.name, view.verdict),
    }
}

/// Builds a table of a queue's statistics, omitting message states whose count is zero.
fn counts(view: &QueueView) -> Table {
    let mut table = Table::new(&["", ""]);
    table.row(cells!["depth", view.depth]);
    table.row(cells!["counted", view.counted]);
    table.row(cells!["running", view.running]);
    table.row(cells!["owed", view.owed]);
    table.row(cells!["control", view.control]);
    table.row(cells!["waiting-inputs", view.waiting_inputs]);
    if let Some(age) = view.oldest_age {
        table.row(cells!["oldest-age", duration_cell(age)]);
    }
    if let Some(next) = view.next_scheduled {
        let local = super::schedule::beside_utc(view.next_scheduled_local.as_deref());
        table.row(cells!["next-scheduled", format_timestamp(next) + &local]);
    }
    for (name, is_set) in [("start-owed", view.start_owed), ("paused", view.paused)] {
        if is_set {
            table.row(cells![name, Cell::new("yes").tone(Tone::Warn)]);
        }
    }
    let counts = &view.counts;
    for (name, number) in [
        ("ready", counts.ready.iter().sum::<i64>()),
        ("in-unit", counts.in_unit),
        ("leased", counts.leased),
        ("leased-open", counts.leased_open),
        ("delayed", counts.delayed),
        ("retrying", counts.retrying),
        ("deferred", counts.deferred),
        ("group-held", counts.group_held),
        ("parked", counts.parked),
        ("bytes", counts.bytes),
    ] {
        if number != 0 {
            table.row(cells![name, number.to_string()]);
        }
    }
    table
}

fn define(context: &Context, args: &DefineQueueArgs) -> Result<(), Failure> {
    let name = args.queue.as_str();
    let (path, whom) = (["queues", name], format!("queue \"{name}\""));
    let targets = affected_targets(context, &args.attributes, &[]);
    let (patch, answer) = DefinitionPatch::send(context, &path, &whom, &args.attributes, None)?;
    let what = if answer.status == 201 {
        "is defined"
    } else {
        "already existed and now has the given attributes"
    };
    let view = answer.json()?;
    let queue: QueueView = decode(&view)?;
    patch.warn(context, &queue.warnings);
    dangling::warn_of_lost_limits(context, targets);
    dangling::warn_of_missing_backout_queue(context, &patch.body);
    let note = if queue.declaration.is_some() {
        ". An AMQP client declared this queue, so the rules of that declaration (such as a TTL or \
         a length limit) still decide when messages are deleted"
    } else {
        ""
    };
    done(context, &view, &format!("queue \"{name}\" {what}{note}"))
}

fn alter(context: &Context, args: &AlterQueueArgs) -> Result<(), Failure> {
    let name = args.queue.as_str();
    let (path, whom) = (["queues", name], format!("queue \"{name}\""));
    let resets = Some(args.reset.as_slice());
    let targets = affected_targets(context, &args.attributes, &args.reset);
    let (patch, answer) = DefinitionPatch::send(context, &path, &whom, &args.attributes, resets)?;
    let answer = answer.json()?;
    patch.warn(context, &decode::<QueueView>(&answer)?.warnings);
    dangling::warn_of_lost_limits(context, targets);
    dangling::warn_of_missing_backout_queue(context, &patch.body);
    done(context, &answer, &format!("{whom} {}", patch.outcome()))
}

/// Returns the present targets if a change sets or resets an attribute of the queue's target.
fn affected_targets(
    context: &Context,
    attributes: &Attributes<OfQueue>,
    resets: &[String],
) -> Vec<TargetView> {
    let mut names = attributes.pairs.iter().map(|(name, _)| name).chain(resets);
    match names.any(|name| name.split('.').next() == Some("target")) {
        true => dangling::targets(context),
        false => Vec::new(),
    }
}

fn delete(context: &Context, args: &DeleteQueueArgs) -> Result<(), Failure> {
    let name = args.queue.as_str();
    if args.force {
        let what = format!("deleting queue \"{name}\" with all its messages");
        context.screen.confirm(&what, name, args.yes)?;
    }
    let scope = local_deletion_note(context, name).unwrap_or_default();
    // The bindings are deleted with the queue.
    let exchanges = dangling::exchanges_of(context, name);
    let targets = dangling::targets(context);
    let request = Request::delete(&["queues", name]).query("force", args.force.then_some(true));
    let answer = bulk::ask(context, request, "deleting", name).map_err(|failure| {
        if args.force || failure.code != Some(Code::QueueNotEmpty) {
            return failure;
        }
        // The host's message cannot name the flag, because it also goes to HTTP clients.
        let message = format!(
            "queue \"{name}\" is not empty; drain it first, including any delayed messages. To \
             discard the messages instead, clear it or add --force. If any messages are leased or \
             otherwise in flight, first wait until they are settled or their leases expire (see \
             \"oncue explain {name}\")"
        );
        Failure::coded(Code::QueueNotEmpty, message)
    })?;
    done(
        context,
        &answer,
        &format!("queue \"{name}\" is deleted{scope}"),
    )?;
    dangling::warn_of_lost_limits(context, targets);
    dangling::warn_of_backouts(context, name);
    dangling::warn_of_dead_letter_sources(context, name, &exchanges);
    dangling::warn_of_removed_bindings(context, exchanges);
    dangling::warn_of_return(context, "queue", |it| it.queues.iter().any(|it| it == name));
    Ok(())
}

/// Returns a note for `oncue queue delete` if another queue manager stores the queue `name`. The
/// note explains that only the local definition is deleted.
///
/// Returns `None` if the lookup fails, because the user may have permission to delete the queue but
/// not to view it.
fn local_deletion_note(context: &Context, name: &str) -> Option<String> {
    let answer = context.client.ask(Request::get(&["queues", name])).ok()?;
    let queue: QueueView = decode(&answer).ok()?;
    (queue.reason.as_deref() == Some("home-elsewhere")).then(|| {
        format!(
            "; this affects only the local queue manager. To delete the queue and its messages at \
             \"{home}\" (its home queue manager), repeat the command there",
            home = plain(&queue.attributes["home"])
        )
    })
}

fn retry(context: &Context, args: &QueueArg) -> Result<(), Failure> {
    let name = args.queue.as_str();
    let request = Request::post(&["queues", name, "retry"]);
    let answer = bulk::ask(context, request, "retrying", name)?;
    let Retried { retried } = decode(&answer)?;
    let what = describe_retry(name, retried);
    done(context, &answer, &format!("queue \"{name}\": {what}"))
}

/// Formats the result of `oncue queue retry`.
fn describe_retry(name: &str, retried: u64) -> String {
    // `queue retry` only ends retry delays, and something else may still keep a task from starting.
    // The text therefore suggests `oncue explain`.
    if retried == 0 {
        return format!(
            "nothing was retried, because no message is waiting for a retry. This command does \
             not retry dead letters; for those, run: oncue dlq redrive --from {name}"
        );
    }
    format!(
        "skipped the remaining retry delay for {}; if no retry starts, run \"oncue explain \
         {name}\" to see why",
        messages(retried)
    )
}

fn clear(context: &Context, args: &ClearQueueArgs) -> Result<(), Failure> {
    let name = args.queue.as_str();
    let what = format!("removing all messages of queue \"{name}\"");
    context.screen.confirm(&what, name, args.yes)?;
    let request = Request::post(&["queues", name, "clear"]);
    let answer = bulk::ask(context, request, bulk::CLEARING, name)?;
    let count = messages(decode::<Cleared>(&answer)?.cleared);
    done(
        context,
        &answer,
        &format!(
            "queue \"{name}\": {count} removed. Clearing a queue does not remove messages that a \
             task or consumer is processing"
        ),
    )
}

#[cfg(test)]
mod tests;
